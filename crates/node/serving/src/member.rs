//! The parts of a member that live as long as its process: background tasks, handlers for peer calls, and the readiness
//! check.

use crate::{
    activity,
    desired_state::{PauseReason, is_leaving},
    events::{
        feed_reader::FeedReader, feeds::EventFeeds, inbox_leaders::ingest_feeds, progress::EventDeliveryProgress,
        will_sender::WillSenders,
    },
    reconcile::FeedHealth,
};
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use rollcall_broker::Broker;
use rollcall_cluster::{
    DirectoryId, LeaseTerms, NodeAddresses, ProcessIdentity,
    tolerance::{NodeReport, Survey},
};
use rollcall_contracts::{
    Alarm, AlarmKind, IncomingSnapshot, LeaseGate as _, PeerCall, PeerHandler, PerCapacity, PerRate, QuotaShare,
};
use rollcall_controller::{Incident, LeaseManager, NodeLeaseGate, poll_liveness};
use rollcall_proto::{HeartbeatRequest, Kind};
use rollcall_raft::{FeedSink, Groups, Replication};
use rollcall_types::{GroupId, NodeId};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// How often the gauges of shared lag and of subscription routing are updated.
const GAUGE_INTERVAL: Duration = Duration::from_secs(5);

/// The identity and settings of a member.
pub struct MemberConfig {
    /// Identifies the member's data directory.
    pub directory: DirectoryId,
    /// Identifies this run of the process.
    pub process: ProcessIdentity,
    /// The addresses at which peers and clients reach the member.
    pub addresses: NodeAddresses,
    /// The lease settings that the member requests; the cluster may override them.
    pub lease: LeaseTerms,
    /// How long the member keeps its connections after its lease has expired.
    pub pause_ms: u32,
    /// Cluster-wide rate limits per second; 0 means no limit.
    pub rates: PerRate<u32>,
    /// Cluster-wide limits on concurrent usage; 0 means no limit.
    pub capacities: PerCapacity<u32>,
    /// The maximum time over which a drain or a leave moves the clients.
    pub drain_pacing_max: Duration,
    /// The same limit once the process must stop.
    pub stop_pacing_max: Duration,
    /// The maximum time for closing sockets and releasing claims afterwards.
    pub drain_budget: Duration,
    /// How often the `$SYS` values are published; zero disables them.
    pub sys_interval: Duration,
}

/// A cluster member. It serves clients only while [`crate::ServingLoop`] runs.
pub struct Member {
    pub replication: Arc<Replication>,
    pub broker: Arc<Broker>,
    pub gate: Arc<NodeLeaseGate>,
    pub(crate) config: MemberConfig,
    pub(crate) quota: Arc<dyn QuotaShare>,
    pub(crate) leases: LeaseManager,
    pub(crate) events: Arc<EventFeeds>,
    pub(crate) will_senders: Arc<WillSenders>,
    pub(crate) feed_health: Arc<FeedHealth>,
    pub(crate) is_serving: AtomicBool,
    /// The error from the last attempt to open the listeners, if it failed.
    pub(crate) listen_error: Mutex<Option<String>>,
}

impl Member {
    /// Creates a member. `gate` (the lease check) and `marks` (the event delivery positions) must be the same instances
    /// that the broker was built with.
    #[must_use]
    pub fn new(
        config: MemberConfig,
        replication: Arc<Replication>,
        broker: Arc<Broker>,
        gate: Arc<NodeLeaseGate>,
        marks: Arc<EventDeliveryProgress>,
        quota: Arc<dyn QuotaShare>,
    ) -> Arc<Self> {
        Arc::new(Member {
            leases: LeaseManager::new(Arc::clone(&replication), config.lease, config.rates, config.capacities),
            events: Arc::new(EventFeeds::new(Arc::clone(&broker), Arc::clone(replication.groups()), marks)),
            will_senders: WillSenders::new(Arc::clone(&replication), Arc::clone(&broker), gate.clone()),
            feed_health: Arc::default(),
            is_serving: AtomicBool::new(false),
            listen_error: Mutex::default(),
            replication,
            broker,
            gate,
            config,
            quota,
        })
    }

    /// Returns the sink to pass to [`Replication::follow_feeds`].
    #[must_use]
    pub fn feed_reader(&self) -> Arc<dyn FeedSink> {
        let groups = Arc::clone(self.replication.groups());
        Arc::new(FeedReader {
            me: groups.me(),
            groups,
            broker: Arc::clone(&self.broker),
            health: Arc::clone(&self.feed_health),
            events: Arc::clone(&self.events),
            held_wills: Mutex::default(),
        })
    }

    /// Spawns the tasks that run with or without a lease, until `stop` is cancelled.
    pub fn spawn_background_tasks(self: &Arc<Self>, tasks: &TaskTracker, stop: &CancellationToken) {
        tasks.spawn(Arc::clone(&self.events).run(stop.clone()));
        let replication = Arc::clone(&self.replication);
        let broker = Arc::clone(&self.broker);
        tasks.spawn(ingest_feeds(replication, broker, Arc::clone(&self.events), stop.clone()));

        tasks.spawn(Arc::clone(&self.will_senders).run(stop.clone()));
        tasks.spawn(activity::run(Arc::clone(&self.replication), Arc::clone(&self.broker), stop.clone()));
        tasks.spawn(run_broker_tasks(Arc::clone(&self.broker), self.config.sys_interval, stop.clone()));

        let member = Arc::clone(self);
        let ended = stop.clone();
        tasks.spawn(async move { member.leases.run(ended).await });

        let member = Arc::clone(self);
        let ended = stop.clone();
        tasks.spawn(async move {
            poll_liveness(member.replication.groups(), &member.leases, member.config.lease, &ended).await
        });
    }

    /// Returns true if the MQTT listeners are open.
    #[must_use]
    pub fn accepts_clients(&self) -> bool {
        self.is_serving.load(Ordering::SeqCst)
    }

    /// Returns this node's part of a survey of the cluster's fault tolerance.
    #[must_use]
    pub fn replica_report(&self) -> NodeReport {
        let groups = self.replication.groups();

        // A node that is drained or leaving disconnects its clients too, but its replicas keep running.
        let keeps_replicas = PauseReason::current(&self.replication).is_some() || is_leaving(&self.replication);

        NodeReport {
            serves_clients: self.accepts_clients() && self.gate.serving().is_some(),
            is_stopping: self.broker.sockets.is_draining() && !keeps_replicas,
            is_suspended: groups.write_fault().is_some(),
            replicas: groups.handles().iter().map(|handle| handle.report()).collect(),
            failed_groups: groups.failed_groups(),
        }
    }

    /// Passes the latest survey to the placement planner, which removes surplus replicas that are out of sync first.
    pub fn observe_survey(&self, survey: &Survey) {
        self.leases.set_replicas_out_of_sync(survey.replicas_out_of_sync());
    }

    /// Returns the pauses, lost leases and lost nodes since the last call.
    #[must_use]
    pub fn take_incidents(&self) -> Vec<Incident> {
        self.leases.incidents().take()
    }

    /// Returns the number of clients that the expiry of the lease affects. Connections close as soon as they notice that
    /// it has ended, so the last heartbeat's count may be higher than the current one.
    pub(crate) fn clients_under_lease(&self) -> usize {
        let reported = self.leases.incidents().reported_clients(self.replication.groups().me());
        reported.max(self.broker.sessions.online_count())
    }

    pub(crate) fn name(&self) -> String {
        let groups = self.replication.groups();
        groups.name_of(groups.me()).map_or_else(|| groups.me().to_string(), |name| name.0)
    }

    /// Returns the alarms that make the member unready; empty if it is ready.
    #[must_use]
    pub fn readiness_alarms(&self) -> Vec<Alarm> {
        let mut alarms = replica_alarms(self.replication.groups());
        alarms.extend(self.leases.failure().map(|failure| Alarm::new(AlarmKind::NoLease, failure)));
        if let Some(pause) = PauseReason::current(&self.replication) {
            alarms.push(Alarm::new(AlarmKind::Paused, pause.description()));
        } else if let Some(why) = self.listen_error.lock().clone() {
            alarms.push(Alarm::new(AlarmKind::ListenerClosed, why));
        } else if self.gate.serving().is_none() {
            let cause = self.cause_of_missing_lease();
            // A node that stops on purpose has given up its lease.
            let is_planned = cause.as_ref().is_some_and(|cause| cause.kind == AlarmKind::Paused);
            alarms.push(Alarm::new(if is_planned { AlarmKind::Paused } else { AlarmKind::NoLease }, "no valid lease"));
            alarms.extend(cause);
        } else if !self.is_serving.load(Ordering::SeqCst) {
            let kind = if self.broker.sockets.is_draining() { AlarmKind::Paused } else { AlarmKind::ListenerClosed };
            alarms.push(Alarm::new(kind, "the mqtt listeners are closed"));
        } else if self.quota.is_starved() {
            alarms.push(Alarm::new(AlarmKind::NoQuotaShare, "this node has no share of the cluster-wide quota yet"));
        }

        alarms
    }

    fn cause_of_missing_lease(&self) -> Option<Alarm> {
        if is_leaving(&self.replication) {
            return Some(Alarm::new(AlarmKind::Paused, "the node is leaving the cluster"));
        }

        if let Some(reason) = self.replication.groups().format_blocker() {
            return Some(Alarm::new(AlarmKind::Starting, reason));
        }

        let stopping =
            || self.broker.sockets.is_draining().then(|| Alarm::new(AlarmKind::Paused, "the node is stopping"));
        self.replication.groups().missing_quorum().map(|why| Alarm::new(AlarmKind::NoQuorum, why)).or_else(stopping)
    }
}

fn replica_alarms(groups: &Groups) -> Vec<Alarm> {
    let needed = required_groups(groups);
    let alarm = |kind, group: GroupId, problem: &str| Alarm::new(kind, format!("{group}: {problem}"));
    let unopened = needed.iter().filter(|group| groups.handle(**group).is_none());
    let mut alarms: Vec<_> =
        unopened.map(|group| alarm(AlarmKind::ReplicaFailed, *group, "its replica is not open")).collect();
    for handle in groups.handles() {
        let id = handle.id();
        if let Some(failure) = handle.failure() {
            let kind =
                if handle.has_violated_invariants() { AlarmKind::InvariantViolated } else { AlarmKind::ReplicaFailed };
            alarms.push(alarm(kind, id, &failure));
        } else if id != GroupId::CLUSTER && handle.lacks_majority() {
            // No other node could serve this group either. If its survivors were unready, a load balancer would cut the
            // clients of all other groups off too.
            continue;
        } else if (id == GroupId::CLUSTER || needed.contains(&id)) && !handle.is_in_sync() {
            alarms.push(match handle.apply_lag() {
                _ if handle.leader().is_none() => alarm(AlarmKind::NoLeader, id, "no leader is known"),
                None => alarm(AlarmKind::NoLeader, id, "the group's commit index is not known yet"),
                Some(0) => alarm(AlarmKind::NoLeader, id, "nothing arrives from the leader"),
                Some(behind) => alarm(AlarmKind::ReplicaBehind, id, &format!("{behind} entries behind")),
            });
        }
    }

    alarms
}

#[async_trait]
impl PeerHandler for Member {
    async fn handle(&self, call: PeerCall) -> Result<Bytes, String> {
        match Kind::from_number(call.kind)
            .ok_or_else(|| format!("unknown call kind {}; the caller may run a newer release", call.kind))?
        {
            Kind::Heartbeat => {
                let request = HeartbeatRequest::decode(call.payload).map_err(|e| e.to_string())?;
                Ok(Bytes::from(self.leases.handle_heartbeat(call.from, &request).await.encode_to_vec()))
            }
            Kind::SessionHandover => self.broker.peer_server.handle_request(&call.payload).await,
            kind => self.replication.handle_peer_request(kind, call).await,
        }
    }

    async fn receive_snapshot(
        &self,
        _from: NodeId,
        group: u32,
        head: Bytes,
        content: &mut dyn IncomingSnapshot,
    ) -> Result<Bytes, String> {
        self.replication.receive_snapshot_stream(group, &head, content).await
    }

    async fn install_snapshot(&self, _from: NodeId, group: u32, head: Bytes, data: Bytes) -> Result<Bytes, String> {
        self.replication.receive_snapshot(group, &head, data).await
    }
}

/// Returns the partitions and inbox groups that this node needs in order to be ready. Replicas that are moving to or
/// from this node are excluded: a move takes time proportional to the data, and the other replicas serve the clients
/// meanwhile.
fn required_groups(groups: &Groups) -> Vec<GroupId> {
    let state = &groups.cluster().replica().read().state;
    let partitions =
        state.placement().keys().map(|p| (GroupId::partition(*p), groups.readable_replica_of(*p).is_some()));
    let inboxes = groups.inbox_groups().map(|g| (GroupId::inbox_group(g), groups.readable_inbox_replica(g).is_some()));
    let is_settled = |id: GroupId| state.hosts(id, groups.me()) && state.former_replicas(id).is_none();
    partitions.chain(inboxes).filter(|(id, answers)| *answers || is_settled(*id)).map(|(id, _)| id).collect()
}

/// Runs the broker's background tasks: inboxes, retained messages, shared subscriptions, session events, `$SYS` values,
/// and disconnecting clients whose credentials have expired.
async fn run_broker_tasks(broker: Arc<Broker>, sys_interval: Duration, stop: CancellationToken) {
    let system_topics = async {
        while !sys_interval.is_zero() {
            tokio::time::sleep(sys_interval).await;
            broker.system_topics.publish();
        }
    };

    let retained = Arc::clone(&broker.retained).run();
    let shared = Arc::clone(&broker.shared).dispatch_orphans();
    let gauges = async {
        loop {
            tokio::time::sleep(GAUGE_INTERVAL).await;
            broker.shared_lag.update_metrics().await;
            broker.admin.update_metrics();
        }
    };

    let expired = Arc::clone(&broker.connector).watch_credential_expiry();
    let events = Arc::clone(&broker.events).run();
    let inboxes = Arc::clone(&broker).run_inbox_tasks();
    let wills = broker.wills.confirm_deliveries();
    let serving = async { tokio::join!(inboxes, wills, retained, shared, events, system_topics, gauges, expired) };
    tokio::select! {
        biased;
        () = stop.cancelled() => {}
        _ = serving => {}
    }
}
