//! Reads and changes one client's session on this node, and explains why subscriptions are suspended.

use crate::{
    client_session::SessionIdentity,
    connection::Connection,
    diagnostics::denials::Requester,
    local_admin::LocalAdmin,
    peers::wire::{PeerReply, SessionChangeResult},
};
use rollcall_contracts::ControlError;
use rollcall_inbox::{Operation, Outcome, SessionView};
use rollcall_session::{CloseReason, ReasonCode, SubscribeResult};
use rollcall_types::{ClientId, Epoch, Subscription};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Timeout for a subscription change. It includes announcing a new subscription to all nodes.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(6);
/// The error for an unavailable service when nothing was changed.
const UNAVAILABLE: ControlError = ControlError::Unavailable { may_have_happened: false };

/// The reason for each suspended filter.
type Reasons = BTreeMap<String, String>;

impl LocalAdmin {
    /// Returns the epoch and subscriptions of the client's local session.
    pub(super) fn describe_local_session(&self, client_id: &ClientId) -> PeerReply {
        match self.registry.session(client_id) {
            Some(session) => {
                PeerReply::Session { epoch: session.epoch(), subscriptions: self.subscriptions.export(&session) }
            }
            None => PeerReply::None,
        }
    }

    fn connection_with_epoch(&self, client_id: &ClientId, epoch: Epoch) -> Result<Arc<Connection>, ControlError> {
        let connection = self.registry.connection_of(client_id).filter(|connection| connection.epoch == epoch);
        connection.filter(|connection| connection.may_send()).ok_or(ControlError::NotConnected)
    }

    /// Adds a subscription for the local connection with this epoch. Returns true if the subscription is new.
    pub(super) async fn subscribe_locally(
        &self,
        client_id: &ClientId,
        epoch: Epoch,
        wanted: Subscription,
    ) -> Result<bool, ControlError> {
        let connection = self.connection_with_epoch(client_id, epoch)?;
        if !self.subscriber.charge_subscribe() {
            return Err(ControlError::LimitReached);
        }

        match self.server_subscriber.subscribe(&connection, vec![wanted]).await.first() {
            Some(SubscribeResult::Granted { is_new, .. }) => Ok(*is_new),
            Some(SubscribeResult::Refused(ReasonCode::NotAuthorized)) => Err(ControlError::NotAuthorized),
            Some(SubscribeResult::Refused(ReasonCode::QuotaExceeded)) => Err(ControlError::LimitReached),
            _ => Err(UNAVAILABLE),
        }
    }

    /// Removes a subscription from the local session with this epoch. Fails if the subscription does not exist.
    pub(super) async fn unsubscribe_locally(
        &self,
        client_id: &ClientId,
        epoch: Epoch,
        filter: &str,
    ) -> Result<bool, ControlError> {
        let session = self.registry.session(client_id);
        let session = session.filter(|session| session.epoch() == epoch).ok_or(ControlError::NoSession)?;

        // Without a connection, the session is about to end or to be detached from its inbox.
        let connection = self.connection_with_epoch(client_id, epoch).map_err(|_| UNAVAILABLE)?;
        let removed = self.sessions.unsubscribe(&connection, filter, &[]);
        self.limits.update_subscription_gauge();

        if removed && let Some(link) = &session.inbox {
            // Propose an empty operation and wait for it. Its success shows that the preceding unsubscribe is
            // committed.
            let behind =
                tokio::time::timeout(CHANGE_TIMEOUT, link.propose(Operation::Unsubscribe(link.attachment, Vec::new())));
            if !matches!(behind.await, Ok(Ok(Outcome::Done))) {
                return Err(ControlError::Unavailable { may_have_happened: true });
            }
        }

        if removed { Ok(true) } else { Err(ControlError::NotSubscribed) }
    }

    /// Ends the local session and closes its connection if its epoch is at most `up_to`. Returns true if there was such
    /// a session.
    pub(super) fn end_local_session(&self, client_id: &ClientId, up_to: Epoch) -> bool {
        let session = self.registry.session(client_id);
        let Some(session) = session.filter(|session| session.epoch() <= up_to) else { return false };

        // The claim has already ended in the log, but the feed may not have delivered that yet.
        let connection = self.registry.connection_of(client_id).filter(|connection| connection.epoch <= up_to);
        if let Some(connection) = connection {
            connection.request_close(CloseReason::Kick);
        }

        self.sessions.end(&session);
        true
    }

    /// Explains the suspensions of a session that exists only in its inbox.
    pub async fn offline_suspensions(&self, view: &SessionView) -> Result<Reasons, ControlError> {
        let filters = self.inboxes.suspended_filters(&view.client_id).await?;
        let subscriptions: Vec<_> = view.subscriptions.iter().map(Subscription::from).collect();
        let suspended = subscriptions.iter().filter(|one| filters.contains(&one.filter));
        Ok(self.explain(&view.client_id, SessionIdentity::from_bytes(&view.username, &view.identity), suspended))
    }

    pub(super) fn local_suspensions(&self, client_id: &ClientId) -> Reasons {
        let Some(session) = self.registry.session(client_id) else {
            // The client has just disconnected.
            return Reasons::new();
        };
        let states = self.subscriptions.states(&session);
        let suspended = states.iter().filter(|(_, is_suspended)| *is_suspended).map(|(one, _)| one);
        self.explain(client_id, session.identity(), suspended)
    }

    fn explain<'a>(
        &self,
        client_id: &ClientId,
        identity: Option<SessionIdentity>,
        suspended: impl Iterator<Item = &'a Subscription>,
    ) -> Reasons {
        let requester = identity.as_ref().map(|identity| Requester {
            admission: &*self.admission,
            account: &identity.account,
            client_id: client_id.as_str(),
            source: identity.source,
            migrated_to: self.registry.connection_of(client_id).and_then(|connection| connection.migrated_to()),
        });

        let reason =
            |one| requester.as_ref().map_or_else(|| "not authorized".to_owned(), |who| who.subscribe_denied(one).why);
        suspended.map(|one| (one.filter.clone(), reason(one))).collect()
    }
}

impl From<Result<bool, ControlError>> for SessionChangeResult {
    fn from(result: Result<bool, ControlError>) -> Self {
        match result {
            Ok(changed) => SessionChangeResult::Applied { changed },
            Err(ControlError::NotConnected) => SessionChangeResult::NotConnected,
            Err(ControlError::NoSession) => SessionChangeResult::NoSession,
            Err(ControlError::NotSubscribed) => SessionChangeResult::NotSubscribed,
            Err(ControlError::NotAuthorized) => SessionChangeResult::NotAuthorized,
            Err(ControlError::LimitReached) => SessionChangeResult::LimitReached,
            Err(ControlError::LookupFailed(_)) => SessionChangeResult::Unavailable { may_have_happened: false },
            Err(ControlError::Unavailable { may_have_happened }) => {
                SessionChangeResult::Unavailable { may_have_happened }
            }
        }
    }
}

impl From<SessionChangeResult> for Result<bool, ControlError> {
    fn from(done: SessionChangeResult) -> Self {
        match done {
            SessionChangeResult::Applied { changed } => Ok(changed),
            SessionChangeResult::NotConnected => Err(ControlError::NotConnected),
            SessionChangeResult::NoSession => Err(ControlError::NoSession),
            SessionChangeResult::NotSubscribed => Err(ControlError::NotSubscribed),
            SessionChangeResult::NotAuthorized => Err(ControlError::NotAuthorized),
            SessionChangeResult::LimitReached => Err(ControlError::LimitReached),
            SessionChangeResult::Unavailable { may_have_happened } => {
                Err(ControlError::Unavailable { may_have_happened })
            }
        }
    }
}
