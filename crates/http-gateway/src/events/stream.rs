//! Generates one presence event stream. The next chunk is built only when the socket can accept it, so a slow reader
//! delays only itself.
//!
//! An idle stream must mean that nothing happened. The stream therefore periodically reads each partition's
//! quorum-confirmed position, and sends a `position` event once it has sent everything up to there. If a quorum does
//! not respond, the stream sends `stalled` and ends after a timeout.

use crate::events::{
    access::StreamReader,
    json,
    streams::StreamPlace,
    text::{End, EventText},
    token::Tokens,
};
use bytes::Bytes;
use futures_util::{FutureExt, Stream, StreamExt, future::BoxFuture, stream};
use rollcall_contracts::{EventKind, FeedBatch, FeedError, PresenceFeeds, StatusError};
use rollcall_presence::FeedEntry;
use rollcall_types::{ClientId, FeedPosition, PartitionId};
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};
use tokio::{runtime::Handle, sync::watch};

/// Approximate number of feed entries per read. An event is about 500 bytes, and the write buffer holds 32 KiB.
const ENTRIES_AT_ONCE: usize = 64;
/// How long a stream may stay stalled before the server ends it.
pub(crate) const STALLED_FOR: Duration = Duration::from_secs(10);
/// Delay before retrying after a quorum did not respond.
const CONFIRM_AGAIN: Duration = Duration::from_secs(1);
/// How often to check whether the reader has reached the quorum's position.
const CATCHING_UP: Duration = Duration::from_millis(100);

type Confirming = BoxFuture<'static, Vec<Result<FeedPosition, StatusError>>>;

/// Selects the events that a stream sends.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct EventFilter {
    pub(crate) prefix: String,
    pub(crate) client_id: Option<ClientId>,
    /// An empty list matches all kinds.
    pub(crate) kinds: Vec<EventKind>,
}

impl EventFilter {
    fn wants_client(&self, client_id: &ClientId) -> bool {
        self.client_id.as_ref().is_none_or(|wanted| wanted == client_id) && client_id.as_str().starts_with(&self.prefix)
    }

    fn wants_kind(&self, kind: EventKind) -> bool {
        self.kinds.is_empty() || self.kinds.contains(&kind)
    }
}

/// The settings and resources of one event stream.
pub(crate) struct Following {
    pub(crate) feeds: Arc<dyn PresenceFeeds>,
    pub(crate) tokens: Tokens,
    pub(crate) filter: EventFilter,
    /// The start position in each partition.
    pub(crate) from: Vec<FeedPosition>,
    /// Interval between `position` events.
    pub(crate) heartbeat: Duration,
    /// Becomes `true` when the reader must reconnect to another node.
    pub(crate) leaving: watch::Receiver<bool>,
    pub(crate) place: StreamPlace,
    pub(crate) reader: StreamReader,
}

/// An event stream as an HTTP response body.
pub(crate) struct EventStream {
    chunks: Pin<Box<dyn Stream<Item = Bytes>>>,
    /// The runtime that provides the timers for feed reads.
    runtime: Handle,
}

impl EventStream {
    pub(crate) fn new(following: Following, runtime: Handle) -> EventStream {
        let follower = Follower::new(following);
        let chunks = stream::unfold(follower, |mut follower| async move {
            let chunk = follower.chunk().await?;
            Some((chunk, follower))
        });
        EventStream { chunks: Box::pin(chunks), runtime }
    }

    pub(crate) fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let _inside = self.runtime.enter();
        self.chunks.poll_next_unpin(context)
    }
}

struct Follower {
    following: Following,
    /// For each partition, the position up to which all entries were sent or filtered out.
    cursors: Vec<FeedPosition>,
    moved: Vec<Instant>,
    text: EventText,
    confirming: Option<Confirming>,
    /// When to read the quorum-confirmed positions next.
    confirm_at: Instant,
    /// The quorum-confirmed positions and when they arrived. Cleared once the cursors reach them.
    confirmed: Option<(Instant, Vec<FeedPosition>)>,
    /// When the stream stalled, meaning that it can no longer be confirmed as complete.
    stalled: Option<Instant>,
    over: bool,
}

enum Next {
    Leaving,
    Confirmed(Vec<Result<FeedPosition, StatusError>>),
    Batch(Result<FeedBatch, FeedError>),
}

impl Follower {
    fn new(following: Following) -> Follower {
        let now = Instant::now();
        let mut follower = Follower {
            cursors: following.from.clone(),
            moved: vec![now; following.from.len()],
            text: EventText::default(),
            confirming: None,
            confirm_at: now + following.heartbeat,
            confirmed: None,
            stalled: None,
            over: false,
            following,
        };
        follower.text.retry();
        follower.send_position();
        follower
    }

    fn token(&self) -> String {
        self.following.tokens.written(&self.cursors)
    }

    fn send_position(&mut self) {
        let complete = |cursor: &FeedPosition| match cursor.ordinal {
            u32::MAX => cursor.index.0,
            // More of this log entry may follow.
            _ => cursor.index.0.saturating_sub(1),
        };
        let through: Vec<u64> = self.cursors.iter().map(complete).collect();
        self.text.position(&self.token(), &through);
    }

    fn end(&mut self, end: End) {
        self.text.end(&self.token(), end);
        self.following.place.ends(end.name());
        self.over = true;
    }

    /// Returns the next chunk of the response, or `None` when the stream has ended.
    async fn chunk(&mut self) -> Option<Bytes> {
        loop {
            if !self.text.is_empty() {
                return Some(self.text.take());
            }
            if self.over {
                return None;
            }
            if !self.following.place.is_read(Instant::now()) {
                self.end(End::TooSlow);
                continue;
            }
            let next = self.next().await;
            // Checked before anything is sent, so a reader that resumes from its last id misses nothing.
            if !self.following.reader.still_may().await {
                self.end(End::NotAuthorized);
                continue;
            }
            match next {
                Next::Leaving => self.end(End::ShuttingDown),
                Next::Confirmed(answers) => self.heard(answers, Instant::now()),
                Next::Batch(Ok(batch)) => self.read(batch, Instant::now()),
                Next::Batch(Err(FeedError::Gone(partition))) => {
                    self.text.gap(partition.0);
                    self.following.place.ends("gap");
                    self.over = true;
                }
                Next::Batch(Err(FeedError::NotReady)) => self.end(End::ShuttingDown),
            }
        }
    }

    /// Waits for a shutdown, a quorum confirmation or feed entries, whichever comes first.
    async fn next(&mut self) -> Next {
        let now = Instant::now();
        if self.confirming.is_none() && self.confirmed.is_none() && now >= self.confirm_at {
            let feeds = Arc::clone(&self.following.feeds);
            self.confirming = Some(async move { feeds.confirm().await }.boxed());
        }
        let within = match (&self.confirmed, &self.confirming) {
            (Some(_), _) => CATCHING_UP,
            (None, Some(_)) => self.following.heartbeat,
            (None, None) => self.confirm_at.saturating_duration_since(now),
        };
        let Follower { following: Following { feeds, leaving, .. }, cursors, confirming, .. } = self;
        let left = async {
            // If the sender was dropped, no shutdown signal can arrive.
            if leaving.wait_for(|leaving| *leaving).await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        let answered = async {
            match confirming.as_mut() {
                Some(confirming) => confirming.await,
                None => std::future::pending().await,
            }
        };
        let next = tokio::select! {
            biased;
            () = left => Next::Leaving,
            answers = answered => Next::Confirmed(answers),
            batch = feeds.next(cursors, ENTRIES_AT_ONCE, within) => Next::Batch(batch),
        };
        if matches!(next, Next::Confirmed(_)) {
            self.confirming = None;
        }
        next
    }

    /// Handles the result of reading each partition's quorum-confirmed position.
    fn heard(&mut self, answers: Vec<Result<FeedPosition, StatusError>>, now: Instant) {
        let unknown: Vec<u16> = (0..).zip(&answers).filter(|(_, answer)| answer.is_err()).map(|(p, _)| p).collect();
        let positions: Vec<FeedPosition> = answers.into_iter().flatten().collect();
        if unknown.is_empty() && positions.len() == self.cursors.len() {
            self.confirmed = Some((now, positions));
            self.look_how_far(now);
        } else {
            self.confirm_at = now + CONFIRM_AGAIN;
            self.stall(&unknown, now);
        }
    }

    fn read(&mut self, batch: FeedBatch, now: Instant) {
        let mut sent = 0;
        for (partition, entry) in &batch.entries {
            if self.moved_to(usize::from(partition.0), entry.position, now) && self.send_entry(*partition, entry) {
                sent += 1;
            }
        }
        self.following.place.sent(sent);
        for (place, position) in batch.through.into_iter().enumerate() {
            self.moved_to(place, position, now);
        }
        self.look_how_far(now);
        if !batch.unread.is_empty() {
            let unread: Vec<u16> = batch.unread.iter().map(|partition| partition.0).collect();
            self.stall(&unread, now);
        }
    }

    /// Advances a partition's cursor and returns true if it moved. A cursor never moves back, so no entry is sent
    /// twice.
    fn moved_to(&mut self, place: usize, position: FeedPosition, now: Instant) -> bool {
        match (self.cursors.get_mut(place), self.moved.get_mut(place)) {
            (Some(cursor), Some(moved)) if position > *cursor => {
                *cursor = position;
                *moved = now;
                true
            }
            _ => false,
        }
    }

    /// Sends the entry's event if it matches the filter. Returns true if an event was sent.
    fn send_entry(&mut self, partition: PartitionId, entry: &FeedEntry) -> bool {
        let Following { feeds, filter, .. } = &self.following;
        if !filter.wants_client(&entry.client_id) {
            return false;
        }
        let event = json::event(&**feeds, partition, entry, |kind| filter.wants_kind(kind));
        let Some((kind, data)) = event else { return false };
        let token = self.token();
        self.text.event(Some(&token), kind, &data);
        true
    }

    /// Sends a `position` event once all cursors have reached the quorum-confirmed positions. Reports a stall if a
    /// lagging cursor stops moving.
    fn look_how_far(&mut self, now: Instant) {
        let Some((since, positions)) = &self.confirmed else { return };
        let is_behind = |place: &usize| self.cursors[*place] < positions[*place];
        let behind: Vec<usize> = (0..self.cursors.len().min(positions.len())).filter(is_behind).collect();
        if behind.is_empty() {
            self.confirmed = None;
            self.confirm_at = now + self.following.heartbeat;
            self.stalled = None;
            self.send_position();
            return;
        }
        let stands = |place: &usize| now.duration_since(self.moved[*place].max(*since)) >= CONFIRM_AGAIN * 2;
        let standing: Vec<u16> = behind.into_iter().filter(stands).filter_map(|p| u16::try_from(p).ok()).collect();
        if !standing.is_empty() {
            self.stall(&standing, now);
        }
    }

    /// Sends one `stalled` event for partitions that may have unsent events, and ends the stream if the stall lasts for
    /// `STALLED_FOR`.
    fn stall(&mut self, partitions: &[u16], now: Instant) {
        match self.stalled {
            None => {
                self.stalled = Some(now);
                self.text.stalled(partitions);
                self.confirm_at = self.confirm_at.min(now + CONFIRM_AGAIN);
            }
            Some(since) if now.duration_since(since) >= STALLED_FOR && !self.over => self.end(End::NoQuorum),
            Some(_) => {}
        }
    }
}
