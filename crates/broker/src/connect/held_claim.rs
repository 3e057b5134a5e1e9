//! A claim held by a connection. Whatever happens to the task that holds it, the claim is given back exactly once.

use crate::{connect::Connector, connection::Connection, metrics::Metrics};
use rollcall_contracts::{PresenceStore, Recorded};
use rollcall_types::{ClientId, DisconnectReason, Epoch};
use std::{fmt, sync::Arc};

/// A claim that no connection holds yet: whoever gives up on it releases it.
pub(crate) struct FreshClaim<'a> {
    store: &'a dyn PresenceStore,
    client_id: ClientId,
    epoch: Epoch,
    entered: bool,
}

/// The one owner of a connection's claim. Dropping it without a word counts as a lost connection.
pub struct HeldClaim {
    connector: Arc<Connector>,
    connection: Arc<Connection>,
    session_present: bool,
    released: bool,
}

impl Connector {
    /// The end of a connection whose socket is closed, or whose client has left: its slot, unless a later connection has
    /// it; its session, which ends or is kept; then the release, unless the claim is known to be over.
    fn ended(&self, connection: &Arc<Connection>, reason: DisconnectReason) -> Option<Recorded> {
        connection.standing_order.close();
        self.expiries.forget(connection);
        self.registry.leave(connection);
        let detached = self.sessions.leave_inbox(&connection.session, false);
        self.sessions.leave_session(connection);
        self.count_sessions();
        Metrics::disconnected(reason);
        tracing::debug!(client_id = %connection.client_id, epoch = %connection.epoch, ?reason, "connection ended");
        if !connection.owes_release() {
            return None;
        }
        if let Some(expiry_s) = connection.session.expiry_unlike_claimed() {
            // Before the release, so that what follows from the end is right. One that is not recorded guards the client
            // id a while longer than it has to.
            let _ = self.store.record_session_expiry(&connection.client_id, connection.epoch, expiry_s);
        }
        let released = self.store.release(connection.client_id.clone(), connection.epoch, reason);
        let Some(detached) = detached else { return Some(released) };
        // So that a client which has seen the close gets nothing again that it had acknowledged.
        Some(Box::pin(async move {
            detached.await;
            released.await
        }))
    }

    pub(super) fn count_sessions(&self) {
        #[allow(clippy::cast_precision_loss)] // far below 2^52
        self.metrics.sessions_online.set(self.registry.online() as f64);
    }
}

impl<'a> FreshClaim<'a> {
    pub(crate) fn new(store: &'a dyn PresenceStore, client_id: ClientId, epoch: Epoch) -> Self {
        FreshClaim { store, client_id, epoch, entered: false }
    }

    /// A connection holds it from now on.
    pub(crate) fn entered(mut self) {
        self.entered = true;
    }
}

impl Drop for FreshClaim<'_> {
    fn drop(&mut self) {
        if !self.entered {
            drop(self.store.release(self.client_id.clone(), self.epoch, DisconnectReason::ConnectionLost));
        }
    }
}

impl HeldClaim {
    pub(crate) fn new(connector: Arc<Connector>, connection: Arc<Connection>, session_present: bool) -> Self {
        HeldClaim { connector, connection, session_present, released: false }
    }

    /// The connection behind it.
    #[must_use]
    pub fn connection(&self) -> &Arc<Connection> {
        &self.connection
    }

    /// A session of the client was there and goes on (Session Present).
    #[must_use]
    pub fn session_present(&self) -> bool {
        self.session_present
    }

    /// The end. The socket must be closed before: close, then release; never the reverse, unless the client has left.
    pub fn release(self, reason: DisconnectReason) {
        drop(self.end(reason));
    }

    /// The end of a connection whose client has said DISCONNECT: nothing passes over its socket any more, but it is still
    /// open. The answer comes once the release is committed; `None` when none is owed. A client that sees the close after
    /// that finds its end on record wherever it connects next, so that its will stays discarded (MQTT-3.14.4-3).
    #[must_use = "the socket is to be closed after the answer"]
    pub fn release_before_close(self, reason: DisconnectReason) -> Option<Recorded> {
        self.end(reason)
    }

    fn end(mut self, reason: DisconnectReason) -> Option<Recorded> {
        self.released = true;
        self.connector.ended(&self.connection, reason)
    }
}

impl Drop for HeldClaim {
    fn drop(&mut self) {
        if !self.released {
            drop(self.connector.ended(&self.connection, DisconnectReason::ConnectionLost));
        }
    }
}

impl fmt::Debug for HeldClaim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HeldClaim").field("connection", &self.connection).finish_non_exhaustive()
    }
}
