//! Measures this node's resources, and collects the status and the settings of all members.

mod bootstrap_passwords;
mod derived_limits;
mod overrides;
pub mod process;
mod settings;
pub(crate) mod survey;

pub use settings::effective_settings;

use crate::{
    counters::{Counters, Metric},
    disk::directory_bytes,
    peers::Peers,
    quota::member_sizes::MemberSizes,
};
use async_trait::async_trait;
use bootstrap_passwords::BootstrapPasswords;
use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_broker::MemoryProbe;
use rollcall_cluster::tolerance::Survey;
use rollcall_config::Config;
use rollcall_contracts::{
    AuthenticatorStatus, ConfiguredAuthenticator, LeaseGate as _, ListenerStatus, NodeInspector, NodeSetting,
    NodeStatus, ResourceUsage,
};
use rollcall_proto::Kind;
use rollcall_quota::FileBudget;
use rollcall_serving::Member;
use rollcall_storage::next_tick;
use rollcall_types::InboxGroup;
use std::{path::PathBuf, sync::Arc, time::Duration};

const MEASUREMENT_INTERVAL: Duration = Duration::from_secs(5);
/// The size of the data directory is measured less often, because that visits every file.
const DATA_MEASUREMENT_INTERVAL: Duration = Duration::from_secs(30);

pub struct NodeStatusSources {
    /// The values with which the node was started.
    pub settings: Vec<NodeSetting>,
    pub authenticators: Vec<ConfiguredAuthenticator>,
    pub counters: Arc<Counters>,
    /// Reads the CPU limit, which can change while the process runs.
    pub cpu_cores: fn() -> f64,
    pub memory: Arc<dyn MemoryProbe>,
    pub files: Arc<FileBudget>,
    pub sizes: Arc<MemberSizes>,
}

pub struct NodeMonitor {
    node_name: String,
    data_dir: PathBuf,
    listeners: Vec<ListenerStatus>,
    config: Config,
    sources: NodeStatusSources,
    member: Arc<Member>,
    peers: Peers,
    /// Requests get the last measurement, so that they never wait for the disk.
    usage: Mutex<ResourceUsage>,
    passwords: BootstrapPasswords,
}

impl NodeMonitor {
    pub fn new(config: &Config, sources: NodeStatusSources, member: Arc<Member>) -> Self {
        NodeMonitor {
            node_name: config.node.name.clone(),
            data_dir: config.node.data_dir.clone(),
            listeners: settings::listeners(config),
            config: config.clone(),
            peers: Peers(Arc::clone(&member.replication)),
            usage: Mutex::default(),
            passwords: BootstrapPasswords::default(),
            sources,
            member,
        }
    }

    /// Measures the resources until the future is dropped.
    pub async fn run(self: Arc<Self>) {
        let mut earlier_at = Duration::ZERO;
        let mut earlier_cpu_s = 0.0;
        let mut data_bytes = None;
        let mut data_due_at = Duration::ZERO;

        loop {
            if process::uptime() >= data_due_at {
                let path = self.data_dir.clone();
                data_bytes = tokio::task::spawn_blocking(move || directory_bytes(&path)).await.ok().flatten();
                data_due_at = process::uptime() + DATA_MEASUREMENT_INTERVAL;
            }

            let path = self.data_dir.clone();
            let disk = tokio::task::spawn_blocking(move || rustix::fs::statvfs(&path)).await.ok().and_then(Result::ok);

            // Like `df`, this leaves out the blocks that are reserved for root.
            let disk = disk.filter(|disk| disk.f_blocks > 0).map(|disk| {
                let used = disk.f_blocks.saturating_sub(disk.f_bfree);
                [used, used.saturating_add(disk.f_bavail)].map(|blocks| blocks.saturating_mul(disk.f_frsize))
            });

            let cores = (self.sources.cpu_cores)();
            let at = process::uptime();
            let cpu_s = process::cpu_seconds();
            let busy: f64 = (cpu_s - earlier_cpu_s) / (at.saturating_sub(earlier_at).as_secs_f64() * cores);
            earlier_at = at;
            earlier_cpu_s = cpu_s;

            let (memory_bytes, memory_limit_bytes) = self.sources.memory.usage().map(|m| (m.used, m.limit)).unzip();
            *self.usage.lock() = ResourceUsage {
                cpu_percent: Some((busy.min(1.0) * 1000.0).round() / 10.0),
                cpu_cores: cores,
                memory_bytes,
                memory_limit_bytes,
                disk_used_bytes: disk.map(|[used, _]| used),
                disk_total_bytes: disk.map(|[_, total]| total),
                data_bytes,
                connections_capacity: self.sources.files.capacity() as u64,
            };

            next_tick(MEASUREMENT_INTERVAL).await;
        }
    }

    fn status(&self) -> NodeStatus {
        let samples = self.sources.counters.samples();
        let series = |metric: Metric, name: &str| -> Vec<(String, u64)> {
            let wanted = samples.iter().filter(|sample| sample.metric == metric && sample.label == name);
            wanted.map(|sample| (sample.second_label.clone(), sample.value)).collect()
        };

        let mut listeners = self.listeners.clone();
        for listener in listeners.iter_mut().filter(|listener| listener.connections.is_some()) {
            listener.accepting = self.member.gate.serving().is_some();
            listener.connections =
                Some(series(Metric::ListenerConnections, &listener.name).pop().unwrap_or_default().1);
        }

        let authenticators = self.sources.authenticators.iter().map(|configured| AuthenticatorStatus {
            name: configured.name.to_owned(),
            kind: configured.kind.to_owned(),
            health: configured.authenticator.as_ref().map(|one| one.health()).unwrap_or_default(),
            results: series(Metric::AuthenticatorResults, configured.name).into_iter().collect(),
        });

        NodeStatus {
            node: self.node_name.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_ms: process::uptime().as_millis() as u64,
            usage: *self.usage.lock(),
            listeners,
            authenticators: authenticators.collect(),
            replication: Some(self.member.replica_report()),
            size: Some(self.sources.sizes.own()),
        }
    }

    /// Compares the bootstrap passwords with the stored hashes that are new since the last call, one at a time.
    /// [`Self::settings_in_force`] then reports those that differ.
    pub async fn compare_bootstrap_passwords(&self) {
        let replica = self.member.replication.groups().cluster().replica();
        let pending = self.passwords.pending(&self.config, &replica.read().state);

        for comparison in pending {
            self.passwords.compare(comparison).await;
        }
    }

    /// Returns every key with the value in force, which is the cluster's if the cluster decides it.
    pub fn settings_in_force(&self) -> Vec<NodeSetting> {
        let groups = self.member.replication.groups();
        let replica = groups.cluster().replica();
        let mut settings =
            overrides::settings_in_force(&self.sources.settings, &self.config, &replica.read().state, &self.passwords);

        let partitions = self.partitions();
        let retained = self.sources.sizes.retained_size(&self.config.limits, partitions);
        derived_limits::fill_in(&mut settings, self.default_inbox_bytes(), retained);

        settings
    }

    fn partitions(&self) -> u16 {
        let replica = self.member.replication.groups().cluster().replica();
        replica.read().state.settings().map_or(self.config.cluster.partitions, |settings| settings.partitions)
    }

    /// Estimates the limit of all inbox groups from those that have a replica here. Returns 0 if there is none.
    fn stored_inbox_bytes(&self) -> u64 {
        let group_count = InboxGroup::all(self.partitions().max(1)).count() as u64;

        let mut group_bytes: u64 = 0;
        for hosted in self.member.replication.groups().hosted_inboxes().values() {
            group_bytes = group_bytes.max(hosted.replica().read().state.state.limits().group_bytes);
        }

        group_bytes.saturating_mul(group_count)
    }

    pub fn handle_status_request(&self) -> Result<Bytes, String> {
        serde_json::to_vec(&self.status()).map(Bytes::from).map_err(|error| error.to_string())
    }

    pub fn handle_settings_request(&self) -> Result<Bytes, String> {
        serde_json::to_vec(&self.settings_in_force()).map(Bytes::from).map_err(|error| error.to_string())
    }
}

#[async_trait]
impl NodeInspector for NodeMonitor {
    async fn statuses(&self) -> Vec<(String, Option<NodeStatus>)> {
        let mut all = self.peers.query_all::<NodeStatus>(Kind::NodeStatus).await;
        all.push((self.node_name.clone(), Some(self.status())));
        all.sort_by(|(one, _), (other, _)| one.cmp(other));
        all
    }

    async fn survey(&self) -> Option<Survey> {
        survey::collect(&self.member, &self.peers).await
    }

    async fn settings(&self, node: &str) -> Option<Vec<NodeSetting>> {
        if node == self.node_name {
            return Some(self.settings_in_force());
        }
        // A replaced member has the same name as its successor, and a lower id.
        let (id, _) = self.peers.others().into_iter().filter(|(_, name)| name == node).max()?;
        self.peers.query(id, Kind::NodeSettings).await
    }

    fn default_inbox_bytes(&self) -> u64 {
        // While the size of a member is unknown, the groups keep their limit within this range.
        let (lowest, highest) = self.sources.sizes.default_inbox_bytes().into_inner();
        self.stored_inbox_bytes().clamp(lowest, highest)
    }
}
