//! The external services that a broker is constructed from.

use crate::{
    connection::registry::{EndedClaimLookup, Registry},
    locations::cache::LocationCache,
    overload::MemoryProbe,
};
use rollcall_contracts::{
    Admission, ClaimEndListener, ClaimEndReason, DeviceIdentities, EnhancedAuthenticator, InboxLog, LeaseGate,
    OwnerLinks, PeerPublisher, PresenceStore, RetainedStore, RouteAnnouncer, ScaleOut, SessionLinks,
};
use rollcall_quota::FileBudget;
use rollcall_resources::ResourceCatalog;
use rollcall_session::CloseReason;
use rollcall_types::{ClientId, Epoch};
use std::sync::Arc;

/// The required services of a broker.
pub struct Dependencies {
    /// Records claims and releases, and serves status queries.
    pub store: Arc<dyn PresenceStore>,
    /// Reports whether this node may serve clients.
    pub lease: Arc<dyn LeaseGate>,
    /// Checks credentials, permissions and quota.
    pub admission: Arc<dyn Admission>,
    /// Forwards messages to other nodes.
    pub peers: Arc<dyn PeerPublisher>,
    /// The connection registry, which must be empty.
    pub connections: Connections,
}

/// The optional services of a broker. A real node provides all of them.
#[derive(Default)]
pub struct Extensions {
    /// Announces subscriptions to the other nodes.
    pub routes: Option<Arc<dyn RouteAnnouncer>>,
    /// Stores persistent sessions. Without it, every session ends with its connection.
    pub inboxes: Option<Arc<dyn InboxLog>>,
    pub retained: Option<Arc<dyn RetainedStore>>,
    /// Sends requests to connections on other nodes.
    pub owners: Option<Arc<dyn OwnerLinks>>,
    /// Sends session requests to the brokers of other nodes.
    pub session_links: Option<Arc<dyn SessionLinks>>,
    /// The supported MQTT 5 enhanced authentication methods.
    pub authenticators: Vec<Arc<dyn EnhancedAuthenticator>>,
    /// Provides the compiled resources, such as enhancement rules.
    pub resources: Arc<ResourceCatalog>,
    pub identities: Option<Arc<dyn DeviceIdentities>>,
    /// The open files that the broker shares with the HTTP gateway.
    pub files: Arc<FileBudget>,
    pub memory: Option<Arc<dyn MemoryProbe>>,
    /// Whether filtered feeds and pattern routes are active.
    pub scale_out: Arc<ScaleOut>,
}

/// A shared handle to the node's connection registry and location cache. It is created before the broker, because the
/// presence store also needs it to report ended claims.
#[derive(Clone)]
pub struct Connections(pub(crate) Arc<Registry>, pub(crate) Arc<LocationCache>);

impl Default for Connections {
    fn default() -> Self {
        Connections(Arc::new(Registry::new()), Arc::default())
    }
}

impl ClaimEndListener for Connections {
    fn claim_ended(&self, client_id: &ClientId, epoch: Epoch, kind: ClaimEndReason) {
        self.1.invalidate(client_id);
        let EndedClaimLookup::Found(connection) = self.0.record_claim_end(client_id, epoch) else { return };
        connection.mark_claim_ended();
        connection.request_close(match kind {
            ClaimEndReason::Kicked if connection.epoch == epoch => CloseReason::Kick,
            // A connection with an earlier epoch was taken over by the claim that just ended.
            ClaimEndReason::Takeover | ClaimEndReason::Kicked => CloseReason::Takeover,
            ClaimEndReason::NodeLost => CloseReason::NodeLost,
        });
    }
}
