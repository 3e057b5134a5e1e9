//! Operator actions on one client, available from any node: close its connection, delete its session, and list or
//! change its subscriptions.

use crate::{ClaimError, LoginSelector, RefreshProgress, StatusError};
use async_trait::async_trait;
use rollcall_inbox::PersistentSession;
use rollcall_types::{ClientId, Epoch, InboxGroup, Subscription};
use std::sync::Arc;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SubscriptionState {
    pub subscription: Subscription,
    /// Why the subscription is suspended, or `None` if it is active.
    pub suspension: Option<String>,
}

/// The management API's interface to the broker.
#[async_trait]
pub trait ClientControl: Send + Sync + 'static {
    /// Closes the client's connection on any node. With `and_session`, also deletes its session.
    async fn kick(&self, client_id: &ClientId, and_session: bool) -> Result<(), ControlError>;

    /// Closes the connections that logged in with a key that their device identity no longer has. Returns the clients
    /// that no node could check.
    async fn check_device_keys(&self, client_ids: Vec<ClientId>) -> Vec<ClientId>;

    /// Returns the position of the key with which each connected client has logged in, among those of its identity.
    async fn keys_in_use(&self, client_ids: Vec<ClientId>) -> Vec<(ClientId, usize)>;

    /// Returns the subscriptions of the client's session, whether the client is connected or not.
    async fn subscriptions_of(&self, client_id: &ClientId) -> Result<Vec<Subscription>, ControlError>;

    /// Like [`Self::subscriptions_of`], with the state of each subscription.
    async fn subscription_states(&self, client_id: &ClientId) -> Result<Vec<SubscriptionState>, ControlError>;

    /// Adds a subscription to a session as if its client had sent SUBSCRIBE: the client's permissions and limits
    /// apply, and it receives retained messages. Returns once later messages from any node will reach the client. The
    /// result is true for a new subscription and false if the options of an existing one were replaced.
    async fn subscribe_client(
        self: Arc<Self>,
        client_id: &ClientId,
        wanted: Subscription,
    ) -> Result<bool, ControlError>;

    /// Removes a subscription from the client's session.
    async fn unsubscribe_client(&self, client_id: &ClientId, filter: &str) -> Result<(), ControlError>;

    /// Returns the client's persistent session, whether the client is connected or not.
    async fn persistent_session(&self, client_id: &ClientId) -> Result<PersistentSession, ControlError>;

    /// Returns up to `limit` persistent sessions after this client id. Fails if an inbox group does not respond.
    async fn persistent_sessions(&self, after: Option<ClientId>, limit: usize) -> Result<SessionPage, ControlError>;

    /// Reads one bounded page of an inbox group, and returns its offline sessions.
    async fn offline_sessions(&self, from: SessionCursor) -> Result<OfflineSessionPage, ControlError>;

    /// Removes a session whose last connection had this epoch and has ended. Returns false, and changes nothing, if the
    /// client has connected since or the session is gone. A repeated call completes an interrupted one.
    async fn remove_offline_session(&self, client_id: &ClientId, epoch: Epoch) -> Result<bool, ControlError>;

    /// Starts a refresh of logins on all nodes, under a unique id. Returns `None` if too many are running.
    async fn start_refresh(&self, id: u64, selector: LoginSelector) -> Option<RefreshProgress>;

    /// Returns the progress on all nodes, or `None` if this node does not know the refresh.
    async fn refresh_progress(&self, id: u64) -> Option<RefreshProgress>;
}

/// A page of persistent sessions, ordered by client id.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SessionPage {
    /// The sessions on this page, excluding expired ones.
    pub sessions: Vec<PersistentSession>,
    /// The client id after which the next page starts; `None` on the last page.
    pub next: Option<ClientId>,
}

/// A position in a scan of all persistent sessions, which reads one inbox group after the other.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SessionCursor {
    pub group: InboxGroup,
    pub after: Option<ClientId>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct OfflineSessionPage {
    /// May be empty on any page.
    pub sessions: Vec<OfflineSession>,
    /// `None` on the last page.
    pub next: Option<SessionCursor>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OfflineSession {
    pub client_id: ClientId,
    pub username: Arc<str>,
    /// The epoch of the session's last connection.
    pub epoch: Epoch,
    pub offline_ms: u64,
    pub queued_messages: u32,
    pub queued_bytes: u64,
}

/// Why an operator action on a client failed or was not confirmed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ControlError {
    /// The client is not connected. For an action that also works on an offline session, the client has no session
    /// either. No state was changed.
    #[error("the client is not connected")]
    NotConnected,
    /// The client has no session. No state was changed.
    #[error("the client has no session")]
    NoSession,
    /// The client is not subscribed to this filter. No state was changed.
    #[error("the client is not subscribed to this filter")]
    NotSubscribed,
    /// The user that the client connected as may not subscribe to this filter. No state was changed.
    #[error("the client may not subscribe to this filter")]
    NotAuthorized,
    /// A per-client or instance-wide limit is reached. No state was changed.
    #[error("a subscription limit is reached")]
    LimitReached,
    /// The client's node cannot be determined at the moment. No state was changed; retry.
    #[error("{0}")]
    LookupFailed(#[from] StatusError),
    /// The quorum or the node that holds the session did not respond in time. Retry.
    #[error("the operation was not confirmed in time (may have been applied: {may_have_happened})")]
    Unavailable {
        /// The operation may have been applied, or may still be applied later.
        may_have_happened: bool,
    },
}

impl From<ClaimError> for ControlError {
    fn from(error: ClaimError) -> Self {
        ControlError::Unavailable { may_have_happened: error == ClaimError::Unavailable }
    }
}
