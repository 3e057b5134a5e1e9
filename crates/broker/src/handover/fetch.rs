//! A session moves to the node its client connects to. This side brings it; `serve.rs` is the other.
//!
//! A message goes to the nodes that are known to want it, so a session that is subscribed on two nodes misses nothing once
//! the others know of both. The steps, once the claim is granted:
//!
//! 1. The other nodes are asked who has the client's session (`locate.rs`). That node ends the connection, if it is
//!    still there, and returns the subscriptions. The session goes on taking messages there.
//! 2. A session subscribed to the same collects messages here, and the other nodes are notified: from then on what they accept
//!    comes here as well. A node that says nothing is not waited for long: it is dead, or cannot reach this one.
//! 3. Every other publisher's node, and this one, waits until the old node has taken what was queued for it. So what
//!    passed here before step 2 is in the session there, and a publish is acknowledged only when all nodes that it goes to
//!    took it. Client events, which each node reads at its own pace, are waited for there up to where they are delivered here.
//! 4. The old node sends all that is in the session; what was collected here comes behind. It does so only while it holds its
//!    lease: once it is counted out, nobody waits for it in step 3.
//! 5. The old node is notified that the session goes on here, and forgets it. Until then it is there.
//!
//! A message that came to both nodes between steps 2 and 4 reaches the client twice with QoS 1. With QoS 2 it is known by its
//! number and delivered once.
//!
//! Any step can be asked again. Where a node does not answer, or something takes too long, the client is refused and tries
//! again: the session is still where it was, and is found by the claim that failed, too (`sessions/claim_updates.rs`). Only a node that
//! is counted out has no session any more.
//!
//! All this is a task of its own that holds the client's turn, so that a CONNECT that is given up in the middle leaves
//! the session whole: here, without a connection.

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

/// Longest time for all steps together.
const SESSION_HANDOVER: Duration = Duration::from_millis(6000);
/// Times that the old node is asked for what is in the session.
const COPIES_ASKED: usize = 3;
/// Longest wait until the other nodes know that messages are collected here.
const KNOWN_WITHIN: Duration = Duration::from_millis(2500);
/// Longest wait for one node's messages to arrive.
const FLUSH_WITHIN: Duration = Duration::from_millis(1000);
/// Times that a silent node is asked for that.
const FLUSHES_ASKED: u32 = 3;
/// How long a CONNECT waits for the old node to forget the session; retries continue in the background.
const CONFIRMED_WITHIN: Duration = Duration::from_millis(250);
/// Attempts to notify the old node, with a pause after each. One that never hears it keeps the session until its time is
/// over, and nobody asks for it.
const CONFIRMED_TIMES: usize = 60;
/// See [`CONFIRMED_TIMES`].
const CONFIRM_PAUSE: Duration = Duration::from_millis(1000);

/// A session that collects messages; it ends unless it becomes the client's.
struct Collecting {
    sessions: Arc<Sessions>,
    session: Arc<ClientSession>,
    complete: bool,
}

impl Handover {
    /// Finds the client's session, which was not last served here under the last claim, and brings it here if another node
    /// has it. The turn comes back with it.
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
                tracing::debug!(client_id = %sought.client_id, "a session did not come from its node in time");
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

    /// The session waits here for its connection; any other that the client has here is out of date.
    fn put_away_here(&self, session: &Arc<ClientSession>, until: BootTime) -> bool {
        let place = session.place.lock();
        let is_kept = self.sessions.put_away(session, until);
        drop(place);
        if is_kept && let Some(earlier) = self.registry.session(&session.client_id) {
            self.sessions.end_session(&earlier);
        }
        is_kept
    }

    /// Waits until the other nodes know of all subscriptions here. One that does not would acknowledge messages that reach
    /// neither place.
    async fn known_elsewhere(&self) -> Result<(), SessionsUnavailable> {
        let Some(known) = self.subscriptions.announce() else { return Ok(()) };
        if matches!(timeout(KNOWN_WITHIN, known).await, Ok(true)) {
            return Ok(());
        }
        tracing::warn!("a session stays where it is: not every node could be told of its new place");
        Err(SessionsUnavailable)
    }

    /// Lets the old node forget the session. Retries until it acknowledges or is retired; the CONNECT waits only briefly.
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

/// What is in the session, which stays there. `None` when it is there no more.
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

/// Whatever was published before reaches the node before this returns. A silent node may still have some of it, until it
/// answers or is counted out.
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
    tracing::warn!("a session stays where it is: not every node could say that its messages have arrived there");
    Err(SessionsUnavailable)
}

impl Drop for Collecting {
    fn drop(&mut self) {
        if !self.complete {
            self.sessions.end_session(&self.session);
        }
    }
}
