//! Keeps the [`ResourceCatalog`] in step with this node's replica of the cluster state.

use async_trait::async_trait;
use rollcall_contracts::ChangeUnavailable;
use rollcall_integration::CatchUp;
use rollcall_raft::Replication;
use rollcall_resources::ResourceCatalog;
use rollcall_types::Incarnation;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

pub struct ResourceCompiler {
    replication: Arc<Replication>,
    catalog: Arc<ResourceCatalog>,
    /// The revision of the resources that the catalog has finished compiling.
    revision: AtomicU64,
}

impl ResourceCompiler {
    pub async fn new(replication: Arc<Replication>) -> Self {
        let compiler = ResourceCompiler { replication, catalog: Arc::default(), revision: AtomicU64::new(0) };
        compiler.refresh().await;
        compiler
    }

    pub fn catalog(&self) -> Arc<ResourceCatalog> {
        Arc::clone(&self.catalog)
    }

    /// Returns once the catalog includes every change that the local replica has applied.
    async fn refresh(&self) {
        let resources = {
            let applied = self.replication.groups().cluster().replica().read();
            if applied.state.resources().revision() <= self.revision.load(Ordering::SeqCst) {
                return;
            }
            applied.state.resources().clone()
        };

        let catalog = self.catalog();
        let revision = resources.revision();
        match tokio::task::spawn_blocking(move || catalog.update(resources)).await {
            Ok(()) => _ = self.revision.fetch_max(revision, Ordering::SeqCst),
            Err(error) => tracing::error!(%error, "failed to compile the resources"),
        }
    }

    /// Returns once the catalog includes every change that was committed before this call.
    pub(crate) async fn catch_up(&self) -> Result<(), ChangeUnavailable> {
        self.replication.state_reads().catch_up_with_cluster().await.map_err(|_| ChangeUnavailable)?;
        self.refresh().await;
        Ok(())
    }

    /// Returns once the catalog includes every change that was committed before this node registered the incarnation.
    pub(crate) async fn catch_up_with_registration(&self, incarnation: Incarnation) {
        let groups = self.replication.groups();
        let replica = groups.cluster().replica();
        let mut watch = replica.watch();
        let is_registered = || replica.read().state.last_incarnation(groups.me()) >= incarnation;
        while !is_registered() && watch.changed().await.is_ok() {}
        self.refresh().await;
    }

    /// Follows the cluster state until the cluster group stops.
    pub async fn run(self: Arc<Self>) {
        let mut watch = self.replication.groups().cluster().replica().watch();
        self.refresh().await;
        while watch.changed().await.is_ok() {
            self.refresh().await;
        }
    }
}

#[async_trait]
impl CatchUp for ResourceCompiler {
    async fn include_committed(&self) -> bool {
        self.catch_up().await.is_ok()
    }
}
