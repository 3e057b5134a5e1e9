//! Moves an in-memory session to the node that its client connects to. This is the new node's side; `serve.rs` is the
//! old node's.
//!
//! A message goes to the nodes that are known to subscribe to it. A session that is subscribed on two nodes therefore
//! misses nothing, once the other nodes know of both. After the claim is granted:
//!
//! 1. The new node asks the others which of them has the session (`locate.rs`). The old node closes the connection, if
//!    it is still open, and returns the subscriptions. The session keeps queueing messages there.
//! 2. The new node creates a session with the same subscriptions and announces them. From then on, the messages that
//!    other nodes accept are collected here too. The wait for an unresponsive node is short: it is dead or cannot reach
//!    this node.
//! 3. All nodes wait until the old node has received the messages that they queued for it. Every message from before
//!    step 2 is then in the old session, and a publish is acknowledged only after all its target nodes have received
//!    it. Each node reads client events at its own pace, so the old node also catches up with the new node's feed
//!    positions.
//! 4. The old node sends the session's contents, and the new node appends the messages that it collected. The old node
//!    does this only while it holds its lease, because step 3 does not wait for a fenced node.
//! 5. The new node confirms the handover. Only then does the old node delete the session.
//!
//! A QoS 1 message that reached both nodes between steps 2 and 4 is delivered twice. A QoS 2 message is deduplicated by
//! its id.
//!
//! Every step can be retried. If a node does not respond or a step times out, the CONNECT is refused and the client
//! retries. The session stays on the old node and now belongs to the failed claim, so the retry finds it
//! (`sessions/claim_updates.rs`). The session is lost only if the old node is fenced.
//!
//! The steps run in their own task, which holds the client's connect lock. A CONNECT that is cancelled midway therefore
//! leaves the session intact on the new node, without a connection.

use crate::{
    client_session::{ClientSession, Served, moving::Copied},
    connection::registry::ConnectLock,
    handover::{
        Handover, Here,
        locate::{Found, Sought, search},
    },
    metrics::DropReason,
    peers::{
        ANSWER_WITHIN, Answer, ask,
        wire::{Reply, Request},
    },
    sessions::{SessionRequest, Sessions, store::SessionsUnavailable},
};
use futures_util::future::join_all;
use rollcall_contracts::{ClaimGranted, EVENTS_ROOT, SessionLinks};
use rollcall_routing::split_shared;
use rollcall_session::ConnectRefusal;
use rollcall_types::{BootTime, Epoch, FeedPosition, NodeId, PartitionId};
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// Timeout for all steps of a handover together.
const SESSION_HANDOVER: Duration = Duration::from_millis(6000);
/// Maximum number of requests to the old node for the session's contents.
const COPIES_ASKED: usize = 3;
/// Timeout for announcing the session's subscriptions to the other nodes.
const KNOWN_WITHIN: Duration = Duration::from_millis(2500);
/// Timeout for one node to flush its queued messages to the session's node.
const FLUSH_WITHIN: Duration = Duration::from_millis(1000);
/// Maximum number of flush requests to an unresponsive node.
const FLUSHES_ASKED: u32 = 3;
/// How long a CONNECT waits for the old node to delete the session. Retries continue in the background.
const CONFIRMED_WITHIN: Duration = Duration::from_millis(250);
/// Maximum number of confirmations sent to the old node. If none arrives, that node keeps an unused copy of the session
/// until it expires.
const CONFIRMED_TIMES: usize = 60;
const CONFIRM_PAUSE: Duration = Duration::from_millis(1000);

/// A session that collects messages during a handover. Dropping the guard ends the session unless the handover
/// completed.
struct Collecting {
    sessions: Arc<Sessions>,
    session: Arc<ClientSession>,
    complete: bool,
}

impl Handover {
    /// Finds the session of a client whose previous claim was not served on this node, and moves it here if another
    /// node has it. Returns the connect lock together with the session.
    pub(super) async fn fetch_session(
        self: &Arc<Self>,
        session_request: &SessionRequest,
        here: Here,
        (last, partition): (Epoch, PartitionId),
        granted: &ClaimGranted,
        turn: ConnectLock,
    ) -> Result<(ConnectLock, Option<Arc<ClientSession>>), ConnectRefusal> {
        let sought = Sought {
            client_id: session_request.client_id.clone(),
            username: session_request.username.clone(),
            is_kept: session_request.terms.session_expiry_s > 0,
            last,
            partition,
            to: granted.epoch,
        };
        let this = self.clone();
        let arriving = self.claims.arriving(&sought.client_id, granted.epoch);
        let steps = self.session_tasks.spawn(async move {
            let brought = timeout(SESSION_HANDOVER, this.find_or_bring(here, &sought)).await;
            if brought.is_err() {
                tracing::debug!(client_id = %sought.client_id, "session handover from another node timed out");
            }
            drop(arriving);
            (turn, brought.unwrap_or(Err(SessionsUnavailable)))
        });
        let (turn, brought) = steps.await.map_err(|_| ConnectRefusal::Unavailable)?;
        let session = brought.map_err(|SessionsUnavailable| ConnectRefusal::SessionsUnavailable)?;
        Ok((turn, session))
    }

    async fn find_or_bring(
        self: &Arc<Self>,
        here: Here,
        sought: &Sought,
    ) -> Result<Option<Arc<ClientSession>>, SessionsUnavailable> {
        let mut own = None;
        if let Some((session, served_under)) = here {
            if !self.claims.knows_claim(sought.partition, &sought.client_id, sought.last).await {
                return Err(SessionsUnavailable);
            }
            own = session.belongs_to(self.wanted(sought.last, sought.to)).then_some((session, served_under));
        }
        let elsewhere = match self.peer_client.links.as_ref() {
            Some(links) => search(&**links, sought).await?.map(|found| (links, found)),
            None => None,
        };
        match (own, elsewhere) {
            (Some((session, served_under)), Some((_, found))) if found.epoch <= served_under => Ok(Some(session)),
            (_, Some((links, found))) => self.bring(links, found, sought).await,
            (own, None) => Ok(own.map(|(session, _)| session)),
        }
    }

    async fn bring(
        self: &Arc<Self>,
        links: &Arc<dyn SessionLinks>,
        found: Found,
        sought: &Sought,
    ) -> Result<Option<Arc<ClientSession>>, SessionsUnavailable> {
        let incarnation = self.lease.serving().ok_or(SessionsUnavailable)?;
        let number = self.registry.next_number();
        let session = Arc::new(ClientSession::new(number, sought.client_id.clone(), sought.username.clone()));
        let mut collecting = Collecting { sessions: self.sessions.clone(), session: session.clone(), complete: false };
        let Found { node, epoch, subscriptions } = found;
        let wants_events = subscriptions.iter().any(|one| is_of_events(&one.filter));
        self.subscriptions.add_moved(&session, subscriptions);
        self.known_elsewhere().await?;
        // Later events are delivered here, so the old node must deliver up to these positions.
        let events = self.event_progress.as_ref().filter(|_| wants_events).map(|progress| progress.begun());
        flush_all(&**links, node).await?;
        let copied = copy(&**links, node, epoch, events.unwrap_or_default(), sought).await?;
        let Some(copied) = copied else { return Ok(None) };
        let served = Served { epoch: sought.to, incarnation };
        let (until, left_out) = session.move_in(copied, served, self.config.queue_limits(), self.lease.now());
        (0..left_out).for_each(|_| self.metrics.dropped(DropReason::QueueFull));
        let is_kept = self.put_away_here(&session, until);
        self.confirm(links.clone(), node, sought).await;
        if !is_kept {
            return Ok(None);
        }
        collecting.complete = true;
        self.limits.count_subscriptions();
        Ok(Some(session))
    }

    /// Stores the session as offline until its connection resumes it, and ends any older local session of the client.
    /// Returns false if the session could not be stored.
    fn put_away_here(&self, session: &Arc<ClientSession>, until: BootTime) -> bool {
        let place = session.place.lock();
        let is_kept = self.sessions.put_away(session, until);
        drop(place);
        if is_kept && let Some(earlier) = self.registry.session(&session.client_id) {
            self.sessions.end_session(&earlier);
        }
        is_kept
    }

    /// Waits until the other nodes know all of this node's subscriptions. A node that does not know them would
    /// acknowledge messages that reach neither the old nor the new session.
    async fn known_elsewhere(&self) -> Result<(), SessionsUnavailable> {
        let Some(known) = self.subscriptions.announce() else { return Ok(()) };
        if matches!(timeout(KNOWN_WITHIN, known).await, Ok(true)) {
            return Ok(());
        }
        tracing::warn!(
            "session handover failed because the new location could not be announced to every node; the session \
         stays on its old node"
        );
        Err(SessionsUnavailable)
    }

    /// Tells the old node to delete the session. Retries in the background if that node is live but does not respond;
    /// the CONNECT waits only briefly.
    pub(super) async fn confirm(&self, links: Arc<dyn SessionLinks>, node: NodeId, sought: &Sought) {
        let request = Request::Confirm { client_id: sought.client_id.as_str().to_owned(), to: sought.to };
        let confirming = self.session_tasks.spawn(async move {
            for _ in 0..CONFIRMED_TIMES {
                let answer = ask(&*links, node, &request, ANSWER_WITHIN).await;
                if !matches!(answer, Answer::Silence) || !links.others().contains(&node) {
                    return;
                }
                sleep(CONFIRM_PAUSE).await;
            }
        });
        let _ = timeout(CONFIRMED_WITHIN, confirming).await;
    }
}

fn is_of_events(filter: &str) -> bool {
    split_shared(filter).map_or(filter, |(_, bare)| bare).starts_with(EVENTS_ROOT)
}

/// Requests a copy of the session's contents from the old node. Returns `None` if that node no longer has the session.
async fn copy(
    links: &dyn SessionLinks,
    node: NodeId,
    epoch: Epoch,
    events: Vec<(PartitionId, FeedPosition)>,
    sought: &Sought,
) -> Result<Option<Copied>, SessionsUnavailable> {
    let request = Request::Copy { client_id: sought.client_id.as_str().to_owned(), epoch, to: sought.to, events };
    for _ in 0..COPIES_ASKED {
        match ask(links, node, &request, ANSWER_WITHIN).await {
            Answer::Said(Reply::Copied(copied)) => return Ok(Some(*copied)),
            Answer::Said(Reply::Unavailable) => return Err(SessionsUnavailable),
            Answer::Said(_) | Answer::Refused => return Ok(None),
            Answer::Silence if !links.others().contains(&node) => return Ok(None),
            Answer::Silence => {}
        }
    }
    Err(SessionsUnavailable)
}

/// Waits until all messages published so far have reached `node`. An unresponsive node may still hold some, so the
/// flush fails unless that node responds or is fenced.
pub(crate) async fn flush_all(links: &dyn SessionLinks, node: NodeId) -> Result<(), SessionsUnavailable> {
    let request = Request::Flush { to: node };
    let flushed = async |other| {
        for _ in 0..FLUSHES_ASKED {
            let answer = ask(links, other, &request, FLUSH_WITHIN).await;
            if !matches!(answer, Answer::Silence) || !links.others().contains(&other) {
                return true;
            }
        }
        false
    };
    let others = links.others().into_iter().filter(|other| *other != node);
    let others = join_all(others.map(flushed));
    let own = timeout(FLUSH_WITHIN.saturating_mul(FLUSHES_ASKED), links.flush(node));
    let (others, own) = futures_util::future::join(others, own).await;
    if own.is_ok() && others.into_iter().all(|flushed| flushed) {
        return Ok(());
    }
    tracing::warn!(
        "session handover failed because not every node confirmed that its messages were flushed; the session was \
     not moved"
    );
    Err(SessionsUnavailable)
}

impl Drop for Collecting {
    fn drop(&mut self) {
        if !self.complete {
            self.sessions.end_session(&self.session);
        }
    }
}
