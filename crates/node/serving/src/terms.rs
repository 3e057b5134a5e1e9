//! Runs a node's serving terms. Each term has its own incarnation, lease, connections and claims.
//!
//! A term begins when the node registers with the cluster group. The MQTT listeners open once the first heartbeat is
//! acknowledged and the feed followers have started. When the lease expires, the term pauses (`pause.rs`). When the
//! incarnation ends, the node closes all sockets immediately and registers again. A node that cannot write to disk
//! gives up its lease, and registers only when it can write again.

use crate::{
    desired_state::{self, PauseReason},
    error::ServeError,
    member::Member,
    pause, reconcile,
    redirect::{server_reference, serving_peers},
};
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use rollcall_broker::Drain;
use rollcall_cluster::{ClusterChange, ClusterOutcome, ClusterRefusal, LivenessChange, Registration, RejoinRejection};
use rollcall_contracts::{InboxRouteProgress as _, LeaseGate as _, RetainedStore as _, mutants::Mutant};
use rollcall_controller::{LeaseEnd, LeaseRenewal, LogThrottle, metrics::LEASES_LOST, renew_lease};
use rollcall_raft::boot_time;
use rollcall_session::CloseReason;
use rollcall_types::{DisconnectReason, Incarnation, NodeId, Owner};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How often a leaving node asks the other members whether it has been removed.
const DEPARTURE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a registration may take before it is retried.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node that cannot write waits for its retirement to commit. Long enough for an election.
const RETIRE_TIMEOUT: Duration = Duration::from_secs(4);
const REGISTER_RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long to wait for the retirement of another process of this node before registering again.
const PREDECESSOR_RETIRE_TIMEOUT: Duration = Duration::from_secs(1);
const LISTEN_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The node exits after this many consecutive failures to open the listeners. It retries because the process that holds
/// the address may be about to exit.
const LISTEN_ATTEMPTS_MAX: u32 = 20;
/// How long to wait for the routes of the inbox groups before the listeners open anyway. Presence does not need them.
const INBOX_ROUTES_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a drain waits for the inbox groups to commit this node's queued operations. Long enough for an election.
const INBOX_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Limits the pacing of a drain if no other node can take the clients.
const LAST_NODE_PACING_MAX: Duration = Duration::from_secs(4);
/// How long to wait for sockets to close after the lease is lost.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The listening sockets for MQTT clients.
#[async_trait]
pub trait Listeners: Send + Sync {
    /// Starts accepting clients.
    async fn open(&mut self) -> Result<(), String>;

    /// Stops accepting clients until the next `open`. Established connections stay open.
    async fn close(&mut self);

    /// Stops the listeners permanently.
    async fn shutdown(&mut self);
}

/// Direct interactions with the other members, outside the Raft groups.
#[async_trait]
pub trait OtherMembers: Send + Sync {
    /// Waits until no member rejects this process. Fails if a rejection persists.
    async fn wait_until_accepted(&self) -> Result<(), RejoinRejection>;

    /// Asks the other members and returns their rejection of this process, if any.
    async fn current_rejection(&self) -> Option<RejoinRejection>;

    /// Waits until message forwarding between the nodes is set up for this incarnation.
    async fn wait_for_routes(&self, incarnation: Incarnation);
}

/// Runs the serving terms of a member.
pub struct ServingLoop<'a> {
    pub member: &'a Member,
    pub others: &'a dyn OtherMembers,
    /// Set to `true` while consumers of event streams should reconnect to another node.
    pub leaving: &'a watch::Sender<bool>,
}

impl<'a> ServingLoop<'a> {
    /// Runs serving terms until the node is stopped or must leave the cluster, then drains. While an operator has
    /// drained the node, it has no incarnation and serves no clients.
    ///
    /// # Errors
    /// Fails if the other members reject this node, or if the listeners repeatedly fail to open.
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
            desired_state::wait_until_leaving(&self.member.replication).await;
            tracing::info!("this node is leaving the cluster; asking its clients to connect to another node");
            self.leaving.send_replace(true);
            quit.cancel();
            std::future::pending::<()>().await;
        };

        let groups = self.member.replication.groups();
        let serving = async {
            while quit.run_until_cancelled(groups.until_writable()).await.is_some() && !quit.is_cancelled() {
                if let Some(rest) = PauseReason::current(&self.member.replication) {
                    tracing::info!(why = rest.description(), "serving is paused");
                    tokio::select! {
                        biased;
                        () = quit.cancelled() => break,
                        () = desired_state::wait_for_pause_state(&self.member.replication, false) => {}
                    }
                }

                // Accept clients again, even if the operator cancelled the drain before the last client had
                // disconnected.
                if self.member.broker.sockets.is_draining() {
                    self.member.broker.drainer.resume_serving();
                    self.leaving.send_replace(false);
                }

                let registered = tokio::select! {
                    biased;
                    () = desired_state::wait_for_pause_state(&self.member.replication, true) => continue,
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
                tracing::info!(%incarnation, "serving term started");

                let end = self.run_term(owner, listeners, &mut unopened, &quit, &stop).await;
                self.member.quota.revoke();
                self.member.is_serving.store(false, Ordering::SeqCst);

                if let (LeaseEnd::Expired, Some(why)) = (&end, self.member.listen_error.lock().clone()) {
                    if unopened >= LISTEN_ATTEMPTS_MAX {
                        return Err(ServeError::Listen(why));
                    }
                    continue;
                }

                if Mutant::NeverRegistersAgain.is_on() {
                    break;
                }

                match end {
                    LeaseEnd::Stopped if quit.is_cancelled() => break,
                    LeaseEnd::Stopped => {
                        tracing::info!(%incarnation, "serving term ended; clients were asked to connect to another node")
                    }
                    LeaseEnd::Expired => tracing::warn!(%incarnation, "lease expired; all clients were disconnected"),
                    LeaseEnd::CannotWrite => {
                        tracing::warn!(%incarnation, "lease given up because the node cannot write, all clients were disconnected");
                        // Retire the incarnation, so that the other nodes need not wait for the lease to expire.
                        self.retire(owner, RETIRE_TIMEOUT).await;
                    }
                    LeaseEnd::Retired => {
                        tracing::warn!(%incarnation, "incarnation retired by the cluster; all clients were disconnected")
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
        if result.is_ok() && !stop.is_cancelled() && !served && desired_state::has_departed(&self.member.replication) {
            return Err(ServeError::Rejected(RejoinRejection::Departed));
        }

        if result.is_ok() && !stop.is_cancelled() {
            // Keep the replicas running until they have moved to other nodes.
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = desired_state::wait_until_departed(&self.member.replication) => tracing::info!("this node has left the cluster"),
                // The log entry that removes this node may never reach it, so also ask the other members.
                () = self.wait_for_departure_confirmation() => {
                    tracing::info!("the other members confirmed that this node has left the cluster");
                    if !served {
                        return Err(ServeError::Rejected(RejoinRejection::Departed));
                    }
                }
            }
        }

        result
    }

    async fn wait_for_departure_confirmation(&self) {
        loop {
            tokio::time::sleep(DEPARTURE_CHECK_INTERVAL).await;
            if self.others.current_rejection().await == Some(RejoinRejection::Departed) {
                return;
            }
        }
    }

    /// Registers the next incarnation, retrying until it succeeds. Returns `None` if the node is stopping or leaving.
    async fn register(&self, stop: &CancellationToken) -> Result<Option<Incarnation>, ServeError> {
        let node = self.member.replication.groups().me();
        let mut after = self.member.replication.groups().cluster().replica().read().state.last_incarnation(node);
        let warnings = LogThrottle::default();
        loop {
            let change = self.registration(node, after);
            let outcome = tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(None),
                outcome = self.member.replication.cluster().propose_change(&change, REGISTER_TIMEOUT) => outcome,
            };

            match outcome {
                Ok(ClusterOutcome::Registered { incarnation }) => return Ok(Some(incarnation)),
                Ok(ClusterOutcome::Refused(ClusterRefusal::UnknownMember { .. })) => {
                    return Err(ServeError::Rejected(RejoinRejection::Departed));
                }
                Ok(ClusterOutcome::Refused(ClusterRefusal::Leaving { .. })) => return Ok(None),
                // An earlier registration may have been applied although its response was lost. The incarnation that it
                // created serves no clients, so register the next one after it.
                Ok(ClusterOutcome::Refused(ClusterRefusal::NotTheLast { last })) => {
                    after = last;
                    continue;
                }
                Ok(ClusterOutcome::Refused(ClusterRefusal::StillAlive { incarnation })) => {
                    tracing::info!(%incarnation, "another process may be serving as this node; waiting for its lease to expire");
                    tokio::select! {
                        biased;
                        () = stop.cancelled() => return Ok(None),
                        introduced = self.others.wait_until_accepted() => introduced.map_err(ServeError::Rejected)?,
                    }

                    let retired =
                        desired_state::wait_until_retired(&self.member.replication, Owner { node, incarnation });
                    let _ = tokio::time::timeout(PREDECESSOR_RETIRE_TIMEOUT, retired).await;
                }
                Ok(ClusterOutcome::Refused(reason)) => {
                    tracing::info!(%reason, "registration rejected by the cluster; retrying");
                }
                Ok(other) => tracing::debug!(?other, "unexpected response to a registration; retrying"),
                Err(error) if warnings.is_due(boot_time()) => {
                    let reason = self.member.replication.groups().missing_quorum().unwrap_or_else(|| error.to_string());
                    tracing::warn!(%reason, "cannot get a lease, so this node serves no clients; retrying");
                }
                Err(error) => tracing::debug!(%error, "registration not committed yet"),
            }

            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(None),
                () = tokio::time::sleep(REGISTER_RETRY_DELAY) => {}
            }
        }
    }

    fn registration(&self, node: NodeId, after: Incarnation) -> ClusterChange {
        let directory = self.member.config.directory;
        let addresses = self.member.config.addresses.clone();
        let process = self.member.config.process;
        let registration = Registration { node, directory, addresses, after, process };
        ClusterChange::Liveness(Box::new(LivenessChange::Register(registration)))
    }

    /// `stop` is cancelled when the process must exit, and `quit` also when the node leaves the cluster.
    async fn run_term(
        &self,
        owner: Owner,
        listeners: &mut dyn Listeners,
        unopened: &mut u32,
        quit: &CancellationToken,
        stop: &CancellationToken,
    ) -> LeaseEnd {
        self.member.replication.inbox_routes().start_serving(owner.incarnation);
        self.member.gate.begin(owner.incarnation);
        self.member.replication.presence().start_serving(owner);
        self.member.replication.retained().start_serving(owner);
        self.member.replication.inboxes().start_serving(owner);

        let (held, mut first) = watch::channel(false);
        let end_lease = CancellationToken::new();
        let renewal = LeaseRenewal {
            groups: self.member.replication.groups(),
            leases: &self.member.leases,
            gate: &self.member.gate,
            quota: &*self.member.quota,
            owner,
            configured_terms: self.member.config.lease,
            process: self.member.config.process,
        };

        let lease = async {
            tokio::select! {
                biased;
                end = renew_lease(&renewal, &held, &end_lease) => end,
                end = pause::run(self.member, owner, stop) => {
                    metrics::counter!(LEASES_LOST).increment(1);
                    end
                }
            }
        };
        tokio::pin!(lease);

        let ready = async {
            let _ = first.wait_for(|held| *held).await;
            self.others.wait_for_routes(owner.incarnation).await;
            self.member.events.wait_until_started().await;
            crate::events::feed_reader::wait_for_replicas(&self.member.replication).await;

            if let Some(caught_up) = self.member.replication.inbox_routes().pending() {
                let _ = tokio::time::timeout(INBOX_ROUTES_TIMEOUT, caught_up).await;
            }
        };

        let end = tokio::select! {
            biased;
            end = &mut lease => Some(end),
            () = quit.cancelled() => Some(LeaseEnd::Stopped),
            () = ready => None,
        };
        if let Some(end) = end {
            self.end_term(owner).await;
            return end;
        }

        self.member.will_senders.start(owner);
        let opened = listeners.open().await;
        *unopened = if opened.is_ok() { 0 } else { *unopened + 1 };
        *self.member.listen_error.lock() = opened.clone().err();

        if let Err(error) = opened {
            tracing::error!(%error, "failed to open the mqtt listeners; retrying in a new serving term");
            self.end_term(owner).await;
            tokio::time::sleep(LISTEN_RETRY_DELAY).await;
            return LeaseEnd::Expired;
        }

        self.member.is_serving.store(true, Ordering::SeqCst);
        tracing::info!("ready: serving clients");

        let reconciling = reconcile::run(
            Arc::clone(&self.member.replication),
            Arc::clone(&self.member.broker),
            owner,
            Duration::from_millis(self.member.gate.terms().lease_ms()),
            Arc::clone(&self.member.feed_health),
        );

        // The lease is renewed during a drain too, because the remaining clients are still served.
        let (end, drain) = tokio::select! {
            biased;
            end = &mut lease => (end, None),
            drain = self.serve_and_move_clients(owner, listeners, quit, stop) => (LeaseEnd::Stopped, Some(drain)),
            () = reconciling => (LeaseEnd::Expired, None),
        };

        self.member.is_serving.store(false, Ordering::SeqCst);
        if let Some(drain) = drain {
            let mut finishing = std::pin::pin!(self.finish_drain(owner, drain));
            tokio::select! {
                biased;
                () = &mut finishing => {}
                _ = &mut lease => finishing.await,
            }
        } else {
            self.record_lost_lease(&end, stop);

            // Close the sockets first, so that the clients reconnect: nothing can be written to them anyway.
            self.member.broker.drainer.close_all(DisconnectReason::NodeLost);
            listeners.close().await;
            if !self.member.broker.drainer.wait_all_closed(CLOSE_TIMEOUT).await {
                tracing::warn!("some sockets are still closing");
            }
        }

        self.end_term(owner).await;
        end
    }

    fn record_lost_lease(&self, end: &LeaseEnd, stop: &CancellationToken) {
        let cause = match end {
            LeaseEnd::Expired => "it could not renew it in time",
            LeaseEnd::Retired => "the cluster had received no heartbeat from it in time",
            LeaseEnd::CannotWrite => "it cannot write to its disk",
            LeaseEnd::Stopped => return,
        };

        // The last node of a full stop has no quorum. That matters only if it still has clients.
        let clients = self.member.clients_under_lease();
        if clients > 0 || !stop.is_cancelled() {
            let began = pause::began(self.member);
            self.member.leases.incidents().record_lost_lease(&self.member.name(), clients, cause, began);
        }
    }

    /// Serves until a planned stop, then moves the clients to other nodes and returns the drain to finish.
    async fn serve_and_move_clients(
        &self,
        owner: Owner,
        listeners: &mut dyn Listeners,
        quit: &CancellationToken,
        stop: &CancellationToken,
    ) -> Drain<'a> {
        loop {
            self.serve_until_drained(owner.incarnation, listeners, quit).await;
            self.leaving.send_replace(true);
            self.member.is_serving.store(false, Ordering::SeqCst);

            if stop.is_cancelled() {
                self.member.replication.fleets().record_stopping();
            }

            let mut drain = self.begin_drain(listeners).await;
            let is_undone = tokio::select! {
                biased;
                () = drain.move_clients(|| self.pacing_limit(stop)) => false,
                () = self.wait_for_undo(quit) => true,
            };

            // If the listeners fail to open, the next term retries and reports the error.
            if !is_undone || listeners.open().await.is_err() {
                return drain;
            }

            drain.cancel().await;
            self.leaving.send_replace(false);
            self.member.is_serving.store(true, Ordering::SeqCst);
            tracing::info!("the drain was undone; the remaining clients stay connected");
        }
    }

    /// Returns when a drain must begin. The listeners are closed during each pause, so that load balancers and new
    /// clients choose another node.
    async fn serve_until_drained(
        &self,
        incarnation: Incarnation,
        listeners: &mut dyn Listeners,
        quit: &CancellationToken,
    ) {
        let gate = &self.member.gate;
        loop {
            let drained = desired_state::wait_for_pause_state(&self.member.replication, true);
            tokio::select! {
                biased;
                () = gate.until_paused(incarnation) => {}
                _ = quit.run_until_cancelled(drained) => return,
            }

            self.member.is_serving.store(false, Ordering::SeqCst);
            listeners.close().await;

            // If the listeners fail to open, the next term retries and reports the error.
            if !gate.until_resumed(incarnation).await || listeners.open().await.is_err() {
                gate.end(incarnation);
                return std::future::pending().await;
            }
            self.member.is_serving.store(true, Ordering::SeqCst);
        }
    }

    async fn end_term(&self, owner: Owner) {
        self.member.gate.end(owner.incarnation);
        self.member.will_senders.abort();
        self.member.replication.inbox_routes().stop_serving();
        self.member.replication.retained().stop_serving().await;
        self.member.replication.inboxes().stop_serving().await;
        self.member.replication.presence().stop_serving().await;
    }

    async fn begin_drain(&self, listeners: &mut dyn Listeners) -> Drain<'a> {
        let replication = &self.member.replication;
        let reason = match desired_state::is_leaving(replication) {
            true => CloseReason::Moved,
            false if PauseReason::current(replication) == Some(PauseReason::Drained) => CloseReason::Drained,
            false => CloseReason::Shutdown,
        };

        listeners.close().await;
        let groups = replication.groups();
        self.member.broker.drainer.begin(reason, server_reference(groups, &serving_peers(groups)))
    }

    /// Returns the time over which a drain may still spread its disconnects.
    fn pacing_limit(&self, stop: &CancellationToken) -> Duration {
        let config = &self.member.config;
        let limit = if stop.is_cancelled() { config.stop_pacing_max } else { config.drain_pacing_max };
        if serving_peers(self.member.replication.groups()).is_empty() { limit.min(LAST_NODE_PACING_MAX) } else { limit }
    }

    /// Waits until the operator has undone the drain. Never returns for a node that is stopping or leaving.
    async fn wait_for_undo(&self, quit: &CancellationToken) {
        desired_state::wait_for_pause_state(&self.member.replication, false).await;
        if quit.is_cancelled() {
            std::future::pending::<()>().await;
        }
    }

    /// Completes a planned stop: closes the remaining connections, releases their claims, and retires the incarnation
    /// in the log.
    async fn finish_drain(&self, owner: Owner, drain: Drain<'_>) {
        let report = drain.finish(self.member.config.drain_budget).await;
        if report.still_open > 0 || !report.all_released {
            tracing::warn!(
                ?report,
                "the drain did not finish in time; retiring the incarnation ends the remaining claims"
            );
        }

        self.member.will_senders.finish().await;

        // Wait until the queued inbox operations are committed. Once the incarnation is retired, the inbox groups would
        // reject the clients' last acknowledgements.
        let replication = &self.member.replication;
        let retained = tokio::time::timeout(INBOX_FLUSH_TIMEOUT, replication.retained().flush(None));
        let (is_idle, retained) = tokio::join!(replication.inboxes().wait_until_idle(INBOX_FLUSH_TIMEOUT), retained);
        if retained.is_err() {
            tracing::warn!("a partition did not respond in time; unacknowledged messages may not be retained");
        }

        if !is_idle {
            tracing::warn!("an inbox group did not respond in time; its clients may receive duplicate messages");
        }

        self.member.gate.end(owner.incarnation);
        self.member.replication.inbox_routes().stop_serving();
        self.member.quota.revoke();
        self.retire(owner, REGISTER_TIMEOUT).await;
    }

    /// Retires the incarnation in the cluster group's log. The caller must first have closed the lease gate, which
    /// stops all writes to clients.
    async fn retire(&self, owner: Owner, timeout: Duration) {
        let change = ClusterChange::Retire { node: owner.node, up_to: owner.incarnation };
        if let Err(error) = self.member.replication.cluster().propose_change(&change, timeout).await {
            tracing::warn!(%error, "failed to retire the incarnation; it ends when its lease expires");
        }
    }
}
