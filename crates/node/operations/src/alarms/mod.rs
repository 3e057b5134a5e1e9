//! Detects this node's alarms, publishes their events, and lists the alarms of all members.
//!
//! Every node detects the alarms about the cluster, so a new leader knows which ones to clear. Only the leader of the
//! cluster group publishes their events.

mod board;
mod counters;
mod crashes;
mod export;
mod files;
mod history;
mod identities;
mod losses;
mod queues;
mod retained;
mod symptoms;
mod tolerance;

pub use export::record_metric;

use crate::{
    archive::{MonitoringArchive, Stream, Writer},
    backup,
    counters::Counters,
    membership::seed_check::SeedCheck,
    peers::Peers,
};
use async_trait::async_trait;
use board::{AlarmBoard, Announcer};
use bytes::Bytes;
use counters::CounterWatch;
use crashes::CrashWatch;
use files::FileChecks;
use history::{AlarmRecorder, RecorderRole};
use losses::LossWatch;
use parking_lot::Mutex;
use rollcall_config::Config;
use rollcall_contracts::{
    ActiveAlarm, Alarm, AlarmEvent, AlarmKind, AlarmRecord, Alarms, ClusterAlarms, DeviceIdentities as _,
    LeaseGate as _, wall_clock, wall_clock_before,
};
use rollcall_integration::{Integration, IntegrationAlarms};
use rollcall_mesh::Mesh;
use rollcall_proto::Kind;
use rollcall_quota::identity_shortage;
use rollcall_reload::Reloader;
use rollcall_serving::{Incident, Member};
use rollcall_storage::RunningFile;
use rollcall_types::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use symptoms::SymptomWatch;
use tokio::time::{Instant, sleep, timeout};
use tolerance::ToleranceWatch;

const ALARMS: &str = "rollcall_alarms";

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval of the checks that read files, metrics or other nodes.
const SLOW_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a shutdown waits for the disk to store the last incidents and the clean stop.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// Reports why the node is not ready.
pub trait ReadinessAlarms: Send + Sync {
    /// Returns the alarms that make the node unready.
    fn alarms(&self) -> Vec<Alarm>;
}

/// The sources of alarms that exist before the node has joined its cluster.
pub struct AlarmSources {
    pub readiness: Arc<dyn ReadinessAlarms>,
    pub counters: Arc<Counters>,
    pub reloader: Reloader,
    pub running_file: RunningFile,
}

pub struct AlarmMonitor {
    member: Arc<Member>,
    mesh: Arc<Mesh>,
    peers: Peers,
    archive: Arc<MonitoringArchive>,
    integration: Arc<Integration>,
    readiness: Arc<dyn ReadinessAlarms>,
    counters: Arc<Counters>,
    files: Arc<FileChecks>,
    crashes: CrashWatch,
    node_name: String,
    backup_age_max_s: u64,
    seeds: Arc<SeedCheck>,
    tolerance: ToleranceWatch,
    /// The latest results of the slow checks.
    sampled: Mutex<Sampled>,
    board: Mutex<AlarmBoard>,
}

#[derive(Default)]
struct Sampled {
    counters: Vec<Alarm>,
    files: Vec<Alarm>,
    integration: Vec<Alarm>,
    queues: Vec<Alarm>,
}

impl AlarmMonitor {
    pub fn new(
        config: &Config,
        sources: AlarmSources,
        seeds: Arc<SeedCheck>,
        member: Arc<Member>,
        mesh: Arc<Mesh>,
        integration: Arc<Integration>,
        archive: Arc<MonitoringArchive>,
    ) -> Self {
        let AlarmSources { readiness, counters, reloader, running_file } = sources;
        metrics::describe_gauge!(ALARMS, metrics::Unit::Count, "active alarms that this node has detected, by name");
        AlarmMonitor {
            files: Arc::new(FileChecks::new(config, reloader, Arc::clone(&member.replication))),
            crashes: CrashWatch(running_file),
            node_name: config.node.name.clone(),
            backup_age_max_s: config.telemetry.backup_age_max_s.into(),
            board: Mutex::new(AlarmBoard::new(config.node.name.clone())),
            tolerance: ToleranceWatch::default(),
            seeds,
            sampled: Mutex::default(),
            peers: Peers(Arc::clone(&member.replication)),
            archive,
            member,
            mesh,
            integration,
            readiness,
            counters,
        }
    }

    /// Completes the history of this node's previous process. Call it once, before anything else appends to the archive.
    /// Blocks on disk I/O.
    pub fn record_start(&self) {
        let last_seen_ms = self.archive.last_seen().remove(&self.archive.writer());
        self.interrupt_stored(last_seen_ms.unwrap_or_default());

        if let Some((crash, since_ms)) = self.crashes.begin(&self.node_name, last_seen_ms) {
            let record = self.board.lock().add_incident(crash, since_ms, wall_clock().unix_ms(), Instant::now());
            self.store(&record);
        }
    }

    /// Stores the last incidents, while the archive still runs. Unless `is_clean`, the next start reports a crash.
    pub async fn record_stop(&self, is_clean: bool) {
        self.store_incidents();

        let saving = async {
            if is_clean {
                self.crashes.record_clean_stop().await;
            }
            self.archive.until_saved().await;
        };

        if timeout(SHUTDOWN_TIMEOUT, saving).await.is_err() {
            tracing::warn!("the disk did not store the end of the alarm history in time");
        }
    }

    /// Records the active alarms and the recent incidents. Call it for each scrape.
    pub fn export_metrics(&self) {
        for (kind, subject) in self.board.lock().exported() {
            record_metric(*kind, subject);
        }
    }

    /// Runs all checks until the future is dropped. Each has its own loop, so that a hung disk delays only its own.
    pub async fn run(self: Arc<Self>) {
        tokio::join!(
            self.announce_changes(),
            self.watch_counters(),
            self.tolerance.run(&self.member, &self.peers),
            self.watch_files(),
            self.crashes.track_clients(|| self.member.broker.sessions.online_count()),
            self.watch_integration(),
            self.clear_for_absent_nodes(),
            self.watch_queues()
        );
    }

    async fn announce_changes(&self) {
        let mut recorder = AlarmRecorder::default();
        loop {
            sleep(CHECK_INTERVAL).await;
            self.store_incidents();

            let alarms = self.detect();
            let announcer = Announcer {
                incarnation: self.member.gate.serving(),
                is_leader: self.member.replication.groups().cluster().handle().is_leader(),
            };

            let role = self.recorder_role(announcer);

            let mut board = self.board.lock();
            board.update(alarms, Instant::now(), wall_clock().unix_ms());

            for event in board.take_events(announcer, Instant::now()) {
                self.member.broker.session_events.publish_alarm_event(&event);
            }

            for record in recorder.update(board.raised(), role, wall_clock().unix_ms()) {
                self.store(&record);
            }

            for kind in AlarmKind::ALL.into_iter().filter(|kind| !kind.is_incident()) {
                metrics::gauge!(ALARMS, "name" => kind.name()).set(board.count(kind) as f64);
            }
        }
    }

    fn recorder_role(&self, announcer: Announcer) -> RecorderRole<'_> {
        if announcer.incarnation.is_none() && self.member.replication.groups().missing_quorum().is_some() {
            return RecorderRole::WithoutQuorum { node_name: &self.node_name };
        }

        if announcer.is_leader { RecorderRole::Leader } else { RecorderRole::Follower }
    }

    fn store_incidents(&self) {
        let unix_ms = |at: Instant| wall_clock_before(at.elapsed()).unix_ms();

        for Incident { alarm, began, ended } in self.member.take_incidents() {
            let since_ms = unix_ms(began);
            let until_ms = unix_ms(ended).max(since_ms);

            let record = self.board.lock().add_incident(alarm, since_ms, until_ms, Instant::now());
            self.store(&record);
        }
    }

    /// Returns the relay of each member that this node cannot reach directly, by name.
    fn relays(&self) -> BTreeMap<String, String> {
        let groups = self.member.replication.groups();
        let named = |(peer, relay): (NodeId, NodeId)| Some((groups.name_of(peer)?.0, groups.name_of(relay)?.0));
        self.mesh.relayed().into_iter().filter_map(named).collect()
    }

    /// Returns a number that increases whenever the cluster retires an incarnation of a node.
    fn retirements(&self) -> u64 {
        let replica = self.member.replication.groups().cluster().replica();
        let state = &replica.read().state;
        state.fences().fold(0, |sum, (_, retired)| sum.wrapping_add(retired.0))
    }

    async fn watch_counters(&self) {
        let mut watch = CounterWatch::default();
        let mut symptoms = SymptomWatch::default();
        loop {
            watch.observe_retirements(self.retirements());

            let samples = self.counters.samples();
            let mut alarms = watch.sample(&samples, Instant::now());
            alarms.extend(symptoms.sample(&samples, &self.relays(), Instant::now()));

            self.sampled.lock().counters = alarms;
            sleep(SLOW_CHECK_INTERVAL).await;
        }
    }

    async fn watch_files(&self) {
        loop {
            let files = Arc::clone(&self.files);
            let before = self.sampled.lock().files.clone();
            if let Ok(alarms) =
                tokio::task::spawn_blocking(move || files.check(&before, wall_clock().unix_ms() / 1000)).await
            {
                self.sampled.lock().files = alarms;
            }

            sleep(SLOW_CHECK_INTERVAL).await;
        }
    }

    async fn watch_queues(&self) {
        let mut losses = LossWatch::default();
        let mut queues = queues::QueueWatch::default();
        let Member { broker, replication, .. } = &*self.member;
        loop {
            let limit_source = replication.groups().config().limit_source.as_ref();
            let smallest = limit_source.map(|source| source.smallest_node()).unwrap_or_default();

            let mut alarms = queues.check(&**replication.inboxes()).await;
            alarms.extend(losses.sample(&broker.losses, broker.admin.suspensions(), Instant::now()));
            alarms.extend(retained::alarms(&replication.retained().fill_of_led_partitions(), smallest));

            let shortage = identity_shortage(smallest, replication.identities().partitions());
            alarms.extend(identities::alarm(&replication.identities().fill_of_led_partitions(), shortage));

            self.sampled.lock().queues = alarms;
            sleep(SLOW_CHECK_INTERVAL).await;
        }
    }

    async fn watch_integration(&self) {
        let mut watch = IntegrationAlarms::start(Arc::clone(&self.integration)).await;
        loop {
            let alarms = watch.check().await;
            self.sampled.lock().integration = alarms;
            sleep(SLOW_CHECK_INTERVAL).await;
        }
    }

    /// A node that is down or was removed cannot clear its alarms, so the leader does. If the cause of one lasts, the
    /// node that has taken over the work raises it.
    async fn clear_for_absent_nodes(&self) {
        let groups = self.member.replication.groups();
        let mut checked = None;
        loop {
            sleep(SLOW_CHECK_INTERVAL).await;

            let down = groups.down_members();
            let members = groups.topology().names.clone().into_iter();
            let present = BTreeSet::from_iter(members.filter(|(node, _)| !down.contains(node)).map(|(_, name)| name.0));

            // A later leader repeats the clears, because the history does not record them.
            let is_leader = groups.cluster().handle().is_leader() && groups.has_cluster_quorum();
            let before = std::mem::replace(&mut checked, is_leader.then(|| present.clone()));
            if !is_leader || checked == before {
                continue;
            }

            let has_left =
                |node: &String| !present.contains(node) && before.as_ref().is_none_or(|all| all.contains(node));
            for (_, AlarmRecord { alarm, until, .. }) in self.stored() {
                if until.is_none() && alarm.node.as_ref().is_some_and(has_left) {
                    let event = AlarmEvent { is_raised: false, alarm, at_ms: wall_clock().unix_ms() };
                    self.member.broker.session_events.publish_alarm_event(&event);
                }
            }
        }
    }

    fn detect(&self) -> Vec<Alarm> {
        let mut alarms = self.readiness.alarms();
        alarms.extend(self.down_members());
        alarms.extend(self.group_unavailable());
        alarms.extend(self.old_backup());
        alarms.extend(self.seeds.alarm());
        alarms.extend(self.member.broker.overload.alarms());

        let sampled = self.sampled.lock();
        alarms.extend(
            [&sampled.counters, &sampled.files, &sampled.integration, &sampled.queues].into_iter().flatten().cloned(),
        );
        alarms
    }

    /// Returns the alarm about groups without a majority, if it is active.
    pub fn group_unavailable(&self) -> Option<Alarm> {
        self.tolerance.alarm()
    }

    fn old_backup(&self) -> Option<Alarm> {
        let age_s = backup::age::age_s(&self.member.replication)?;
        backup::age::alarm(age_s, self.backup_age_max_s)
    }

    fn down_members(&self) -> Vec<Alarm> {
        let groups = self.member.replication.groups();
        let names = groups.down_members().into_iter().filter_map(|node| groups.name_of(node));

        names
            .map(|name| {
                Alarm::about(
                    AlarmKind::NodeDown,
                    &name.0,
                    format!("node {} has no lease and serves no clients", name.0),
                )
            })
            .collect()
    }

    /// Returns the alarms that hold now, including those that are too young for an event.
    fn active(&self) -> Vec<ActiveAlarm> {
        let alarms = self.detect();
        let mut board = self.board.lock();
        board.update(alarms, Instant::now(), wall_clock().unix_ms());
        board.active()
    }

    /// Returns the alarms about this node, for a peer.
    pub fn handle_peer_request(&self) -> Result<Bytes, String> {
        let own: Vec<_> = self.active().into_iter().filter(|alarm| alarm.node.is_some()).collect();
        serde_json::to_vec(&own).map(Bytes::from).map_err(|error| error.to_string())
    }

    fn store(&self, record: &AlarmRecord) {
        if let Ok(body) = serde_json::to_vec(record) {
            self.archive.append(Stream::ALARMS, wall_clock().unix_ms(), body);
        }
    }

    fn stored(&self) -> Vec<(Writer, AlarmRecord)> {
        let entries = self.archive.read(Stream::ALARMS, 0).into_iter();
        history::latest(
            entries
                .filter_map(|(writer, entry)| Some((writer, serde_json::from_slice::<AlarmRecord>(&entry.body).ok()?))),
        )
    }

    /// Ends the alarms that were active when this node's previous process stopped.
    fn interrupt_stored(&self, last_seen_ms: u64) {
        let me = self.archive.writer();
        for (writer, record) in self.stored() {
            if writer == me && record.until.is_none() {
                self.board.lock().inherit(record.alarm.clone());
                self.store(&history::interrupted(record, last_seen_ms));
            }
        }
    }
}

#[async_trait]
impl Alarms for AlarmMonitor {
    async fn history(&self) -> Vec<AlarmRecord> {
        let responding = self.archive.refresh().await;
        let mut silent = self.archive.last_seen();
        silent.retain(|writer, _| *writer != self.archive.writer() && !responding.contains(writer));
        history::combine(self.stored(), &silent)
    }

    async fn list(&self) -> ClusterAlarms {
        let mut all = ClusterAlarms { alarms: self.active(), unanswered: Vec::new() };
        for (name, reply) in self.peers.query_all::<Vec<ActiveAlarm>>(Kind::Alarms).await {
            match reply {
                Some(alarms) => all.alarms.extend(alarms),
                None => all.unanswered.push(name),
            }
        }

        all.alarms.sort_by_key(|alarm| alarm.since);
        all
    }
}
