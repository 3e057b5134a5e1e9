//! Runs a member's data rules and sinks on its simulated runtime.

use async_trait::async_trait;
use rollcall_broker::BrokerConfig;
use rollcall_integration::{CatchUp, Integration, IntegrationConfig, SourceLimits};
use rollcall_raft::Replication;
use rollcall_resources::ResourceCatalog;
use rollcall_serving::Member;
use std::{path::PathBuf, sync::Arc};
use tokio::runtime::Handle;

pub(super) fn source_limits(broker: &BrokerConfig) -> SourceLimits {
    SourceLimits {
        payload_bytes_max: 0,
        packet_bytes_max: 0,
        topic_bytes_max: 0,
        topic_levels_max: 0,
        queue_messages: broker.client_queue_messages,
        queue_bytes: broker.client_queue_bytes,
    }
}

pub(super) async fn run(member: Arc<Member>, catalog: Arc<ResourceCatalog>, source_limits: SourceLimits) {
    let config = IntegrationConfig {
        cluster_id: "simulation".into(),
        secrets_dir: PathBuf::new(),
        reloader: Default::default(),
        proxies: Default::default(),
        source_limits,
    };

    let compiler = Arc::new(Compiler { replication: member.replication.clone(), catalog: catalog.clone() });
    let integration =
        Integration::new(config, member.replication.clone(), member.broker.clone(), &catalog, compiler.clone());
    tokio::join!(compiler.run(), Arc::new(integration).run_on(|| Ok(Handle::current())));
}

/// Keeps the catalog current, like `crates/node/operations/src/resources.rs`, which needs a thread.
struct Compiler {
    replication: Arc<Replication>,
    catalog: Arc<ResourceCatalog>,
}

impl Compiler {
    async fn run(&self) {
        let mut changes = self.replication.groups().cluster().replica().watch();
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            self.refresh();
        }
    }

    fn refresh(&self) {
        let resources = self.replication.groups().cluster().replica().read().state.resources().clone();
        self.catalog.update(resources);
    }
}

#[async_trait]
impl CatchUp for Compiler {
    async fn include_committed(&self) -> bool {
        let is_current = self.replication.state_reads().catch_up_with_cluster().await.is_ok();
        self.refresh();
        is_current
    }
}
