//! Lets a client's previous connection finish before a new claim revokes it: its waiting messages are routed, and a
//! DISCONNECT that its node has read is committed, which discards the will (MQTT-3.14.4-3).
//!
//! The *owner* is the node that holds the current claim. If that is another node, the partition *defers* the new claim:
//! it does not apply the claim, and returns the owner. The new node asks the owner to finish, and claims again.

use crate::{
    connection::{Connection, registry::Registry},
    delivery::{LocalDelivery, publisher_queues::PublisherQueues},
    diagnostics::closed_connections::ClosedConnections,
    order_timeouts::OrderWait,
    peers::{
        PeerClient,
        wire::{PeerReply, PeerRequest},
    },
    resources::Resources,
};
use futures_util::future::OptionFuture;
use parking_lot::Mutex;
use rollcall_contracts::{ClaimError, ClaimGranted, LeaseGate, PresenceStore};
use rollcall_presence::{ClaimDetails, ReplacedClaim};
use rollcall_session::CloseReason;
use rollcall_types::{ClientId, DisconnectReason, Epoch, Owner};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// How long an owner that does not respond delays a CONNECT. An owner that is only busy must respond in time, or it
/// drops the packets that it has read.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// After an owner has failed to respond, claims do not wait for it for this long, nor while it stays unreachable.
const EXEMPTION_PERIOD: Duration = Duration::from_secs(1);
/// How long the owner waits for routing before it replies that it needs more time.
const ROUTING_TIMEOUT: Duration = Duration::from_millis(100);
/// After this long, waiting packets are overdue: those that cannot be processed at once are discarded.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an owner may keep asking for more time. It outlasts a release that was sent to a failed leader.
const DEFERRAL_MAX: Duration = Duration::from_secs(3);
const RETRY_DELAY_MIN: Duration = Duration::from_millis(2);
const RETRY_DELAY_MAX: Duration = Duration::from_millis(200);

/// Runs both sides of a deferred takeover.
pub(crate) struct TakeoverCoordinator {
    store: Arc<dyn PresenceStore>,
    lease: Arc<dyn LeaseGate>,
    registry: Arc<Registry>,
    closed: Arc<ClosedConnections>,
    unrouted: Arc<PublisherQueues>,
    peers: PeerClient,
    /// The owners that failed to respond, and when the exemption of each ends.
    unresponsive: Mutex<BTreeMap<Owner, Instant>>,
    /// The connections within [`Self::while_releasing`], at most one per thread.
    releasing: Mutex<Vec<Arc<Connection>>>,
}

impl TakeoverCoordinator {
    pub(crate) fn new(resources: &Resources, delivery: &LocalDelivery) -> Arc<Self> {
        Arc::new(TakeoverCoordinator {
            store: resources.store.clone(),
            lease: resources.lease.clone(),
            registry: resources.registry.clone(),
            closed: resources.closed_connections.clone(),
            unrouted: delivery.unrouted.clone(),
            peers: resources.peer_client.clone(),
            unresponsive: Mutex::default(),
            releasing: Mutex::default(),
        })
    }

    /// Claims the client id. Never returns [`ClaimError::Deferred`].
    ///
    /// While the partition defers the claim, this asks the owner of the current claim to finish its packets, and
    /// retries. Once the owner is done, does not respond or has used up its time, it sends a claim that cannot be
    /// deferred.
    pub(super) async fn claim(
        &self,
        client_id: &ClientId,
        build_claim: &impl Fn() -> ClaimDetails,
    ) -> Result<ClaimGranted, ClaimError> {
        let first_attempt = build_claim();
        self.wait_for_local_connection(&first_attempt).await;

        let mut result = self.store.claim_or_defer(first_attempt, self.exempt_owners()).await;
        let deferred_at = Instant::now();
        let mut are_packets_overdue = false;
        while let Err(ClaimError::Deferred(current_claim)) = result {
            let waited = deferred_at.elapsed();
            let must_wait = match current_claim {
                // The owner is known, so ask whether it needs more time. A leader election may have used up all of
                // `DEFERRAL_MAX`. Even then the owner gets one request that declares its packets overdue, so that it
                // processes those that it can.
                Some(claim) if waited < DEFERRAL_MAX || !are_packets_overdue => {
                    are_packets_overdue = waited >= BACKLOG_TIMEOUT;
                    Box::pin(self.owner_needs_time(client_id, claim, are_packets_overdue)).await
                }

                // The partition has not named the owner. Retry while there is time.
                _ if waited < DEFERRAL_MAX => true,
                _ => {
                    OrderWait::Takeover.record_timeout();
                    false
                }
            };

            if !must_wait {
                return self.store.claim(build_claim()).await;
            }

            sleep(waited.clamp(RETRY_DELAY_MIN, RETRY_DELAY_MAX)).await;
            result = self.store.claim_or_defer(build_claim(), self.exempt_owners()).await;
        }

        result
    }

    /// Keeps a connection visible to a local CONNECT between its removal from the registry and its release.
    pub(super) fn while_releasing<T>(&self, connection: &Arc<Connection>, release: impl FnOnce() -> T) -> T {
        self.releasing.lock().push(connection.clone());
        let released = release();
        self.releasing.lock().retain(|other| !Arc::ptr_eq(other, connection));
        released
    }

    /// Lets the client's previous connection on this node finish its packets, for at most [`DEFERRAL_MAX`].
    ///
    /// One node's releases and claims are applied in order, so the previous release only has to be queued. The previous
    /// messages must be routed, because an inbox rejects them after the will.
    async fn wait_for_local_connection(&self, claim: &ClaimDetails) {
        let Some(previous) = self.find_local_connection(&claim.client_id) else {
            // The connection is gone, but some of its messages may still wait to be routed.
            if let Some(routing) = self.unrouted.pending(Some(&claim.client_id))
                && Box::pin(timeout(DEFERRAL_MAX, routing)).await.is_err()
            {
                OrderWait::Takeover.record_timeout();
            }
            return;
        };

        // The partition will reject the claim of another user, so the connection must not be disturbed.
        if claim.bind_account && previous.account.username != claim.username {
            return;
        }

        // `check_socket` asks the connection to confirm that it has read its socket. A cancelled CONNECT may have left
        // an old confirmation behind. This call consumes it, so that the wait below gets a new one.
        previous.waiting.check_socket();

        let finish_packets = async {
            // Let the packets be processed normally first. After the timeout, wait again with the packets overdue.
            if timeout(BACKLOG_TIMEOUT, self.wait_for_packets(&previous, false)).await.is_err() {
                self.wait_for_packets(&previous, true).await;
            }
            OptionFuture::from(self.unrouted.pending(Some(&claim.client_id))).await;
        };
        if Box::pin(timeout(DEFERRAL_MAX, finish_packets)).await.is_err() {
            OrderWait::Takeover.record_timeout();
        }
    }

    /// Returns the client's registered connection, or else the one that is being released right now.
    fn find_local_connection(&self, client_id: &ClientId) -> Option<Arc<Connection>> {
        if let Some(registered) = self.registry.connection_of(client_id) {
            return Some(registered);
        }

        self.releasing.lock().iter().find(|connection| connection.client_id == *client_id).cloned()
    }

    /// Returns the owners for which a claim must not be deferred, because they recently failed to respond. This spares
    /// the clients of a failed node the request and the second commit.
    fn exempt_owners(&self) -> Vec<Owner> {
        let Some(links) = self.peers.links.as_deref() else { return Vec::new() };

        let mut unresponsive = self.unresponsive.lock();
        unresponsive.retain(|owner, exempt_until| {
            let now = Instant::now();

            // A failed node counts as live until its lease expires. Its exemption is renewed until then.
            if *exempt_until <= now && !links.is_reachable(owner.node) && links.live_peers().contains(&owner.node) {
                *exempt_until = now + EXEMPTION_PERIOD;
            }
            *exempt_until > now
        });

        unresponsive.keys().copied().collect()
    }

    /// Asks the owner of `claim` to prepare for the takeover. Returns true if it is not ready yet. An owner that does
    /// not respond is not waited for, and becomes exempt.
    async fn owner_needs_time(&self, client_id: &ClientId, claim: ReplacedClaim, discard_backlog: bool) -> bool {
        let node = claim.owner.node;
        if self.peers.links.as_deref().is_some_and(|links| links.is_reachable(node)) {
            let request = PeerRequest::PrepareTakeover { client_id: client_id.clone(), claim, discard_backlog };
            match self.peers.request_one(node, &request, REQUEST_TIMEOUT).await {
                Some(PeerReply::Flushed) => return false,
                Some(PeerReply::Unavailable) => return true,
                Some(_) => {}
                None => OrderWait::Takeover.record_timeout(),
            }
        }

        self.unresponsive.lock().insert(claim.owner, Instant::now() + EXEMPTION_PERIOD);
        false
    }

    /// Handles [`PeerRequest::PrepareTakeover`]. A client that has no overdue packets stays connected, because the new
    /// CONNECT may still fail.
    pub(crate) async fn prepare(&self, client_id: &ClientId, claim: ReplacedClaim, discard_backlog: bool) -> PeerReply {
        // The claim belongs to another incarnation of this node, so there is nothing to finish.
        if self.lease.current() != Some(claim.owner.incarnation) {
            return PeerReply::None;
        }

        let connection = self.registry.connection_of(client_id).filter(|current| current.epoch == claim.epoch);
        let flush = async {
            if let Some(connection) = &connection {
                self.wait_for_packets(connection, discard_backlog).await;
            }

            // The release must be committed before the new claim, or the takeover would publish a discarded will.
            if self.is_disconnecting(client_id, claim.epoch, connection.as_deref()) {
                return PeerReply::Unavailable;
            }

            OptionFuture::from(self.unrouted.pending(Some(client_id))).await;
            PeerReply::Flushed
        };

        // `Unavailable` asks the new node for more time.
        timeout(ROUTING_TIMEOUT, flush).await.unwrap_or(PeerReply::Unavailable)
    }

    /// Returns true if the claim of `epoch` is about to be released. `connection` held it when the request arrived.
    fn is_disconnecting(&self, client_id: &ClientId, epoch: Epoch, connection: Option<&Connection>) -> bool {
        if let Some(connection) = connection
            && self.registry.connection_of(client_id).is_some_and(|current| current.epoch == epoch)
        {
            return connection.waiting.has_disconnect();
        }

        self.may_be_releasing(client_id)
    }

    /// Returns true if a claim that has no registered connection may be in the middle of its release. The alternative
    /// is that the claim belongs to a CONNECT in progress. But if the last connection ended with a DISCONNECT, the
    /// CONNECT in progress may be a later one that is queued behind the release.
    fn may_be_releasing(&self, client_id: &ClientId) -> bool {
        let (_, is_connecting) = self.registry.slot_status(client_id);
        let last_end = self.closed.find(client_id).into_iter().next().and_then(|record| record.end);
        let ended_with_disconnect = last_end.is_some_and(|end| end.reason == DisconnectReason::Normal.name());

        !is_connecting || ended_with_disconnect
    }

    /// Waits until the connection has processed all packets that have reached its socket. The caller sets the timeout.
    async fn wait_for_packets(&self, connection: &Arc<Connection>, is_overdue: bool) {
        let since = Instant::now();
        while self.expedite_packets(connection, is_overdue) {
            sleep(since.elapsed().clamp(RETRY_DELAY_MIN, RETRY_DELAY_MAX)).await;
        }
    }

    /// Wakes the connection, so that it processes its waiting packets. Returns true if it may still have some.
    fn expedite_packets(&self, connection: &Arc<Connection>, is_overdue: bool) -> bool {
        let is_done = connection.waiting.check_socket() && connection.waiting.is_empty();

        // A packet may wait behind earlier messages whose recipients are being looked up, so cancel those lookups.
        // Later messages get a new token and wait as usual, because the new CONNECT may still fail.
        if let Some(lookup_token) = connection.lookup_waits.lock().take() {
            lookup_token.cancel();
        }

        if is_done {
            return false;
        }

        // `set_overdue` returns true only once, so only one task is spawned.
        if is_overdue && !connection.waiting.is_empty() && connection.waiting.set_overdue() {
            // Close the connection after a grace period. The period is short if a DISCONNECT waits, because its release
            // must be committed before the new claim. Otherwise the new claim normally closes the connection first. The
            // timer is still needed in case the new CONNECT fails, because the client may now miss a SUBACK.
            let grace_period = if connection.waiting.has_disconnect() { RETRY_DELAY_MAX } else { DEFERRAL_MAX };
            let connection = connection.clone();
            self.unrouted.tasks.spawn(async move {
                sleep(grace_period).await;
                connection.request_close(CloseReason::Takeover);
            });
        }

        connection.signals.wake();
        true
    }
}
