//! Guards that release a connection's claim exactly once, even if the task that holds the claim is cancelled.

use crate::{
    connect::Connector, connection::Connection, metrics::Metrics, order_timeouts::OrderWait,
    wills::reconnect::PreviousWills,
};
use futures_util::future::{BoxFuture, select};
use rollcall_contracts::{
    ClaimError, ConnectionEnd, ConnectionRecord, PresenceStore, RecordFuture, mutants::Mutant, wall_clock,
};
use rollcall_session::ConnectRequest;
use rollcall_types::{ClientId, DisconnectReason, Epoch};
use std::{fmt, sync::Arc, time::Duration};
use tokio::{
    runtime::Handle,
    time::{sleep, timeout},
};

/// How long the end of a connection waits for its messages to be routed. It is shorter than the grace period of
/// the reconciliation.
const ROUTING_TIMEOUT: Duration = Duration::from_millis(2_500);
/// How long those messages delay a DISCONNECT or keep a session attached to its inbox, unless they wait for a commit.
const DETACH_DELAY_MAX: Duration = Duration::from_millis(250);

/// Returns the reason with which to release the claim if this CONNECT is rejected. `Normal` discards the will, which
/// must not be published for a rejected CONNECT (MQTT-3.1.2-8).
///
/// Returns `None` if there is no will to discard. A delayed will is also kept if the session resumes, because the claim
/// has cancelled the previous connection's delayed will and this one replaces it.
pub(super) fn will_discarding_reason(request: &ConnectRequest) -> Option<DisconnectReason> {
    let will = request.will.as_ref()?;
    let replaces_delayed_will = will.delay_s > 0 && !request.clean_start;

    if replaces_delayed_will { None } else { Some(DisconnectReason::Normal) }
}

/// A granted claim that no connection holds yet. Dropping it releases the claim.
pub(crate) struct UnattachedClaim<'a> {
    store: &'a dyn PresenceStore,
    client_id: ClientId,
    epoch: Epoch,
    is_attached: bool,
    drop_reason: Option<DisconnectReason>,
}

/// Owns a connection's claim. Dropping it without an explicit release counts as a lost connection.
pub struct HeldClaim {
    connector: Arc<Connector>,
    connection: Arc<Connection>,
    session_present: bool,
    released: bool,
    /// The release reason on drop until the CONNECT is accepted, so that a rejected CONNECT publishes no will.
    drop_reason: Option<DisconnectReason>,
    late_wills: Option<Arc<PreviousWills>>,
    own_will: Option<OwnWill>,
}

/// What the node remembers of a connection's will, which the partition stores.
pub(super) struct OwnWill {
    retained_topic: Option<Box<str>>,
}

impl OwnWill {
    pub(super) fn of(request: &ConnectRequest) -> Option<Self> {
        let message = &request.will.as_ref()?.message;
        Some(OwnWill { retained_topic: message.retain.then(|| message.topic.as_str().into()) })
    }
}

impl Connector {
    /// Cleans up after the socket has closed or the client has sent DISCONNECT. Unregisters the connection unless a
    /// newer one replaced it, ends or stores the session, and then releases the claim unless it has already ended.
    fn finish_connection(&self, connection: &Arc<Connection>, reason: DisconnectReason) -> Option<RecordFuture> {
        connection.signals.mark_closed();
        if let Some(calls) = connection.calls.get() {
            calls.close(connection);
        }
        cancel_lookup_waits(connection);
        self.expiries.untrack(connection);
        self.access.logins.keep_offline(connection);
        self.registry.unregister(connection);

        let end = Some(ConnectionEnd { at_ms: wall_clock().unix_ms(), reason: reason.name().to_owned() });
        self.closed.record(&connection.client_id, ConnectionRecord { end, ..connection.describe() });

        let delete_inbox = false;
        let pending_detach = self.sessions.detach_from_inbox(&connection.session, delete_inbox);
        self.sessions.detach_connection(connection);

        self.update_online_gauge();
        Metrics::record_disconnect(reason);
        tracing::debug!(client_id = %connection.client_id, epoch = %connection.epoch, ?reason, "connection ended");

        if !connection.needs_release() {
            return None;
        }

        if let Some(expiry_s) = connection.session.changed_expiry_s() {
            // Record the session expiry before releasing the claim, so that the release uses the right value. If this
            // write fails, the client id only stays reserved longer than necessary.
            let _ = self.store.record_session_expiry(&connection.client_id, connection.epoch, expiry_s);
        }

        let pending_release = self.release_after_messages(connection, reason);
        let Some(pending_detach) = pending_detach else { return Some(pending_release) };

        // Wait until the inbox is detached, so that a client that sees the socket close and reconnects is not sent
        // messages that it already acknowledged.
        Some(Box::pin(async move {
            pending_detach.await;
            pending_release.await
        }))
    }

    /// Releases the claim so that the will follows the messages that still wait to be routed.
    fn release_after_messages(&self, connection: &Arc<Connection>, reason: DisconnectReason) -> RecordFuture {
        let client_id = connection.client_id.clone();
        let epoch = connection.epoch;
        let Some(routing) = self.unrouted.pending(Some(&client_id)) else {
            return self.store.release(client_id, epoch, reason);
        };

        // Waiting needs a runtime, but a claim can be dropped after its runtime has shut down.
        if Mutant::ReleaseBeforeRouting.is_on() || Handle::try_current().is_err() {
            return self.store.release(client_id, epoch, reason);
        }

        if !reason.triggers_will() {
            // The client has discarded its will. If the release waited, a quick reconnect would count as a takeover and
            // publish that will. So release at once, and delay only the socket's close.
            let pending_release = self.store.release(client_id, epoch, reason);
            return Box::pin(async move {
                if timeout(ROUTING_TIMEOUT, routing).await.is_err() {
                    OrderWait::MessagesBeforeClose.record_timeout();
                }
                pending_release.await
            });
        }

        // The release publishes the will. It runs in a task, because the caller may drop the returned future.
        let store = self.store.clone();
        let task = self.unrouted.tasks.spawn(async move {
            if timeout(ROUTING_TIMEOUT, routing).await.is_err() {
                OrderWait::MessagesBeforeClose.record_timeout();
            }
            store.release(client_id, epoch, reason).await
        });
        Box::pin(async move { task.await.unwrap_or(Err(ClaimError::Unavailable)) })
    }

    pub(super) fn update_online_gauge(&self) {
        #[allow(clippy::cast_precision_loss)] // far below 2^52
        self.metrics.sessions_online.set(self.registry.online_count() as f64);
    }
}

/// Makes the connection's waiting messages go to every node that may have a subscriber, without a lookup.
fn cancel_lookup_waits(connection: &Connection) {
    if let Some(waits) = connection.lookup_waits.lock().as_ref()
        && !Mutant::ReleaseBeforeRouting.is_on()
    {
        waits.cancel();
    }
}

impl<'a> UnattachedClaim<'a> {
    pub(crate) fn new(
        store: &'a dyn PresenceStore,
        client_id: ClientId,
        epoch: Epoch,
        drop_reason: Option<DisconnectReason>,
    ) -> Self {
        UnattachedClaim { store, client_id, epoch, is_attached: false, drop_reason }
    }

    /// Keeps this guard from releasing the claim on drop, because a connection now holds the claim.
    pub(crate) fn mark_attached(mut self) {
        self.is_attached = true;
    }
}

impl Drop for UnattachedClaim<'_> {
    fn drop(&mut self) {
        if !self.is_attached {
            let reason = self.drop_reason.unwrap_or(DisconnectReason::ConnectionLost);
            drop(self.store.release(self.client_id.clone(), self.epoch, reason));
        }
    }
}

impl HeldClaim {
    pub(crate) fn new(connector: Arc<Connector>, connection: Arc<Connection>, session_present: bool) -> Self {
        HeldClaim {
            connector,
            connection,
            session_present,
            released: false,
            drop_reason: None,
            late_wills: None,
            own_will: None,
        }
    }

    pub(super) fn with_drop_reason(mut self, reason: Option<DisconnectReason>) -> Self {
        self.drop_reason = reason;
        self
    }

    pub(super) fn with_wills(mut self, own: Option<OwnWill>, late: Option<Arc<PreviousWills>>) -> Self {
        self.own_will = own;
        self.late_wills = late;
        self
    }

    #[must_use]
    pub fn has_will(&self) -> bool {
        self.own_will.is_some()
    }

    /// Waits until the retained messages that the will is to replace are committed. At QoS 0, no outcome covers them.
    pub async fn flush_will_topic(&self) {
        if let Some(OwnWill { retained_topic: Some(topic) }) = &self.own_will {
            self.connector.wills.retained.flush(Some(topic)).await;
        }
    }

    /// Returns a future if the will of a previous connection may not be published yet. The caller must await it
    /// before it publishes a message on this topic, and must close the connection if the result is false.
    #[must_use]
    pub fn will_wait(&self, topic: &str) -> Option<BoxFuture<'static, bool>> {
        self.connector.wills.wait_before_publish(self.late_wills.as_ref()?, topic)
    }

    #[must_use]
    pub fn connection(&self) -> &Arc<Connection> {
        &self.connection
    }

    /// Returns the Session Present flag for the CONNACK.
    #[must_use]
    pub fn session_present(&self) -> bool {
        self.session_present
    }

    /// Records that the client's DISCONNECT was read but waits behind other packets. A takeover then waits for it.
    pub fn record_waiting_disconnect(&self) {
        self.connection.waiting.set_disconnect();
    }

    /// Routes the messages that wait for lookups or commits. Call it before the release: a persistent session's QoS 2
    /// message needs the inbox to record its packet identifier, and after a DISCONNECT the next connection follows at once.
    pub async fn route_waiting_messages(&self, reason: DisconnectReason) {
        let connection = &self.connection;
        let is_disconnect = reason.is_client_initiated() && !Mutant::ReleaseBeforeRouting.is_on();
        if is_disconnect {
            self.record_waiting_disconnect();
        }

        let routing = self.connector.unrouted.pending(Some(&connection.client_id));
        let Some(routing) = routing else { return };

        // Only a DISCONNECT or a session with an inbox needs the wait.
        if !is_disconnect && !connection.session.has_inbox() {
            return;
        }

        cancel_lookup_waits(connection);
        let give_up = async {
            sleep(DETACH_DELAY_MAX).await;

            // If the connection is closing while retained messages wait for their commit, keep waiting for them. Stop
            // when a takeover requests the close, because the release must precede the new claim.
            if connection.closing_with_commits.get().is_some() {
                connection.close_requested().await;
            }
        };
        select(Box::pin(timeout(ROUTING_TIMEOUT, routing)), Box::pin(give_up)).await;
    }

    /// Releases the claim. The caller must close the socket first, unless the client has sent DISCONNECT.
    pub fn release(self, reason: DisconnectReason) {
        drop(self.release_inner(reason));
    }

    /// Releases the claim after the client's DISCONNECT, while the socket is still open but no longer used. The future
    /// resolves when the release is committed; `None` means that no release is needed. If the socket is closed after
    /// that, the client's next CONNECT on any node finds the disconnect recorded, so its will stays discarded
    /// (MQTT-3.14.4-3).
    #[must_use = "close the socket only after this future resolves"]
    pub fn release_before_close(self, reason: DisconnectReason) -> Option<RecordFuture> {
        self.release_inner(reason)
    }

    fn release_inner(mut self, reason: DisconnectReason) -> Option<RecordFuture> {
        self.released = true;
        let finish = || self.connector.finish_connection(&self.connection, reason);
        let pending_release = self.connector.coordinator.while_releasing(&self.connection, finish);
        self.connector.registry.activity.record_close(&self.connection, reason);
        pending_release
    }
}

impl Drop for HeldClaim {
    fn drop(&mut self) {
        if !self.released {
            let reason = self.drop_reason.unwrap_or(DisconnectReason::ConnectionLost);
            drop(self.connector.finish_connection(&self.connection, reason));
        }
        self.connection.waiting.clear();
    }
}

impl fmt::Debug for HeldClaim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HeldClaim").field("connection", &self.connection).finish_non_exhaustive()
    }
}
