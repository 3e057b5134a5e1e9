//! The serving terms of a node: one incarnation after the other, each with a lease, its connections and its claims.
//!
//! A term begins with a registration at the cluster group, opens the MQTT listeners when the first heartbeat is
//! acknowledged and the feeds are followed, and ends with the lease: then every socket is closed at once, and the node registers anew.
//! A node that cannot write gives up its lease, and registers only when it can write again.

use crate::{
    error::ServeError,
    member::Member,
    reconcile,
    standing::{self, Rest},
};
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use rollcall_cluster::{ClusterChange, ClusterOutcome, ClusterRefusal, LivenessChange, Objection, Registration};
use rollcall_contracts::{InboxRouteProgress as _, mutants::Mutant};
use rollcall_controller::{LeaseEnd, LeaseRenewal, renew_lease};
use rollcall_session::Order;
use rollcall_types::{DisconnectReason, Incarnation, NodeId, Owner};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How often a node that leaves asks the others whether it is gone.
const DEPARTURE_ASKED_EVERY: Duration = Duration::from_secs(1);
/// Longest wait for a registration before it is tried afresh.
const REGISTER_WITHIN: Duration = Duration::from_secs(2);
/// Longest wait for the retirement of a node that cannot write. An election fits in.
const RETIRE_TIMEOUT: Duration = Duration::from_secs(4);
/// Pause before a refused registration is tried again.
const REGISTER_PAUSE: Duration = Duration::from_millis(100);

/// Longest wait for the end of another process of this node before the registration is tried again.
const RETIRED_WITHIN: Duration = Duration::from_secs(1);
/// Pause before listening sockets that did not open are tried again.
const LISTEN_PAUSE: Duration = Duration::from_secs(1);
/// Failed attempts in a row after which the node exits. The process that has the address may be about to exit.
const LISTEN_TRIES: u32 = 20;
/// Longest wait for the routes of the inbox groups before the listeners open. Presence does not need them.
const INBOX_ROUTES_WITHIN: Duration = Duration::from_secs(1);
/// Longest wait of a planned stop for the inbox groups to commit what this node has queued. An election fits in.
const SETTLE_WITHIN: Duration = Duration::from_secs(2);
/// Longest wait for the sockets of a lost lease to close.
const CLOSE_WITHIN: Duration = Duration::from_secs(2);

/// The sockets on which clients come in.
#[async_trait]
pub trait Listeners: Send + Sync {
    /// Accepts clients from now on, or says why it cannot.
    async fn open(&mut self) -> Result<(), String>;

    /// Accepts no more until it is opened again. Open connections stay.
    async fn close(&mut self);

    /// Ends for good.
    async fn shutdown(&mut self);
}

/// The other members, apart from the groups.
#[async_trait]
pub trait OtherMembers: Send + Sync {
    /// Returns once none of them objects to this process, or with an objection that lasts.
    async fn introduce(&self) -> Result<(), Objection>;

    /// What they object now.
    async fn objection(&self) -> Option<Objection>;

    /// Waits until messages go where the clients of this incarnation want them.
    async fn routes_known(&self, incarnation: Incarnation);
}

/// A member that serves.
pub struct Serving<'a> {
    /// Who serves.
    pub member: &'a Member,
    /// Whom it asks before it does.
    pub others: &'a dyn OtherMembers,
    /// Turns `true` while readers of streams are to go to another node.
    pub leaving: &'a watch::Sender<bool>,
}

impl<'a> Serving<'a> {
    /// Serves term after term until told to stop, or to leave; then drains. While the cluster wants it drained it serves
    /// nobody, and has no incarnation.
    ///
    /// # Errors
    /// When the cluster counts this node no more.
    pub fn run(
        self,
        listeners: &'a mut dyn Listeners,
        stop: CancellationToken,
    ) -> BoxFuture<'a, Result<(), ServeError>> {
        Box::pin(self.serve(listeners, stop))
    }

    async fn serve(self, listeners: &mut dyn Listeners, stop: CancellationToken) -> Result<(), ServeError> {
        let quit = stop.child_token();
        let mut result = Ok(());
        let mut served = false;
        let mut unopened = 0;
        let leaving = async {
            standing::leave_wanted(&self.member.replication).await;
            tracing::info!("this node is to leave: its clients are asked to go elsewhere");
            self.leaving.send_replace(true);
            quit.cancel();
            std::future::pending::<()>().await;
        };
        let groups = self.member.replication.groups();
        let serving = async {
            while quit.run_until_cancelled(groups.until_writable()).await.is_some() && !quit.is_cancelled() {
                if let Some(rest) = Rest::known(&self.member.replication) {
                    tracing::info!(why = rest.sentence(), "this node serves nobody for now");
                    tokio::select! {
                        biased;
                        () = quit.cancelled() => break,
                        () = standing::rest_wanted(&self.member.replication, false) => {}
                    }
                }
                // Also where it was taken back before its last client had gone.
                if self.member.broker.sockets.is_draining() {
                    self.member.broker.drainer.serve_again();
                    self.leaving.send_replace(false);
                }
                let registered = tokio::select! {
                    biased;
                    () = standing::rest_wanted(&self.member.replication, true) => continue,
                    () = groups.until_write_fault() => continue,
                    registered = self.register(&quit) => registered,
                };
                let incarnation = match registered {
                    Ok(Some(incarnation)) => incarnation,
                    Ok(None) => break,
                    Err(error) => return Err(error),
                };
                served = true;
                let owner = Owner { node: groups.me(), incarnation };
                tracing::info!(%incarnation, "a serving term begins");
                self.member.broker.sessions.end_earlier_sessions(incarnation).await;
                let end = self.term(owner, listeners, &mut unopened, &quit).await;
                self.member.quota.revoke();
                self.member.serving.store(false, Ordering::SeqCst);
                if let (LeaseEnd::RanOut, Some(why)) = (&end, self.member.not_listening.lock().clone()) {
                    if unopened >= LISTEN_TRIES {
                        return Err(ServeError::Listen(why));
                    }
                    continue;
                }
                if Mutant::NeverRegistersAgain.is_on() {
                    break;
                }
                match end {
                    LeaseEnd::Stopped if quit.is_cancelled() => break,
                    LeaseEnd::Stopped => tracing::info!(%incarnation, "its clients were asked to go elsewhere"),
                    LeaseEnd::RanOut => tracing::warn!(%incarnation, "lease over, all clients were hung up"),
                    LeaseEnd::CannotWrite => {
                        tracing::warn!(%incarnation, "lease given up because the node cannot write, all clients were disconnected");
                        // So that the others need not wait for the lease to run out.
                        self.retire(owner, RETIRE_TIMEOUT).await;
                    }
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
        listeners.shutdown().await;
        if result.is_ok() && !stop.is_cancelled() && !served && standing::has_departed(&self.member.replication) {
            return Err(ServeError::Objected(Objection::Departed));
        }
        if result.is_ok() && !stop.is_cancelled() {
            // Its replicas go on until others have taken them over.
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = standing::departed(&self.member.replication) => tracing::info!("this node has left the cluster"),
                // The last entry may never reach it: then the others say so.
                () = self.departure_confirmed() => {
                    tracing::info!("the others say that this node has left the cluster");
                    if !served {
                        return Err(ServeError::Objected(Objection::Departed));
                    }
                }
            }
        }
        result
    }

    async fn departure_confirmed(&self) {
        loop {
            tokio::time::sleep(DEPARTURE_ASKED_EVERY).await;
            if self.others.objection().await == Some(Objection::Departed) {
                return;
            }
        }
    }

    /// Asks for the next incarnation until there is one; `None` when told to stop or to leave.
    async fn register(&self, stop: &CancellationToken) -> Result<Option<Incarnation>, ServeError> {
        let node = self.member.replication.groups().me();
        let mut after = self.member.replication.groups().cluster().replica().read().state.last_incarnation(node);
        loop {
            let change = self.registration(node, after);
            let outcome = tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(None),
                outcome = self.member.replication.cluster().change(&change, REGISTER_WITHIN) => outcome,
            };
            match outcome {
                Ok(ClusterOutcome::Registered { incarnation }) => return Ok(Some(incarnation)),
                Ok(ClusterOutcome::Refused(ClusterRefusal::UnknownMember { .. })) => {
                    return Err(ServeError::Objected(Objection::Departed));
                }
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
                        introduced = self.others.introduce() => introduced.map_err(ServeError::Objected)?,
                    }
                    let retired = standing::retired(&self.member.replication, Owner { node, incarnation });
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
        let (directory, addresses) = (self.member.config.directory, self.member.config.addresses.clone());
        if self.member.replication.groups().cluster().replica().read().state.liveness().is_unused() {
            return ClusterChange::RegisterIncarnation { node, directory, addresses, after };
        }
        let process = self.member.config.process;
        let registration = Registration { node, directory, addresses, after, process };
        ClusterChange::Liveness(Box::new(LivenessChange::Register(registration)))
    }

    async fn term(
        &self,
        owner: Owner,
        listeners: &mut dyn Listeners,
        unopened: &mut u32,
        stop: &CancellationToken,
    ) -> LeaseEnd {
        self.member.replication.inbox_routes().begin(owner.incarnation);
        self.member.gate.begin(owner.incarnation);
        self.member.replication.presence().begin(owner);
        self.member.replication.retained().begin(owner);
        self.member.replication.inboxes().begin(owner);
        let (held, mut first) = watch::channel(false);
        let end_lease = CancellationToken::new();
        let renewal = LeaseRenewal {
            groups: self.member.replication.groups(),
            leases: &self.member.leases,
            gate: &self.member.gate,
            quota: &*self.member.quota,
            owner,
            configured: self.member.config.lease,
            process: self.member.config.process,
        };
        let lease = renew_lease(&renewal, &held, &end_lease);
        tokio::pin!(lease);
        let ready = async {
            let _ = first.wait_for(|held| *held).await;
            standing::inbox_groups_known(&self.member.replication, owner).await;
            self.others.routes_known(owner.incarnation).await;
            self.member.events.began().await;
            if let Some(caught_up) = self.member.replication.inbox_routes().pending() {
                let _ = tokio::time::timeout(INBOX_ROUTES_WITHIN, caught_up).await;
            }
        };
        let end = tokio::select! {
            biased;
            end = &mut lease => Some(end),
            () = stop.cancelled() => Some(LeaseEnd::Stopped),
            () = ready => None,
        };
        if let Some(end) = end {
            self.end_term(owner).await;
            return end;
        }
        let opened = listeners.open().await;
        *unopened = if opened.is_ok() { 0 } else { *unopened + 1 };
        *self.member.not_listening.lock() = opened.clone().err();
        if let Err(error) = opened {
            tracing::error!(%error, "the mqtt listeners do not open; trying again in a new term");
            self.end_term(owner).await;
            tokio::time::sleep(LISTEN_PAUSE).await;
            return LeaseEnd::RanOut;
        }
        self.member.serving.store(true, Ordering::SeqCst);
        tracing::info!("ready: clients are served");
        let reconciling = reconcile::run(
            Arc::clone(&self.member.replication),
            Arc::clone(&self.member.broker),
            owner,
            Duration::from_millis(self.member.gate.terms().lease_ms()),
            Arc::clone(&self.member.reconcile),
        );
        tokio::pin!(reconciling);
        let end = tokio::select! {
            biased;
            end = &mut lease => end,
            () = stop.cancelled() => LeaseEnd::Stopped,
            () = standing::rest_wanted(&self.member.replication, true) => {
                self.leaving.send_replace(true);
                LeaseEnd::Stopped
            }
            () = &mut reconciling => LeaseEnd::RanOut,
        };
        self.member.serving.store(false, Ordering::SeqCst);
        if end == LeaseEnd::Stopped {
            let rests = Rest::known(&self.member.replication) == Some(Rest::Drained);
            let order = match standing::is_leaving(&self.member.replication) {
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
            self.member.broker.drainer.close_all(DisconnectReason::NodeLost);
            listeners.close().await;
            if !self.member.broker.drainer.all_closed(CLOSE_WITHIN).await {
                tracing::warn!("some sockets are still closing");
            }
        }
        self.end_term(owner).await;
        end
    }

    async fn end_term(&self, owner: Owner) {
        self.member.gate.end(owner.incarnation);
        self.member.replication.inbox_routes().end();
        self.member.replication.retained().end().await;
        self.member.replication.inboxes().end().await;
        self.member.replication.presence().end().await;
    }

    /// The MQTT addresses of the other nodes that serve, as far as clients can reach them.
    fn elsewhere(&self) -> Option<Arc<str>> {
        let groups = self.member.replication.groups();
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
    async fn drain(&self, owner: Owner, listeners: &mut dyn Listeners, order: Order) {
        listeners.close().await;
        let report = self.member.broker.drainer.drain(self.member.config.drain_budget, order, self.elsewhere()).await;
        if report.left > 0 || !report.released {
            tracing::warn!(?report, "not every client left in time; the retirement ends their claims");
        }
        // Before the retirement, behind which the groups refuse what the clients acknowledged last.
        if !self.member.replication.inboxes().settled(SETTLE_WITHIN).await {
            tracing::warn!("an inbox group did not answer in time; its clients may get messages again");
        }
        self.member.gate.end(owner.incarnation);
        self.member.replication.inbox_routes().end();
        self.member.quota.revoke();
        self.retire(owner, REGISTER_WITHIN).await;
    }

    /// Ends the incarnation in the log. Its gate must be closed.
    async fn retire(&self, owner: Owner, timeout: Duration) {
        let change = ClusterChange::Retire { node: owner.node, up_to: owner.incarnation };
        if let Err(error) = self.member.replication.cluster().change(&change, timeout).await {
            tracing::warn!(%error, "the incarnation was not retired; its lease ends it");
        }
    }
}

/// Names of pods and services, `….svc` or `….svc.cluster.local`, mean nothing outside.
fn is_inside_kubernetes(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.split('.').any(|label| label == "svc")
}
