//! The serving terms of a node: one incarnation after the other, each with a lease, its connections and its claims.
//!
//! A term begins with a registration at the cluster group, opens the MQTT listeners when the first heartbeat is
//! acknowledged and the feeds are followed, and ends with the lease: then every socket is closed at once, and the node registers anew.

use crate::{
    errors::StartError,
    events::feeds::EventFeeds,
    membership::{
        introduction::Introducing,
        members::{self, Rest},
    },
    quota::rate_share::NodeQuota,
    readiness::NodeReadiness,
    reconcile,
};
use rollcall_broker::Broker;
use rollcall_cluster::{
    ClusterChange, ClusterOutcome, ClusterRefusal, DirectoryId, LeaseTerms, LivenessChange, NodeAddresses, Objection,
    Registration,
};
use rollcall_contracts::QuotaShare as _;
use rollcall_controller::{LeaseEnd, LeaseManager, LeaseRenewal, NodeLeaseGate, renew_lease};
use rollcall_forwarding::Forwarder;
use rollcall_mqtt_listener::{ListenerConfig, MqttListeners, StartError as ListenError};
use rollcall_raft::Replication;
use rollcall_session::Order;
use rollcall_types::{DisconnectReason, Incarnation, NodeId, Owner};
use std::{sync::Arc, time::Duration};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

/// How often a node that leaves asks the others whether it is gone.
const DEPARTURE_ASKED_EVERY: Duration = Duration::from_secs(1);
/// Longest wait for a registration before it is tried afresh.
const REGISTER_WITHIN: Duration = Duration::from_secs(2);
/// Pause before a refused registration is tried again.
const REGISTER_PAUSE: Duration = Duration::from_millis(100);

/// Longest wait for the end of another process of this node before the registration is tried again.
const RETIRED_WITHIN: Duration = Duration::from_secs(1);
/// Pause before listening sockets that did not open are tried again.
const LISTEN_PAUSE: Duration = Duration::from_secs(1);
/// So often they are tried at the start before the node gives up: whoever has the address may be about to end.
const LISTEN_TRIES: u32 = 20;
/// Longest wait for the sockets of a lost lease to close.
const CLOSE_WITHIN: Duration = Duration::from_secs(2);

/// What a term needs.
pub(crate) struct Serving {
    pub(crate) replication: Arc<Replication>,
    pub(crate) leases: Arc<LeaseManager>,
    pub(crate) gate: Arc<NodeLeaseGate>,
    pub(crate) quota: Arc<NodeQuota>,
    pub(crate) broker: Arc<Broker>,
    pub(crate) forwarder: Arc<Forwarder>,
    pub(crate) readiness: Arc<NodeReadiness>,
    pub(crate) listeners: ListenerConfig,
    pub(crate) directory: DirectoryId,
    pub(crate) addresses: NodeAddresses,
    /// As this node's file says; the cluster may say otherwise.
    pub(crate) configured_lease: LeaseTerms,
    pub(crate) introducing: Introducing,
    /// Nobody is served before a backup is restored.
    pub(crate) await_restore: bool,
    pub(crate) drain_budget: Duration,
    pub(crate) reconcile: Arc<Notify>,
    pub(crate) events: Arc<EventFeeds>,
    /// Said to readers of streams: go to another node.
    pub(crate) leaving: Arc<watch::Sender<bool>>,
}

impl Serving {
    /// Serves term after term until told to stop, or to leave; then drains. While the cluster wants it drained it serves
    /// nobody, and has no incarnation.
    ///
    /// # Errors
    /// When the cluster counts this node no more.
    pub(crate) async fn run(self, stop: CancellationToken) -> Result<(), StartError> {
        let mut listeners = None;
        let quit = stop.child_token();
        let mut result = Ok(());
        let mut served = false;
        let mut unopened = 0;
        let leaving = async {
            members::told_to_leave(&self.replication).await;
            tracing::info!("this node is to leave: its clients are asked to go elsewhere");
            self.leaving.send_replace(true);
            quit.cancel();
            std::future::pending::<()>().await;
        };
        let serving = async {
            while !quit.is_cancelled() {
                if let Some(rest) = Rest::known(&self.replication, self.await_restore) {
                    tracing::info!(why = rest.sentence(), "this node serves nobody for now");
                    tokio::select! {
                        biased;
                        () = quit.cancelled() => break,
                        () = members::told_to_rest(&self.replication, self.await_restore, false) => {}
                    }
                }
                // Also where it was taken back before its last client had gone.
                if self.broker.is_draining() {
                    self.broker.serve_again();
                    self.leaving.send_replace(false);
                }
                let registered = tokio::select! {
                    biased;
                    () = members::told_to_rest(&self.replication, self.await_restore, true) => continue,
                    registered = self.register(&quit) => registered,
                };
                let incarnation = match registered {
                    Ok(Some(incarnation)) => incarnation,
                    Ok(None) => break,
                    Err(error) => return Err(error),
                };
                served = true;
                let owner = Owner { node: self.replication.groups().me(), incarnation };
                tracing::info!(%incarnation, "a serving term begins");
                self.broker.end_earlier_sessions(incarnation).await;
                let end = self.term(owner, &mut listeners, &quit).await;
                self.quota.revoke();
                self.readiness.serving(false);
                if let (None, Some(why)) = (&listeners, self.readiness.why_not_listening()) {
                    unopened += 1;
                    if unopened >= LISTEN_TRIES {
                        return Err(StartError::Listen(why));
                    }
                    continue;
                }
                match end {
                    LeaseEnd::Stopped if quit.is_cancelled() => break,
                    LeaseEnd::Stopped => tracing::info!(%incarnation, "its clients were asked to go elsewhere"),
                    LeaseEnd::RanOut => tracing::warn!(%incarnation, "lease over, all clients were hung up"),
                    LeaseEnd::Retired => {
                        tracing::warn!(%incarnation, "retired by the cluster, all clients were hung up")
                    }
                }
            }
            Ok(())
        };
        tokio::select! {
            biased;
            served = serving => result = served,
            () = leaving => {}
        }
        if let Some(listeners) = listeners {
            listeners.shutdown().await;
        }
        if result.is_ok() && !stop.is_cancelled() && !served && members::has_departed(&self.replication) {
            return Err(StartError::Departed);
        }
        if result.is_ok() && !stop.is_cancelled() {
            // Its replicas go on until others have taken them over.
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = members::departed(&self.replication) => tracing::info!("this node has left the cluster"),
                // The last entry may never reach it: then the others say so.
                () = self.told_of_departure() => {
                    tracing::info!("the others say that this node has left the cluster");
                    if !served {
                        return Err(StartError::Departed);
                    }
                }
            }
        }
        result
    }

    async fn told_of_departure(&self) {
        loop {
            tokio::time::sleep(DEPARTURE_ASKED_EVERY).await;
            if self.introducing.ask().await == Some(Objection::Departed) {
                return;
            }
        }
    }

    /// Opens the listening sockets; the workers behind them live as long as the process.
    async fn open(&self, listeners: &mut Option<MqttListeners>) -> Result<(), ListenError> {
        match listeners {
            Some(listeners) => listeners.open().await.map(|_| ()),
            None => {
                let started = MqttListeners::start(self.listeners.clone(), Arc::clone(&self.broker)).await?;
                *listeners = Some(started);
                Ok(())
            }
        }
    }

    /// Asks for the next incarnation until there is one; `None` when told to stop or to leave.
    async fn register(&self, stop: &CancellationToken) -> Result<Option<Incarnation>, StartError> {
        let node = self.replication.groups().me();
        let mut after = self.replication.groups().cluster().replica().read().state.last_incarnation(node);
        loop {
            let change = self.registration(node, after);
            let outcome = tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(None),
                outcome = self.replication.cluster().change(&change, REGISTER_WITHIN) => outcome,
            };
            match outcome {
                Ok(ClusterOutcome::Registered { incarnation }) => return Ok(Some(incarnation)),
                Ok(ClusterOutcome::Refused(ClusterRefusal::UnknownMember { .. })) => return Err(StartError::Departed),
                Ok(ClusterOutcome::Refused(ClusterRefusal::Leaving { .. })) => return Ok(None),
                // An earlier try of ours may have been applied unseen; it serves nobody, so go on from it.
                Ok(ClusterOutcome::Refused(ClusterRefusal::NotTheLast { last })) => {
                    after = last;
                    continue;
                }
                Ok(ClusterOutcome::Refused(ClusterRefusal::StillAlive { incarnation })) => {
                    tracing::info!(%incarnation, "another process may serve as this node: its lease is waited for");
                    tokio::select! {
                        biased;
                        () = stop.cancelled() => return Ok(None),
                        introduced = self.introducing.introduce() => introduced?,
                    }
                    let retired = members::retired(&self.replication, Owner { node, incarnation });
                    let _ = tokio::time::timeout(RETIRED_WITHIN, retired).await;
                }
                Ok(other) => tracing::info!(?other, "the cluster does not register this node yet"),
                Err(error) => tracing::info!(%error, "registration not committed yet"),
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(None),
                () = tokio::time::sleep(REGISTER_PAUSE) => {}
            }
        }
    }

    /// In words that all members read: while the cluster has noted nothing that only later releases do, in the old ones.
    fn registration(&self, node: NodeId, after: Incarnation) -> ClusterChange {
        let (directory, addresses) = (self.directory, self.addresses.clone());
        if self.replication.groups().cluster().replica().read().state.liveness().is_unused() {
            return ClusterChange::RegisterIncarnation { node, directory, addresses, after };
        }
        let process = self.introducing.introduction.process;
        let registration = Registration { node, directory, addresses, after, process };
        ClusterChange::Liveness(Box::new(LivenessChange::Register(registration)))
    }

    async fn term(&self, owner: Owner, listeners: &mut Option<MqttListeners>, stop: &CancellationToken) -> LeaseEnd {
        self.gate.begin(owner.incarnation);
        self.replication.presence().begin(owner);
        self.replication.retained().begin(owner);
        let (held, mut first) = watch::channel(false);
        let end_lease = CancellationToken::new();
        let renewal = LeaseRenewal {
            groups: self.replication.groups(),
            leases: &self.leases,
            gate: &self.gate,
            quota: &*self.quota,
            owner,
            configured: self.configured_lease,
            process: self.introducing.introduction.process,
        };
        let lease = renew_lease(&renewal, &held, &end_lease);
        tokio::pin!(lease);
        let ready = async {
            let _ = first.wait_for(|held| *held).await;
            self.forwarder.begun(owner.incarnation).await;
            self.events.began().await;
        };
        let end = tokio::select! {
            biased;
            end = &mut lease => Some(end),
            () = stop.cancelled() => Some(LeaseEnd::Stopped),
            () = ready => None,
        };
        if let Some(end) = end {
            self.gate.end(owner.incarnation);
            self.replication.retained().end().await;
            self.replication.presence().end().await;
            return end;
        }
        let opened = self.open(listeners).await;
        self.readiness.not_listening(opened.as_ref().err().map(ToString::to_string));
        if let Err(error) = opened {
            tracing::error!(%error, "the mqtt listeners do not open; trying again in a new term");
            self.gate.end(owner.incarnation);
            self.replication.retained().end().await;
            self.replication.presence().end().await;
            tokio::time::sleep(LISTEN_PAUSE).await;
            return LeaseEnd::RanOut;
        }
        self.readiness.serving(true);
        tracing::info!("ready: clients are served");
        let reconciling = reconcile::run(
            Arc::clone(&self.replication),
            Arc::clone(&self.broker),
            owner,
            Duration::from_millis(self.gate.terms().lease_ms()),
            Arc::clone(&self.reconcile),
        );
        tokio::pin!(reconciling);
        let end = tokio::select! {
            biased;
            end = &mut lease => end,
            () = stop.cancelled() => LeaseEnd::Stopped,
            () = members::told_to_rest(&self.replication, self.await_restore, true) => {
                self.leaving.send_replace(true);
                LeaseEnd::Stopped
            }
            () = &mut reconciling => LeaseEnd::RanOut,
        };
        self.readiness.serving(false);
        if end == LeaseEnd::Stopped {
            let rests = Rest::known(&self.replication, self.await_restore) == Some(Rest::Drained);
            let order = match members::is_leaving(&self.replication) {
                true => Order::Moved,
                false if rests => Order::Drained,
                false => Order::Shutdown,
            };
            // The lease is kept while the clients are asked to leave, so that what they still send counts.
            let drain = self.drain(owner, listeners, order);
            tokio::pin!(drain);
            let mut renewing = true;
            loop {
                tokio::select! {
                    biased;
                    () = &mut drain => break,
                    _ = &mut lease, if renewing => renewing = false,
                }
            }
        } else {
            // Sockets first: the gate lets nothing through any more, and the close must come before the fence.
            self.broker.close_all(DisconnectReason::NodeLost);
            close(listeners).await;
            if !self.broker.all_closed(CLOSE_WITHIN).await {
                tracing::warn!("some sockets are still closing");
            }
        }
        self.gate.end(owner.incarnation);
        self.replication.retained().end().await;
        self.replication.presence().end().await;
        end
    }

    /// The MQTT addresses of the other nodes that serve, as far as clients can reach them.
    fn elsewhere(&self) -> Option<Arc<str>> {
        let groups = self.replication.groups();
        let applied = groups.cluster().replica().read();
        let others = applied.state.members().iter().filter(|(id, member)| {
            let stays = !member.leaving && !applied.state.is_draining(**id);
            **id != groups.me() && member.alive().is_some() && stays && groups.mesh().is_reached(**id)
        });
        let addresses = others.filter_map(|(_, member)| member.addresses.mqtt.as_deref());
        let addresses: Vec<&str> = addresses.filter(|address| !is_inside_kubernetes(address)).collect();
        (!addresses.is_empty()).then(|| addresses.join(" ").into())
    }

    /// A planned stop: no new clients, those here are asked to leave, their claims are released, and the incarnation
    /// is retired in the log before the node leaves.
    async fn drain(&self, owner: Owner, listeners: &mut Option<MqttListeners>, order: Order) {
        close(listeners).await;
        let report = self.broker.drain(self.drain_budget, order, self.elsewhere()).await;
        if report.left > 0 || !report.released {
            tracing::warn!(?report, "not every client left in time; the retirement ends their claims");
        }
        self.gate.end(owner.incarnation);
        self.quota.revoke();
        let change = ClusterChange::Retire { node: owner.node, up_to: owner.incarnation };
        if let Err(error) = self.replication.cluster().change(&change, REGISTER_WITHIN).await {
            tracing::warn!(%error, "the incarnation was not retired; its lease ends it");
        }
    }
}

/// Names of pods and services, `….svc` or `….svc.cluster.local`, mean nothing outside.
fn is_inside_kubernetes(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.split('.').any(|label| label == "svc")
}

async fn close(listeners: &Option<MqttListeners>) {
    if let Some(listeners) = listeners {
        listeners.close().await;
    }
}
