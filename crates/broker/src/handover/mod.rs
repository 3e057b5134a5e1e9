//! Hands over in-memory persistent sessions, which exist only until a cluster has bootstrapped its inbox groups.
//!
//! The CONNECT path uses the methods in this file and `import_session`. `fetch.rs` moves a session to the client's new
//! node, `serve.rs` is the old node's side, and `import.rs` moves a session into its inbox.

pub(crate) mod fetch;
pub(crate) mod import;
pub(crate) mod locate;
pub(crate) mod serve;

use crate::{
    client_session::{ClientSession, moving::Wanted},
    config::BrokerConfig,
    connection::registry::{ConnectLock, Registry},
    delivery::shared::SharedDispatcher,
    inboxes::Inboxes,
    instance_limits::InstanceLimits,
    metrics::Metrics,
    peers::{
        ANSWER_WITHIN, PeerClient, ask,
        wire::{Reply, Request},
    },
    resources::Resources,
    sessions::{SessionRequest, Sessions, claim_updates::ClaimTracker},
    subscriptions::Subscriptions,
};
use futures_util::stream::StreamExt as _;
use rollcall_contracts::{Admission, ClaimGranted, EventProgress, LeaseGate, PresenceStore};
use rollcall_session::ConnectRefusal;
use rollcall_types::{ClientId, Epoch, PartitionId};
use std::{pin::pin, sync::Arc};
use tokio::sync::Notify;
use tokio_util::task::TaskTracker;

/// While this many session tasks are running, no discard requests are sent.
const HANDOVERS_MAX: usize = 4096;

/// A session on this node, with the epoch of its last connection. The client may resume it unless another node has a
/// newer one.
pub(crate) type Here = Option<(Arc<ClientSession>, Epoch)>;

/// The state of a client's session before its new claim.
#[derive(Clone)]
pub(crate) struct Before {
    pub(crate) here: Here,
    /// The epoch of the last recorded claim.
    pub(crate) last: Option<Epoch>,
    /// The partition that stores the client's record.
    pub(crate) partition: PartitionId,
}

/// Moves in-memory sessions between nodes and into inboxes.
pub(crate) struct Handover {
    config: Arc<BrokerConfig>,
    metrics: Arc<Metrics>,
    store: Arc<dyn PresenceStore>,
    lease: Arc<dyn LeaseGate>,
    admission: Arc<dyn Admission>,
    peer_client: PeerClient,
    registry: Arc<Registry>,
    subscriptions: Arc<Subscriptions>,
    session_tasks: TaskTracker,
    inboxes: Arc<Inboxes>,
    limits: Arc<InstanceLimits>,
    shared: Arc<SharedDispatcher>,
    sessions: Arc<Sessions>,
    claims: Arc<ClaimTracker>,
    event_progress: Option<Arc<dyn EventProgress>>,
    /// Signals that a session has moved to another node.
    moved_away: Notify,
}

impl Handover {
    pub(crate) fn new(
        resources: &Resources,
        inboxes: &Arc<Inboxes>,
        limits: &Arc<InstanceLimits>,
        shared: &Arc<SharedDispatcher>,
        sessions: &Arc<Sessions>,
        claims: &Arc<ClaimTracker>,
        event_progress: Option<Arc<dyn EventProgress>>,
    ) -> Arc<Self> {
        Arc::new(Handover {
            config: resources.config.clone(),
            metrics: resources.metrics.clone(),
            store: resources.store.clone(),
            lease: resources.lease.clone(),
            admission: resources.admission.clone(),
            peer_client: resources.peer_client.clone(),
            registry: resources.registry.clone(),
            subscriptions: resources.subscriptions.clone(),
            session_tasks: resources.session_tasks.clone(),
            inboxes: inboxes.clone(),
            limits: limits.clone(),
            shared: shared.clone(),
            sessions: sessions.clone(),
            claims: claims.clone(),
            event_progress,
            moved_away: Notify::default(),
        })
    }

    /// Looks up, before the claim, the session that this CONNECT may resume.
    pub(crate) async fn look_before(&self, session_request: &SessionRequest) -> Result<Before, ConnectRefusal> {
        let here = self.session_here(session_request).await?;
        if session_request.clean_start || (here.is_none() && !self.peer_client.has_others()) {
            return Ok(Before { here, last: None, partition: PartitionId::default() });
        }
        let on_record =
            self.store.status(session_request.client_id.clone()).await.map_err(|_| ConnectRefusal::Unavailable)?;
        let (last, partition) = (on_record.epoch, on_record.partition);
        let is_elsewhere = last > here.as_ref().map(|(_, served_under)| *served_under);
        let is_kept = session_request.terms.session_expiry_s > 0;
        if is_elsewhere
            && is_kept
            && self.inboxes.inbox_log().is_none()
            && self.may_be_out_of_reach(&session_request.client_id).await
        {
            return Err(ConnectRefusal::SessionsUnavailable);
        }
        Ok(Before { here, last, partition })
    }

    /// Returns the local session that a CONNECT may resume. Another user's session is never resumed, and if client ids
    /// are bound to users, the CONNECT is refused so that the session survives. The session of a connected client, on
    /// any node, is protected by its claim.
    async fn session_here(&self, session_request: &SessionRequest) -> Result<Here, ConnectRefusal> {
        let is_bound = self.admission.bind_account();
        if session_request.clean_start && !is_bound {
            return Ok(None);
        }
        let session = match self.sessions.held_or_kept(&session_request.client_id).await {
            Ok(session) => session,
            // A clean start does not need the old session, so an unreadable store does not block it.
            Err(_) if session_request.clean_start => None,
            Err(_) => return Err(ConnectRefusal::SessionsUnavailable),
        };
        let (serving, now) = (self.lease.serving(), self.lease.now());
        let here = session.and_then(|session| session.resumable(serving, now).map(|epoch| (session, epoch)));
        if is_bound && here.as_ref().is_some_and(|(session, _)| session.username != session_request.username) {
            return Err(ConnectRefusal::OtherAccount);
        }
        Ok(here.filter(|(session, _)| !session_request.clean_start && session.username == session_request.username))
    }

    /// Returns the session of the previous claim, and fetches it from another node if necessary. Any other session is
    /// stale.
    pub(crate) async fn session_to_resume(
        self: &Arc<Self>,
        session_request: &SessionRequest,
        Before { here, last, partition }: Before,
        granted: &ClaimGranted,
        turn: ConnectLock,
    ) -> Result<(ConnectLock, Option<Arc<ClientSession>>), ConnectRefusal> {
        let last = last.max(granted.displaced.map(|displaced| displaced.epoch));
        match (here, last) {
            _ if session_request.clean_start => {
                self.discard_elsewhere(&session_request.client_id, granted);
                Ok((turn, None))
            }
            (Some((session, served_under)), last) if last.is_none_or(|last| last <= served_under) => {
                Ok((turn, Some(session)))
            }
            (here, Some(last)) => self.fetch_session(session_request, here, (last, partition), granted, turn).await,
            (_, None) => Ok((turn, None)),
        }
    }

    /// Waits until all of these sessions have ended or moved to another node.
    pub(crate) async fn sessions_over(&self, mut sessions: Vec<Arc<ClientSession>>) {
        loop {
            let mut moved = pin!(self.moved_away.notified());
            // Register before the check, so that a move right after the check is not missed.
            moved.as_mut().enable();
            while sessions.pop_if(|session| session.is_over()).is_some() {}
            if sessions.is_empty() {
                return;
            }
            moved.await;
        }
    }

    /// After a clean start, tells the node of the replaced connection to end its session. An offline session on another
    /// node is not discarded: it is stale and expires by itself.
    pub(crate) fn discard_elsewhere(&self, client_id: &ClientId, granted: &ClaimGranted) {
        let (Some(links), Some(displaced)) = (self.peer_client.links.clone(), granted.displaced) else { return };
        if self.session_tasks.len() >= HANDOVERS_MAX || !links.others().contains(&displaced.owner.node) {
            return;
        }
        let request = Request::Discard { client_id: client_id.as_str().to_owned(), epoch: displaced.epoch };
        self.session_tasks.spawn(async move { ask(&*links, displaced.owner.node, &request, ANSWER_WITHIN).await });
    }

    /// Returns the conditions that a session must meet to be resumed by the claim `to`, whose predecessor was `last`.
    fn wanted(&self, last: Epoch, to: Epoch) -> Wanted {
        Wanted { last, before: to, serving: self.lease.serving() }
    }

    /// Returns true if an unreachable node may have the client's session and no reachable node has it. This is checked
    /// before the claim, which would report the client as online and then as offline again.
    async fn may_be_out_of_reach(&self, client_id: &ClientId) -> bool {
        let Some(links) = self.peer_client.links.as_ref() else { return false };
        if links.others().into_iter().all(|node| links.is_reached(node)) {
            return false;
        }
        let answers = self.peer_client.ask_all(&Request::Held { client_id: client_id.as_str().to_owned() }).await;
        !answers.iter().any(|(_, reply)| matches!(reply, Some(Reply::Held { .. })))
    }

    /// Returns the conditions that match the session that belongs to exactly this epoch.
    fn wanted_under(&self, epoch: Epoch) -> Wanted {
        self.wanted(epoch, Epoch(epoch.0.saturating_add(1)))
    }
}
