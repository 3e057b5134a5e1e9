//! Generates one presence event stream. The next chunk is built only when the socket can accept it, so a slow reader
//! delays only itself.
//!
//! A reader must be able to trust that no events means no changes. The stream therefore periodically reads each
//! partition's quorum-confirmed position, and sends a `position` event once it has sent all events up to that position.
//! If a quorum does not respond, the stream sends a `stalled` event and ends after a timeout.

use crate::events::{
    access::{AccessLost, StreamReader},
    filter::EventFilter,
    json,
    streams::StreamSlot,
    text::{EndReason, SseBuffer},
    token::TokenCodec,
};
use bytes::Bytes;
use futures_util::{FutureExt, Stream, StreamExt, future::BoxFuture, stream};
use rollcall_contracts::{Account, FeedBatch, FeedError, PresenceFeeds, StatusError};
use rollcall_presence::FeedEntry;
use rollcall_types::{FeedPosition, PartitionId};
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};
use tokio::{runtime::Handle, sync::watch};

/// Approximate number of feed entries per read. An event is about 500 bytes, and the write buffer holds 32 KiB.
const READ_BATCH_ENTRIES: usize = 64;
/// The server ends an event stream if it cannot confirm for this long that all events were sent.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before retrying after a quorum did not respond.
const CONFIRM_RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often to check whether the stream has sent all events up to the positions that a quorum confirmed.
const CATCH_UP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

type ConfirmFuture = BoxFuture<'static, Vec<Result<FeedPosition, StatusError>>>;

/// The settings and resources of one event stream.
pub(crate) struct StreamContext {
    pub(crate) feeds: Arc<dyn PresenceFeeds>,
    pub(crate) tokens: TokenCodec,
    pub(crate) filter: EventFilter,
    /// The start position in each partition.
    pub(crate) from: Vec<FeedPosition>,
    /// Interval between `position` events.
    pub(crate) heartbeat: Duration,
    /// Becomes `true` when the reader must reconnect to another node.
    pub(crate) shutting_down: watch::Receiver<bool>,
    pub(crate) slot: StreamSlot,
    pub(crate) reader: StreamReader,
    /// The reader as of its last authorization.
    pub(crate) account: Arc<Account>,
}

/// An event stream as an HTTP response body.
pub struct EventStream {
    chunks: Pin<Box<dyn Stream<Item = Bytes>>>,
    /// The runtime that provides the timers for feed reads.
    runtime: Handle,
}

impl EventStream {
    pub(crate) fn new(following: StreamContext, runtime: Handle) -> EventStream {
        let follower = StreamState::new(following);
        let chunks = stream::unfold(follower, |mut follower| async move {
            let chunk = follower.next_chunk().await?;
            Some((chunk, follower))
        });
        EventStream { chunks: Box::pin(chunks), runtime }
    }

    pub(crate) fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let _inside = self.runtime.enter();
        self.chunks.poll_next_unpin(context)
    }
}

struct StreamState {
    context: StreamContext,
    /// For each partition, the position up to which all entries were sent or filtered out.
    cursors: Vec<FeedPosition>,
    cursor_moved_at: Vec<Instant>,
    buffer: SseBuffer,
    confirm_in_flight: Option<ConfirmFuture>,
    /// When to read the quorum-confirmed positions next.
    confirm_at: Instant,
    /// The quorum-confirmed position of each partition, and when the confirmation arrived. Cleared once all events up
    /// to those positions are sent.
    confirmed: Option<(Instant, Vec<FeedPosition>)>,
    /// The time since which the server has been unable to confirm that the stream has sent all events.
    stalled_since: Option<Instant>,
    ended: bool,
}

enum StreamInput {
    ShuttingDown,
    Confirmed(Vec<Result<FeedPosition, StatusError>>),
    Batch(Result<FeedBatch, FeedError>),
}

impl StreamState {
    fn new(context: StreamContext) -> StreamState {
        let now = Instant::now();
        let mut follower = StreamState {
            cursors: context.from.clone(),
            cursor_moved_at: vec![now; context.from.len()],
            buffer: SseBuffer::default(),
            confirm_in_flight: None,
            confirm_at: now + context.heartbeat,
            confirmed: None,
            stalled_since: None,
            ended: false,
            context,
        };

        follower.buffer.write_retry();
        follower.send_position();
        follower
    }

    fn token(&self) -> String {
        self.context.tokens.encode(&self.cursors)
    }

    fn send_position(&mut self) {
        let complete = |cursor: &FeedPosition| match cursor.ordinal {
            u32::MAX => cursor.index.0,
            // This log entry may have more events to send, so only the previous entry is complete.
            _ => cursor.index.0.saturating_sub(1),
        };
        let through: Vec<u64> = self.cursors.iter().map(complete).collect();
        self.buffer.write_position(&self.token(), &through);
    }

    fn end(&mut self, end: EndReason) {
        self.buffer.write_end(&self.token(), end);
        self.context.slot.set_end_reason(end.name());
        self.ended = true;
    }

    /// Returns the next chunk of the response, or `None` when the stream has ended.
    async fn next_chunk(&mut self) -> Option<Bytes> {
        loop {
            if !self.buffer.is_empty() {
                return Some(self.buffer.take());
            }

            if self.ended {
                return None;
            }

            if !self.context.slot.touch(Instant::now()) {
                self.end(EndReason::TooSlow);
                continue;
            }

            let next = self.next_input().await;

            // Check authorization before sending anything, so that a reader that is cut off and resumes from its last
            // event id misses no event.
            match self.context.reader.authorize_again().await {
                Ok(None) => {}
                Ok(Some(account)) => self.context.account = account,
                Err(AccessLost::Denied(_)) => self.end(EndReason::NotAuthorized),
                Err(AccessLost::Unverified(_)) => self.end(EndReason::Unverified),
            }

            if self.ended {
                continue;
            }

            match next {
                StreamInput::ShuttingDown => self.end(EndReason::ShuttingDown),
                StreamInput::Confirmed(answers) => self.on_confirmation(answers, Instant::now()),
                StreamInput::Batch(Ok(mut batch)) => {
                    let StreamContext { filter, reader, account, .. } = &self.context;
                    let filtered = filter.remove_hidden(reader.visibility(account), &mut batch).await;
                    match filtered {
                        Ok(()) => self.on_batch(batch, Instant::now()),
                        // The cursors have not moved, so the reader resumes with this batch.
                        Err(_) => self.end(EndReason::NoQuorum),
                    }
                }
                StreamInput::Batch(Err(FeedError::Gone(partition))) => {
                    self.buffer.write_gap(partition.0);
                    self.context.slot.set_end_reason("gap");
                    self.ended = true;
                }
                StreamInput::Batch(Err(FeedError::NotReady)) => self.end(EndReason::ShuttingDown),
            }
        }
    }

    /// Waits for a shutdown, a quorum confirmation or feed entries, whichever comes first.
    async fn next_input(&mut self) -> StreamInput {
        let now = Instant::now();
        if self.confirm_in_flight.is_none() && self.confirmed.is_none() && now >= self.confirm_at {
            let feeds = Arc::clone(&self.context.feeds);
            self.confirm_in_flight = Some(async move { feeds.committed_positions().await }.boxed());
        }

        let within = match (&self.confirmed, &self.confirm_in_flight) {
            (Some(_), _) => CATCH_UP_CHECK_INTERVAL,
            (None, Some(_)) => self.context.heartbeat,
            (None, None) => self.confirm_at.saturating_duration_since(now),
        };

        let StreamState { context: StreamContext { feeds, shutting_down, .. }, cursors, confirm_in_flight, .. } = self;
        let left = async {
            // If the sender was dropped, no shutdown signal can arrive.
            if shutting_down.wait_for(|shutting_down| *shutting_down).await.is_err() {
                std::future::pending::<()>().await;
            }
        };

        let answered = async {
            match confirm_in_flight.as_mut() {
                Some(confirm_in_flight) => confirm_in_flight.await,
                None => std::future::pending().await,
            }
        };

        let next = tokio::select! {
            biased;
            () = left => StreamInput::ShuttingDown,
            answers = answered => StreamInput::Confirmed(answers),
            batch = feeds.next(cursors, READ_BATCH_ENTRIES, within) => StreamInput::Batch(batch),
        };

        if matches!(next, StreamInput::Confirmed(_)) {
            self.confirm_in_flight = None;
        }

        next
    }

    /// Handles the result of reading each partition's quorum-confirmed position.
    fn on_confirmation(&mut self, answers: Vec<Result<FeedPosition, StatusError>>, now: Instant) {
        let unknown: Vec<u16> = (0..).zip(&answers).filter(|(_, answer)| answer.is_err()).map(|(p, _)| p).collect();
        let positions: Vec<FeedPosition> = answers.into_iter().flatten().collect();
        if unknown.is_empty() && positions.len() == self.cursors.len() {
            self.confirmed = Some((now, positions));
            self.check_progress(now);
        } else {
            self.confirm_at = now + CONFIRM_RETRY_DELAY;
            self.stall(&unknown, now);
        }
    }

    fn on_batch(&mut self, batch: FeedBatch, now: Instant) {
        let mut sent = 0;
        for (partition, entry) in &batch.entries {
            if self.advance_cursor(usize::from(partition.0), entry.position, now) && self.send_entry(*partition, entry)
            {
                sent += 1;
            }
        }

        self.context.slot.record_events_sent(sent);
        for (place, position) in batch.through.into_iter().enumerate() {
            self.advance_cursor(place, position, now);
        }

        self.check_progress(now);
        if !batch.unavailable.is_empty() {
            let unread: Vec<u16> = batch.unavailable.iter().map(|partition| partition.0).collect();
            self.stall(&unread, now);
        }
    }

    /// Advances a partition's cursor and returns true if it moved. A cursor never moves back, so no entry is sent
    /// twice.
    fn advance_cursor(&mut self, place: usize, position: FeedPosition, now: Instant) -> bool {
        match (self.cursors.get_mut(place), self.cursor_moved_at.get_mut(place)) {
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
        let StreamContext { feeds, filter, .. } = &self.context;
        if !filter.matches(entry) {
            return false;
        }

        let event = json::entry_to_event(&**feeds, partition, entry);
        let Some((kind, data)) = event else { return false };
        let token = self.token();
        self.buffer.write_event(Some(&token), kind, &data);
        true
    }

    /// Sends a `position` event once the stream has reached the quorum-confirmed position in every partition. Reports
    /// the stream as stalled if it is behind in a partition and stops advancing.
    fn check_progress(&mut self, now: Instant) {
        let Some((since, positions)) = &self.confirmed else { return };
        let is_behind = |place: &usize| self.cursors[*place] < positions[*place];
        let behind: Vec<usize> = (0..self.cursors.len().min(positions.len())).filter(is_behind).collect();
        if behind.is_empty() {
            self.confirmed = None;
            self.confirm_at = now + self.context.heartbeat;
            self.stalled_since = None;
            self.send_position();
            return;
        }

        let stands =
            |place: &usize| now.duration_since(self.cursor_moved_at[*place].max(*since)) >= CONFIRM_RETRY_DELAY * 2;
        let standing: Vec<u16> = behind.into_iter().filter(stands).filter_map(|p| u16::try_from(p).ok()).collect();
        if !standing.is_empty() {
            self.stall(&standing, now);
        }
    }

    /// Sends one `stalled` event that lists the partitions that may have unsent events. Ends the stream if it stays
    /// stalled for `STALL_TIMEOUT`.
    fn stall(&mut self, partitions: &[u16], now: Instant) {
        match self.stalled_since {
            None => {
                self.stalled_since = Some(now);
                self.buffer.write_stalled(partitions);
                self.confirm_at = self.confirm_at.min(now + CONFIRM_RETRY_DELAY);
            }
            Some(since) if now.duration_since(since) >= STALL_TIMEOUT && !self.ended => self.end(EndReason::NoQuorum),
            Some(_) => {}
        }
    }
}
