//! Copies wills and client events from the feeds into an inbox group that this node leads. One log entry both stores
//! the messages and advances the feed offset, so each message enters an inbox exactly once across leader changes.
//!
//! Entries without subscribers are skipped immediately, in memory, so that a later subscriber does not receive them.

use crate::events::{
    feeds::{FEED_GAPS, FeedWatch, StallBudget},
    inbox_messages::LedInboxes,
    ingest_batch::{BATCH_ENTRIES_MAX, IngestBatch},
    repeater::Repeater,
};
use rollcall_broker::Broker;
use rollcall_contracts::{EventsGap, InboxLog as _, Loss, LossReason, LossSubject, MissingEvents};
use rollcall_inbox::{
    FeedRange, InboxMaintenance, InboxQueryResponse, InboxState, Ingest, IngestSource, Outcome, Query,
};
use rollcall_presence::{FeedEntry, Transition};
use rollcall_raft::{FeedRead, Replication, is_filterable, read_feed, read_feed_for_inboxes, until_filterable};
use rollcall_types::{FeedPosition, InboxGroup, PartitionId};
use std::{convert::Infallible, sync::Arc, time::Duration};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, sleep_until, timeout_at},
};

/// How long the leader may delay committing its feed offset after it skips entries that have no subscribers. After a
/// leader change, the new leader evaluates those entries again.
const OFFSET_COMMIT_DELAY: Duration = Duration::from_secs(1);
/// Delay before a failed feed read or group request is retried.
const RETRY_DELAY: Duration = Duration::from_millis(25);
const CONGESTION_CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// The maximum number of in-flight proposals that copy messages from the feeds into one inbox group. All of their
/// messages together fit into an inbox that is not congested.
const INGEST_CONCURRENCY: usize = 4;

/// Copies wills and client events from the feeds into one inbox group, during one Raft term in which this node leads
/// the group.
pub(crate) struct FeedIngester {
    inboxes: LedInboxes,
    started_at: Instant,
    in_flight: Semaphore,
}

impl FeedIngester {
    pub(crate) fn new(replication: Arc<Replication>, broker: Arc<Broker>, group: InboxGroup, term: u64) -> Self {
        FeedIngester {
            inboxes: LedInboxes { replication, broker, group, term },
            started_at: Instant::now(),
            in_flight: Semaphore::new(INGEST_CONCURRENCY),
        }
    }

    /// Copies wills and client events from one feed into the inbox group, until the future is dropped.
    pub(crate) async fn follow(self: Arc<Self>, mut feed: FeedWatch) {
        let mut patience = StallBudget::new(Instant::now());
        loop {
            self.follow_from_offset(&mut feed, &mut patience).await;
            sleep(RETRY_DELAY).await;
        }
    }

    /// Copies feed entries into the inbox group, starting at the group's committed feed offset. Returns when an error
    /// leaves that offset uncertain.
    async fn follow_from_offset(&self, feed: &mut FeedWatch, patience: &mut StallBudget) -> Option<Infallible> {
        let partition = feed.partition;
        let mut bookmark = self.load_offset(feed).await?;
        let mut cursor = bookmark;
        let mut move_by = None;
        let mut repeater = Repeater::new(&self.inboxes, partition);
        loop {
            repeater.look_for_misses();
            repeater.repeat_if_due(cursor).await;

            let wake_at = [move_by, repeater.due_at()].into_iter().flatten().min();
            let poll_until = self.is_filtered(partition).then(|| wake_at.unwrap_or_else(|| self.next_commit_time()));
            let has_more = match wake_at {
                _ if poll_until.is_some() => true,
                Some(due) => timeout_at(due, feed.wait_until_past(cursor)).await.is_ok(),
                None => tokio::select! {
                    biased;
                    past = feed.wait_until_past(cursor) => past.map(|()| true)?,
                    () = sleep_until(self.next_commit_time()) => continue,
                    () = until_filterable(self.inboxes.replication.groups(), partition) => continue,
                },
            };

            let mut take = empty_ingest(partition, Some(bookmark), cursor);
            if has_more {
                let Some((read, through)) = self.read_next_batch(partition, cursor, poll_until, &mut take).await else {
                    sleep(RETRY_DELAY).await;
                    continue;
                };

                if read.gap || !read.entries.is_empty() || read.passed_epoch.is_some() {
                    move_by.get_or_insert_with(|| poll_until.unwrap_or_else(|| self.next_commit_time()));
                }

                if read.gap {
                    repeater.request_after_gap(FeedRange { partition, after: cursor, through }).await?;
                }

                repeater.observe(&read.entries, through);
                cursor = through;
                take.source = IngestSource::Feed { partition, after: Some(bookmark), through };
            }

            if !take.messages.is_empty() {
                // The wait for a permit is deducted from the time that this feed may pause for slow subscribers.
                // Otherwise the pauses of many feeds would add up.
                let began = Instant::now();
                let _turn = self.in_flight.acquire().await.ok()?;
                self.wait_for_capacity(&take, began, patience).await;
                self.propose(take, cursor).await?;
            } else if !take.new_sessions.is_empty() || move_by.is_some_and(|due| due <= Instant::now()) {
                self.propose(take, cursor).await?;
            } else {
                continue;
            }

            bookmark = cursor;
            move_by = None;
        }
    }

    /// Returns true if the node may skip entries of this feed, so that the group must poll a replica itself.
    fn is_filtered(&self, partition: PartitionId) -> bool {
        is_filterable(self.inboxes.replication.groups(), partition)
    }

    /// All offsets are due at the same times, so that the leader merges them into few log entries.
    fn next_commit_time(&self) -> Instant {
        let now = Instant::now();
        let phase = (now - self.started_at).as_nanos() % OFFSET_COMMIT_DELAY.as_nanos();
        now + OFFSET_COMMIT_DELAY - Duration::from_nanos(u64::try_from(phase).unwrap_or(0))
    }

    async fn read(
        &self,
        partition: PartitionId,
        cursor: FeedPosition,
        poll_until: Option<Instant>,
    ) -> Option<FeedRead> {
        let groups = self.inboxes.replication.groups();
        match poll_until {
            // The claims of the group's own clients may end their sessions.
            Some(_) if InboxGroup::for_partition(partition) == self.inboxes.group => {
                read_feed(groups, partition, cursor).await
            }
            Some(until) => {
                // The request rounds the wait down to milliseconds.
                let wait = until.saturating_duration_since(Instant::now()) + Duration::from_millis(1);
                read_feed_for_inboxes(groups, partition, self.inboxes.group, cursor, wait).await
            }
            None => match self.inboxes.replication.feeds().read_cached(partition, cursor, BATCH_ENTRIES_MAX) {
                // Use the cached read only if it has no entries or extends past its first entry, because a will cannot
                // be processed without the entry after it.
                Some(read) if read.entries.first().is_none_or(|first| first.position < read.last) => Some(read),
                _ => read_feed(groups, partition, cursor).await,
            },
        }
    }

    /// Returns the group's offset for this feed, and initializes it if there is none. The query is linearizable, so
    /// afterwards the local state contains all subscriptions that earlier leaders acknowledged.
    async fn load_offset(&self, feed: &mut FeedWatch) -> Option<FeedPosition> {
        let (_, answer) = self
            .inboxes
            .replication
            .inboxes()
            .query(self.inboxes.group, Query::FeedOffset(feed.partition))
            .await
            .ok()?;
        if let InboxQueryResponse::FeedOffset(Some(bookmark)) = answer {
            return Some(bookmark);
        }
        let first = feed.start().await?;
        self.propose(empty_ingest(feed.partition, None, first), first).await?;
        Some(first)
    }

    /// Reads the feed entries after `cursor` and adds their messages to the proposal. Returns the entries read and the
    /// position of the last one consumed.
    async fn read_next_batch(
        &self,
        partition: PartitionId,
        cursor: FeedPosition,
        poll_until: Option<Instant>,
        take: &mut Ingest,
    ) -> Option<(FeedRead, FeedPosition)> {
        let read = self.read(partition, cursor, poll_until).await?;
        let IngestBatch { entries, through } = IngestBatch::from_read(&read, cursor);
        if read.gap {
            let notice = self.inboxes.gap_notice(Some(MissingEvents { partition, from: Some(cursor), to: through }))?;
            let has_plain_match = self.inboxes.inspect(|state, _| state.has_plain_match(EventsGap::TOPIC))?;
            if has_plain_match || !notice.to.conditions.is_empty() {
                take.messages.push(notice);
            }

            metrics::counter!(FEED_GAPS).increment(1);
            let has_sessions = self.inboxes.inspect(|state, _| state.counts().sessions > 0)?;
            self.inboxes
                .broker
                .losses
                .record(Loss::new(LossReason::FeedGap, LossSubject::Unknown), has_sessions.into());
            tracing::warn!(%partition, group = self.inboxes.group.0, "wills and events expired before they were ingested into the inbox group");
        } else {
            self.fill(take, partition, entries).await?;
        }

        let is_idle_poll = poll_until.is_some() && read.entries.is_empty();
        (through > cursor || is_idle_poll).then_some((read, through))
    }

    /// Waits while the inboxes of slow connected subscribers are congested, but no longer than this feed may still
    /// pause. `feeds.rs` does the same for subscribers without an inbox.
    async fn wait_for_capacity(&self, take: &Ingest, began: Instant, patience: &mut StallBudget) {
        let mut topics: Vec<&str> = take.messages.iter().map(|publish| publish.message.topic.as_str()).collect();
        topics.sort_unstable();
        topics.dedup();

        let is_pressed = || {
            self.inboxes.inspect(|state, now| topics.iter().any(|topic| state.pressure(topic, now) > 0)) == Some(true)
        };
        let max = patience.remaining_at(began);
        while began.elapsed() < max && is_pressed() {
            sleep(CONGESTION_CHECK_INTERVAL).await;
        }

        patience.spend(began.elapsed(), Instant::now());
    }

    async fn fill(&self, take: &mut Ingest, partition: PartitionId, entries: Vec<&FeedEntry>) -> Option<()> {
        if InboxGroup::for_partition(partition) == self.inboxes.group {
            self.inboxes.inspect(|state, _| {
                let begun = entries.iter().filter(|entry| ends_inbox(state, entry));
                take.new_sessions.extend(begun.map(|entry| (entry.client_id.clone(), entry.epoch)));
            })?;
        }

        for (entry, publish) in self.inboxes.messages_for(partition, &entries, false).await? {
            if entry.transition.will().is_some() {
                take.closed_connections.push((entry.client_id.clone(), entry.epoch));
            }
            take.messages.extend(publish);
        }

        Some(())
    }

    /// Proposes the batch. Returns `None` unless the group's offset is `through` afterwards.
    async fn propose(&self, take: Ingest, through: FeedPosition) -> Option<()> {
        let outcome = self.inboxes.propose(InboxMaintenance::Ingest(Box::new(take))).await?;
        let Outcome::FeedOffset(bookmark, ended) = outcome else { return None };

        self.inboxes.broker.session_events.report_ended_inboxes(ended);
        (bookmark == Some(through)).then_some(())
    }
}

fn empty_ingest(partition: PartitionId, after: Option<FeedPosition>, through: FeedPosition) -> Ingest {
    Ingest {
        source: IngestSource::Feed { partition, after, through },
        messages: Vec::new(),
        new_sessions: Vec::new(),
        closed_connections: Vec::new(),
    }
}

/// Returns true if the feed entry is a claim that starts a new session while an inbox still holds the client's previous
/// session. Expiry of the previous session is not checked, because the inbox group handles that itself.
fn ends_inbox(state: &InboxState, entry: &FeedEntry) -> bool {
    let (Transition::Connected, Some(facts)) = (&entry.transition, &entry.facts) else { return false };
    let is_of_another = || match state.execute_query(&Query::Session(entry.client_id.clone()), state.time()) {
        InboxQueryResponse::Sessions(found) => found.iter().any(|session| *session.username != *facts.username()),
        _ => false,
    };

    // Skip the costly username lookup if the connection has a nonzero session expiry. Such a connection attaches to the
    // inbox, and attaching ends the stored session if it belongs to another user.
    state.epoch_of(&entry.client_id).is_some_and(|attached| attached < entry.epoch)
        && (facts.clean_start() || facts.prev_epoch().is_none() || (facts.session_expiry_s() == 0 && is_of_another()))
}
