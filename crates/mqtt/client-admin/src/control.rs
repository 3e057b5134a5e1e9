//! Operator actions on one client, on whichever node has its session. The session is searched for in the client's inbox
//! group and on all nodes. The session with the highest epoch is the current one, and any others are stale.

use crate::nodes::ClientAdmin;
use async_trait::async_trait;
use rollcall_broker::{PeerCallResult, PeerReply, PeerRequest, SessionChangeResult};
use rollcall_contracts::{
    ClientControl, ControlError, LoginSelector, OfflineSessionPage, PersistentSession, RefreshProgress, SessionCursor,
    SessionPage, SubscriptionState,
};
use rollcall_inbox::SessionView;
use rollcall_types::{ClientId, Epoch, NodeId, Subscription};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Time to wait for a kicked client to go offline, in addition to one lease. A dead node is fenced by then.
const KICK_TIMEOUT_MARGIN: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Maximum number of attempts to change a session whose inbox group has not yet learned of the disconnect.
const CHANGE_ATTEMPTS: usize = 3;

/// A client's current session and its location.
struct CurrentSession {
    location: Location,
    /// The epoch of the session's last connection.
    epoch: Epoch,
    subscriptions: Vec<Subscription>,
}

enum Location {
    Node(Option<NodeId>),
    /// The session exists only in its inbox, not on any node.
    Inbox(Box<SessionView>),
}

/// The error for an unavailable service when nothing was changed.
const UNAVAILABLE: ControlError = ControlError::Unavailable { may_have_happened: false };

impl ClientAdmin {
    async fn find_session(&self, client_id: &ClientId) -> Result<CurrentSession, ControlError> {
        let last = self.store.status(client_id.clone()).await?.epoch;
        let Some(last) = last else {
            // After a restore from a backup, a client may have an inbox but no recorded claim, because the inbox may be
            // slightly newer.
            return self
                .inboxes
                .find_session(client_id)
                .await?
                .map(CurrentSession::from)
                .ok_or(ControlError::NoSession);
        };

        let (in_inbox, mut silent) = match self.inboxes.find_session(client_id).await {
            Ok(Some(away)) if away.epoch >= last && away.expires_in_ms.is_some() => return Ok(away.into()),
            Ok(session) => (session, false),
            Err(_) => (None, true),
        };

        let request = PeerRequest::GetSession { client_id: client_id.as_str().to_owned() };
        let local = self.request_one(None, &request).await;
        let is_current = matches!(local, Some(PeerReply::Session { epoch, .. }) if epoch >= last);
        let remote = if is_current { Vec::new() } else { self.request_peers(&request).await };
        let mut found: Option<CurrentSession> = None;
        for (node, reply) in
            [(None, local)].into_iter().chain(remote.into_iter().map(|(node, reply)| (Some(node), reply)))
        {
            match reply {
                Some(PeerReply::Session { epoch, subscriptions }) => {
                    if found.as_ref().is_none_or(|found| found.epoch < epoch) {
                        found = Some(CurrentSession { location: Location::Node(node), epoch, subscriptions });
                    }
                }
                Some(PeerReply::None) => {}
                _ => silent = true,
            }
        }

        let later = in_inbox.filter(|session| found.as_ref().is_none_or(|found| found.epoch < session.epoch));
        match later.map(CurrentSession::from).or(found) {
            // A node or group that did not respond may have a newer session.
            Some(found) if found.epoch >= last || !silent => Ok(found),
            None if !silent => Err(ControlError::NoSession),
            _ => Err(UNAVAILABLE),
        }
    }

    async fn request_change(&self, node: Option<NodeId>, request: &PeerRequest) -> Result<bool, ControlError> {
        match self.request_one(node, request).await {
            Some(PeerReply::ChangeResult(done)) => done.into(),
            // The node may have applied the change before it failed.
            _ => Err(ControlError::Unavailable { may_have_happened: true }),
        }
    }

    /// Waits until the client is reported offline or holds a newer claim. By then its node has closed the connection or
    /// lost its lease.
    async fn wait_until_disconnected(&self, client_id: &ClientId, kicked: Option<Epoch>) -> Result<(), ControlError> {
        let gone = async {
            loop {
                match self.store.status(client_id.clone()).await {
                    Ok(status) if !status.online || status.epoch > kicked => return,
                    _ => tokio::time::sleep(RETRY_DELAY).await,
                }
            }
        };

        let within = Duration::from_millis(self.lease.lease_ms()) + KICK_TIMEOUT_MARGIN;
        let in_part = ControlError::Unavailable { may_have_happened: true };
        tokio::time::timeout(within, gone).await.map_err(|_| in_part)
    }

    async fn end_sessions(&self, client_id: &ClientId, up_to: Epoch) -> Result<bool, ControlError> {
        let deleted = self.inboxes.delete_session(client_id, up_to).await?;
        if deleted == Some(up_to) {
            return Ok(true);
        }

        let request = PeerRequest::EndSession { client_id: client_id.as_str().to_owned(), up_to };
        let mut ended = self.request_change(None, &request).await? || deleted.is_some();
        let mut silent = false;
        for (_, reply) in self.request_peers(&request).await {
            match reply {
                Some(PeerReply::ChangeResult(SessionChangeResult::Applied { changed })) => ended |= changed,
                _ => silent = true,
            }
        }

        if silent { Err(ControlError::Unavailable { may_have_happened: true }) } else { Ok(ended) }
    }
}

#[async_trait]
impl ClientControl for ClientAdmin {
    async fn kick(&self, client_id: &ClientId, and_session: bool) -> Result<(), ControlError> {
        // Read the epoch first, so that a client that reconnects after the kick is not affected.
        let status = self.store.status(client_id.clone()).await?;
        let last = status.epoch;
        let in_inbox = if and_session { self.inboxes.find_session(client_id).await? } else { None };

        // A kick that is retried after a leader change finds the claim already ended by its first attempt.
        let mut ended = self.store.kick(client_id.clone()).await? || status.online;
        if ended {
            self.wait_until_disconnected(client_id, last).await?;
        }

        if and_session && let Some(up_to) = last.max(in_inbox.map(|session| session.epoch)) {
            ended |= self.end_sessions(client_id, up_to).await?;
        }

        if and_session && let Some(last) = last {
            // Free the client id for other users, even if the session was lost with its node.
            let in_part = |_| ControlError::Unavailable { may_have_happened: true };
            ended |= self.store.record_session_expiry(client_id, last, 0).map_err(in_part)?.await.map_err(in_part)?;
        }

        if ended { Ok(()) } else { Err(ControlError::NotConnected) }
    }

    async fn check_device_keys(&self, client_ids: Vec<ClientId>) -> Vec<ClientId> {
        let mut unchecked: BTreeSet<ClientId> = client_ids.iter().cloned().collect();

        for (_, reply) in self.request_all(&PeerRequest::CheckDeviceKeys(client_ids)).await {
            let Some(PeerReply::CheckedClients(checked)) = reply else { continue };
            for client_id in &checked {
                unchecked.remove(client_id);
            }
        }

        unchecked.into_iter().collect()
    }

    async fn keys_in_use(&self, client_ids: Vec<ClientId>) -> Vec<(ClientId, usize)> {
        let mut found = Vec::new();
        for (_, reply) in self.request_all(&PeerRequest::ListKeysInUse(client_ids)).await {
            if let Some(PeerReply::KeysInUse(of_node)) = reply {
                found.extend(of_node);
            }
        }

        found
    }

    async fn subscriptions_of(&self, client_id: &ClientId) -> Result<Vec<Subscription>, ControlError> {
        Ok(self.find_session(client_id).await?.subscriptions)
    }

    async fn subscription_states(&self, client_id: &ClientId) -> Result<Vec<SubscriptionState>, ControlError> {
        let session = self.find_session(client_id).await?;
        let mut reasons = match &session.location {
            _ if session.subscriptions.is_empty() => BTreeMap::new(),
            Location::Inbox(view) => self.local.offline_suspensions(view).await?,
            Location::Node(node) => {
                match self.local.call(*node, &PeerRequest::ListSuspensions(client_id.clone())).await {
                    PeerCallResult::Replied(PeerReply::Suspensions(reasons)) => reasons,
                    _ => return Err(UNAVAILABLE),
                }
            }
        };

        let state =
            |one: Subscription| SubscriptionState { suspension: reasons.remove(&one.filter), subscription: one };
        Ok(session.subscriptions.into_iter().map(state).collect())
    }

    async fn subscribe_client(
        self: Arc<Self>,
        client_id: &ClientId,
        subscription: Subscription,
    ) -> Result<bool, ControlError> {
        for _ in 0..CHANGE_ATTEMPTS {
            let CurrentSession { location, epoch, .. } = self.find_session(client_id).await?;
            match location {
                Location::Inbox(session) => match self.subscriber.subscribe_offline(&session, &subscription).await? {
                    Some(is_new) => return Ok(is_new),
                    None => tokio::time::sleep(RETRY_DELAY).await,
                },
                Location::Node(node) => {
                    let request =
                        PeerRequest::Subscribe { client_id: client_id.as_str().to_owned(), epoch, subscription };
                    return self.request_change(node, &request).await;
                }
            }
        }

        Err(UNAVAILABLE)
    }

    async fn unsubscribe_client(&self, client_id: &ClientId, filter: &str) -> Result<(), ControlError> {
        for _ in 0..CHANGE_ATTEMPTS {
            let found = self.find_session(client_id).await?;
            let changed = match found.location {
                Location::Inbox(_) if found.subscriptions.iter().all(|one| one.filter != filter) => {
                    Err(ControlError::NotSubscribed)
                }
                Location::Inbox(_) => self.inboxes.revoke_subscription(client_id, found.epoch, filter).await,
                Location::Node(node) => {
                    let client_id = client_id.as_str().to_owned();
                    let filter = filter.to_owned();
                    self.request_change(node, &PeerRequest::Unsubscribe { client_id, epoch: found.epoch, filter }).await
                }
            };

            if changed? {
                return Ok(());
            }

            tokio::time::sleep(RETRY_DELAY).await;
        }

        Err(UNAVAILABLE)
    }

    async fn persistent_session(&self, client_id: &ClientId) -> Result<PersistentSession, ControlError> {
        self.inboxes.describe_session(client_id).await
    }

    async fn persistent_sessions(&self, after: Option<ClientId>, limit: usize) -> Result<SessionPage, ControlError> {
        self.inboxes.list_sessions(after, limit).await
    }

    async fn offline_sessions(&self, from: SessionCursor) -> Result<OfflineSessionPage, ControlError> {
        self.read_offline_page(from).await
    }

    async fn remove_offline_session(&self, client_id: &ClientId, epoch: Epoch) -> Result<bool, ControlError> {
        self.remove_if_offline(client_id, epoch).await
    }

    async fn start_refresh(&self, id: u64, selector: LoginSelector) -> Option<RefreshProgress> {
        self.local.refreshes.start(id, selector).await
    }

    async fn refresh_progress(&self, id: u64) -> Option<RefreshProgress> {
        self.local.refreshes.progress(id).await
    }
}

impl From<SessionView> for CurrentSession {
    fn from(session: SessionView) -> Self {
        CurrentSession {
            epoch: session.epoch,
            subscriptions: session.subscriptions.iter().map(Subscription::from).collect(),
            location: Location::Inbox(Box::new(session)),
        }
    }
}
