//! What a broker is built from.

use crate::{
    connection::registry::{Ended, Registry},
    sessions::store::SessionStore,
};
use rollcall_contracts::{
    Admission, ConnectionEnding, EndingKind, EnhancedAuthenticator, EventProgress, InboxLog, LeaseGate, OwnerLinks,
    PeerPublisher, PresenceStore, RetainedStore, RouteBoard, SessionLinks,
};
use rollcall_session::Order;
use rollcall_types::{ClientId, Epoch};
use std::sync::Arc;

/// What every broker needs.
pub struct Dependencies {
    /// Claims, releases and status.
    pub store: Arc<dyn PresenceStore>,
    /// Whether this node may serve.
    pub lease: Arc<dyn LeaseGate>,
    /// Credentials, permissions and quota.
    pub admission: Arc<dyn Admission>,
    /// Messages to other nodes.
    pub peers: Arc<dyn PeerPublisher>,
    /// Sessions without a connection. Those that it keeps are resumed.
    pub sessions: Arc<dyn SessionStore>,
    /// Empty at first.
    pub connections: Connections,
}

/// What a broker can do without. A node gives it all of them.
#[derive(Default)]
pub struct Extensions {
    /// Announces subscriptions to the other nodes.
    pub routes: Option<Arc<dyn RouteBoard>>,
    /// Keeps persistent sessions.
    pub inboxes: Option<Arc<dyn InboxLog>>,
    /// Keeps retained messages.
    pub retained: Option<Arc<dyn RetainedStore>>,
    /// Reaches the connections of other nodes.
    pub owners: Option<Arc<dyn OwnerLinks>>,
    /// Reaches the sessions of other nodes.
    pub session_links: Option<Arc<dyn SessionLinks>>,
    /// How far client events are delivered here.
    pub event_progress: Option<Arc<dyn EventProgress>>,
    /// The methods of enhanced authentication.
    pub authenticators: Vec<Arc<dyn EnhancedAuthenticator>>,
}

/// The connections of a node. They exist before the broker, because the presence store ends them, too. Clones share them.
#[derive(Clone)]
pub struct Connections(pub(crate) Arc<Registry>);

impl Default for Connections {
    fn default() -> Self {
        Connections(Arc::new(Registry::new()))
    }
}

impl ConnectionEnding for Connections {
    fn claim_ended(&self, client_id: &ClientId, epoch: Epoch, kind: EndingKind) {
        let Ended::Here(connection) = self.0.claim_ended(client_id, epoch) else { return };
        connection.claim_is_over();
        connection.order(match kind {
            EndingKind::Kicked if connection.epoch == epoch => Order::Kick,
            // An earlier one was displaced by that of this epoch.
            EndingKind::Takeover | EndingKind::Kicked => Order::Takeover,
            EndingKind::NodeLost => Order::NodeLost,
        });
    }
}
