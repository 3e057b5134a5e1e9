//! Runs the protocol of `wills/standby.rs` between the replicas, for as long as a partition has wills in its queue.
//!
//! A will is in flight on each replica from the moment it is read. A later guard would not order it, because nodes
//! remember completed flushes. For the same reason, a will is dropped with the incarnation under which it was read: no
//! reconnect waits for a fenced node.

use crate::{
    metrics::Metrics,
    peers::{
        PEER_REQUEST_TIMEOUT, PeerClient,
        wire::{PeerReply, PeerRequest, StandbyReply, StandbyRequest},
    },
    resources::Resources,
    wills::{
        in_flight::{InFlightGuard, InFlightWills},
        standby::StandbyQueue,
    },
};
use futures_util::future::join_all;
use parking_lot::Mutex;
use rollcall_contracts::{LeaseGate, LeaseState, Loss, LossReason, LossSubject, PresenceStore};
use rollcall_presence::FeedEntry;
use rollcall_types::{ClientId, FeedPosition, Incarnation, NodeId, PartitionId};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};
use tokio_util::task::TaskTracker;

const ROUND_INTERVAL: Duration = Duration::from_millis(100);
/// How long a planned stop waits for dispatches and their reports.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) type Dispatch = Box<dyn FnOnce(DispatchGuard) + Send>;

struct QueuedWill {
    position: FeedPosition,
    incarnation: Incarnation,
    in_flight: InFlightGuard,
    dispatch: Dispatch,
}

/// Reports the end of a dispatch when it is dropped.
pub(super) struct DispatchGuard {
    replica: Arc<StandbyReplica>,
    position: FeedPosition,
    incarnation: Incarnation,
    _in_flight: InFlightGuard,
}

impl Drop for DispatchGuard {
    fn drop(&mut self) {
        let mut state = self.replica.state.lock();
        state.unconfirmed.push((self.position, self.incarnation));
        state.finish_dispatches(&*self.replica.lease);
        drop(state);

        self.replica.changed.notify_one();
    }
}

struct StandbyState {
    queue: StandbyQueue<QueuedWill>,
    incarnation: Option<Incarnation>,
    /// Set if this node led the partition when it read the latest will.
    term: Option<u64>,
    has_task: bool,
    /// The dispatches that ended during the current pause.
    unconfirmed: Vec<(FeedPosition, Incarnation)>,
}

impl StandbyState {
    /// A dispatch has succeeded only if the lease is valid afterwards, because a retired node may lack routes.
    fn finish_dispatches(&mut self, lease: &dyn LeaseGate) {
        let Some(&(_, newest)) = self.unconfirmed.last() else { return };
        if lease.state(newest) == LeaseState::Paused {
            return;
        }

        for (position, incarnation) in std::mem::take(&mut self.unconfirmed) {
            self.queue.finish(position, !lease.has_ended(incarnation));
        }
    }

    fn set_incarnation(&mut self, incarnation: Option<Incarnation>) {
        if std::mem::replace(&mut self.incarnation, incarnation) != incarnation {
            self.queue.abandon();
        }
    }
}

struct StandbyReplica {
    lease: Arc<dyn LeaseGate>,
    state: Mutex<StandbyState>,
    in_flight: InFlightWills,
    changed: Notify,
}

impl StandbyReplica {
    /// The state must not be locked.
    fn dispatch(self: &Arc<Self>, QueuedWill { position, incarnation, in_flight, dispatch }: QueuedWill) {
        dispatch(DispatchGuard { replica: Arc::clone(self), position, incarnation, _in_flight: in_flight });
    }
}

pub(crate) struct WillFailover {
    metrics: Arc<Metrics>,
    store: Arc<dyn PresenceStore>,
    lease: Arc<dyn LeaseGate>,
    peers: PeerClient,
    ready: Mutex<Option<Incarnation>>,
    stopped: Mutex<Option<Incarnation>>,
    replicas: Mutex<BTreeMap<PartitionId, Arc<StandbyReplica>>>,
    tasks: TaskTracker,
}

impl WillFailover {
    pub(super) fn new(resources: &Resources) -> Self {
        WillFailover {
            metrics: resources.metrics.clone(),
            store: resources.store.clone(),
            lease: resources.lease.clone(),
            peers: resources.peer_client.clone(),
            ready: Mutex::default(),
            stopped: Mutex::default(),
            replicas: Mutex::default(),
            tasks: TaskTracker::new(),
        }
    }

    pub(super) fn start(&self, incarnation: Incarnation) {
        *self.ready.lock() = Some(incarnation);
    }

    pub(super) async fn stop(&self, incarnation: Incarnation) {
        *self.stopped.lock() = Some(incarnation);
        // A closed tracker still accepts the tasks of the next incarnation.
        self.tasks.close();
        let _ = timeout(STOP_TIMEOUT, self.tasks.wait()).await;
    }

    /// Returns false if neither this replica nor another one can keep the will.
    pub(super) fn push(
        self: &Arc<Self>,
        (partition, entry): (PartitionId, &FeedEntry),
        term: Option<u64>,
        bytes: usize,
        dispatch: Dispatch,
    ) -> bool {
        let serving = self.lease.current();

        // A follower that is not ready may be reading wills whose clients are back online.
        let may_keep = *self.stopped.lock() != serving && (term.is_some() || *self.ready.lock() == serving);
        let Some(incarnation) = serving.filter(|_| may_keep) else { return !self.live_replicas(partition).is_empty() };

        let replica = self.replica(partition);
        let position = entry.position;
        let will = QueuedWill { position, incarnation, in_flight: replica.in_flight.begin(&entry.client_id), dispatch };
        let (taken, had_task) = {
            let mut state = replica.state.lock();
            state.set_incarnation(serving);
            state.term = term;
            (state.queue.push(position, will, bytes, term), std::mem::replace(&mut state.has_task, true))
        };

        match taken {
            Some(will) => replica.dispatch(will),
            None if term.is_some() => replica.changed.notify_one(),
            None => {}
        }

        if !had_task {
            self.tasks.spawn(Arc::clone(self).run(partition, replica));
        }

        true
    }

    pub(crate) fn handle(&self, partition: PartitionId, request: &StandbyRequest) -> StandbyReply {
        self.replica(partition).state.lock().queue.handle(request)
    }

    /// Waits until some replica has dispatched the partition's wills that this node holds now.
    pub(super) async fn wait_for_partition(&self, partition: PartitionId) {
        let replica = self.replicas.lock().get(&partition).cloned();
        if let Some(replica) = replica {
            replica.in_flight.wait_for_all().await;
        }
    }

    pub(super) async fn wait_for_client(&self, client_id: &ClientId) {
        let replica = self.replicas.lock().values().find(|replica| replica.in_flight.contains(client_id)).cloned();
        if let Some(replica) = replica {
            replica.in_flight.wait_for(client_id).await;
        }
    }

    fn replica(&self, partition: PartitionId) -> Arc<StandbyReplica> {
        let create = || {
            let me = self.peers.links.as_ref().map_or(NodeId(0), |links| links.local_node_id());
            let state = StandbyState {
                queue: StandbyQueue::new(me),
                incarnation: None,
                term: None,
                has_task: false,
                unconfirmed: Vec::new(),
            };

            Arc::new(StandbyReplica {
                lease: self.lease.clone(),
                state: Mutex::new(state),
                in_flight: InFlightWills::default(),
                changed: Notify::new(),
            })
        };

        Arc::clone(self.replicas.lock().entry(partition).or_insert_with(create))
    }

    /// No reconnect waits for a node whose replica has moved away.
    fn serving_as_replica(&self, partition: PartitionId) -> Option<Incarnation> {
        let me = self.peers.links.as_ref().map(|links| links.local_node_id());
        self.lease.current().filter(|_| me.is_none_or(|me| self.store.replicas_of(partition).contains(&me)))
    }

    /// Excludes this node.
    fn live_replicas(&self, partition: PartitionId) -> Vec<NodeId> {
        let replicas = self.store.replicas_of(partition);
        self.peers.links.iter().flat_map(|links| links.live_peers()).filter(|node| replicas.contains(node)).collect()
    }

    async fn run(self: Arc<Self>, partition: PartitionId, replica: Arc<StandbyReplica>) {
        loop {
            let (request, incarnation) = {
                let mut state = replica.state.lock();
                state.set_incarnation(self.serving_as_replica(partition));
                state.finish_dispatches(&*self.lease);

                let expired = state.queue.expire(Instant::now());
                self.metrics.record_loss(Loss::new(LossReason::NoMember, LossSubject::Unknown), expired);

                if state.queue.is_idle() {
                    state.has_task = false;
                    return;
                }

                let term = state.term;
                (state.queue.begin_round(term, Instant::now()), state.incarnation)
            };

            if let Some(request) = request {
                let term = request.term;
                let replies = self.request_all(partition, request).await;
                if self.serving_as_replica(partition) == incarnation {
                    let taken = replica.state.lock().queue.end_round(term, &replies);
                    for will in taken {
                        replica.dispatch(will);
                    }
                }
            }

            let _ = timeout(ROUND_INTERVAL, replica.changed.notified()).await;
        }
    }

    async fn request_all(&self, partition: PartitionId, request: StandbyRequest) -> Vec<Option<StandbyReply>> {
        let request = &PeerRequest::StandbyWills(partition, Box::new(request));
        let call = |node: NodeId| async move {
            match self.peers.request_one(node, request, PEER_REQUEST_TIMEOUT).await {
                Some(PeerReply::StandbyWills(reply)) => Some(reply),
                _ => None,
            }
        };
        let calls: Vec<_> = self.live_replicas(partition).into_iter().map(call).collect();
        join_all(calls).await
    }
}
