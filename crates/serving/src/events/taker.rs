//! Ingests wills and client events from the feeds into an inbox group that this node leads. One log entry both stores
//! the messages and advances the feed offset, so each message enters an inbox exactly once across leader changes.
//!
//! Entries without subscribers are skipped immediately, in memory, so that a later subscriber does not receive them.

use crate::events::{
    feeds::{FeedWatch, MISSED, Patience},
    portion::{PORTION_ENTRIES_MAX, Portion},
};
use rollcall_broker::Broker;
use rollcall_contracts::{ClientEvent, EventKind, EventsGap, InboxLog as _, MissingEvents};
use rollcall_inbox::{Answer, Housekeeping, InboxState, Outcome, Publish, Query, Recipients, Source, Take};
use rollcall_presence::{FeedEntry, Transition};
use rollcall_raft::{FeedRead, Replication, read_feed};
use rollcall_types::{ClusterTime, FeedPosition, GroupId, InboxGroup, PartitionId};
use std::{convert::Infallible, sync::Arc, time::Duration};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, timeout_at},
};

/// How long the committed offset may lag behind skipped entries. A new leader evaluates those entries again.
const BOOKMARK_WITHIN: Duration = Duration::from_secs(1);
/// Delay before a failed feed read or group request is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(25);
const PRESSED_PAUSE: Duration = Duration::from_millis(5);
/// The maximum number of in-flight proposals with messages per group. Together they fit into an uncongested inbox.
const TAKES_MAX: usize = 4;

/// Ingests the feeds into one inbox group during one Raft term in which this node leads it.
pub(crate) struct Taker {
    replication: Arc<Replication>,
    broker: Arc<Broker>,
    group: InboxGroup,
    term: u64,
    under_way: Semaphore,
}

/// Whether the group has non-shared (`plain`) and shared subscriptions for one kind of event.
#[derive(Clone, Copy)]
struct Interest {
    plain: bool,
    shared: bool,
}

impl Taker {
    pub(crate) fn new(replication: Arc<Replication>, broker: Arc<Broker>, group: InboxGroup, term: u64) -> Self {
        Taker { replication, broker, group, term, under_way: Semaphore::new(TAKES_MAX) }
    }

    /// Ingests one feed until the future is dropped.
    pub(crate) async fn follow(self: Arc<Self>, mut feed: FeedWatch) {
        let mut patience = Patience::new(Instant::now());
        loop {
            self.follow_from_bookmark(&mut feed, &mut patience).await;
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Ingests from the group's committed offset. Returns when an error leaves that offset uncertain.
    async fn follow_from_bookmark(&self, feed: &mut FeedWatch, patience: &mut Patience) -> Option<Infallible> {
        let partition = feed.partition;
        let mut bookmark = self.bookmark(feed).await?;
        let mut cursor = bookmark;
        let mut move_by = None;
        loop {
            let has_more = match move_by {
                Some(due) => timeout_at(due, feed.passed(cursor)).await.is_ok(),
                None => feed.passed(cursor).await.map(|()| true)?,
            };
            let mut take = empty_take(partition, Some(bookmark), cursor);
            if has_more {
                let Some((read, through)) = self.read_on(partition, cursor, &mut take).await else {
                    sleep(RETRY_PAUSE).await;
                    continue;
                };
                if read.gap || !read.entries.is_empty() {
                    move_by.get_or_insert_with(|| Instant::now() + BOOKMARK_WITHIN);
                }
                cursor = through;
                take.source = Source::Feed { partition, after: Some(bookmark), through };
            }
            if !take.messages.is_empty() {
                // Waiting for a permit counts against the stall budget; otherwise the budgets of many feeds would add
                // up.
                let began = Instant::now();
                let _turn = self.under_way.acquire().await.ok()?;
                self.await_room(&take, began, patience).await;
                self.propose(take, cursor).await?;
            } else if !take.begun.is_empty() || move_by.is_some_and(|due| due <= Instant::now()) {
                self.propose(take, cursor).await?;
            } else {
                continue;
            }
            (bookmark, move_by) = (cursor, None);
        }
    }

    /// Returns the group's offset for this feed, and initializes it if there is none. The query is linearizable, so
    /// afterwards the local state contains all subscriptions that earlier leaders acknowledged.
    async fn bookmark(&self, feed: &mut FeedWatch) -> Option<FeedPosition> {
        let (_, answer) = self.replication.inboxes().query(self.group, Query::Bookmark(feed.partition)).await.ok()?;
        if let Answer::Bookmark(Some(bookmark)) = answer {
            return Some(bookmark);
        }
        let first = feed.start().await?;
        self.propose(empty_take(feed.partition, None, first), first).await?;
        Some(first)
    }

    /// Fills the proposal from the entries after the cursor. Returns the read and the last position consumed.
    async fn read_on(
        &self,
        partition: PartitionId,
        cursor: FeedPosition,
        take: &mut Take,
    ) -> Option<(FeedRead, FeedPosition)> {
        let read = match self.replication.feeds().at_hand(partition, cursor, PORTION_ENTRIES_MAX) {
            // A will that is the last cached entry needs the entry after it, so the cache cannot be used for it.
            Some(read) if read.entries.first().is_none_or(|first| first.position < read.last) => read,
            _ => read_feed(self.replication.groups(), partition, cursor).await?,
        };
        let Portion { entries, through } = Portion::of(&read, cursor);
        if read.gap {
            if self.look(|state, _| state.wants(EventsGap::TOPIC))? {
                take.messages.push(self.broker.events.gap_to_take(MissingEvents {
                    partition,
                    from: Some(cursor),
                    to: through,
                }));
            }
            metrics::counter!(MISSED).increment(1);
            tracing::warn!(%partition, group = self.group.0, "wills and events expired before they were ingested into the inbox group");
        } else {
            self.fill(take, partition, entries).await?;
        }
        (through > cursor).then_some((read, through))
    }

    async fn fill(&self, take: &mut Take, partition: PartitionId, mut entries: Vec<&FeedEntry>) -> Option<()> {
        let [connected, disconnected] = self.look(|state, _| {
            if InboxGroup::of(partition) == self.group {
                let begun = entries.iter().filter(|entry| ends_inbox(state, entry));
                take.begun.extend(begun.map(|entry| (entry.client_id.clone(), entry.epoch)));
            }
            entries.retain(|entry| match &entry.transition {
                Transition::WillDue(will) => state.wants(&will.message.topic),
                Transition::Connected | Transition::Disconnected(_) => true,
            });
            event_topics().map(|topic| Interest { plain: state.wants(topic), shared: state.wants_shared(topic) })
        })?;
        if (connected.shared || disconnected.shared) && !self.broker.events.knows_event_recipients().await {
            return None;
        }
        for entry in entries {
            take.messages.extend(match &entry.transition {
                Transition::Connected => self.event(partition, entry, connected),
                Transition::Disconnected(_) => self.event(partition, entry, disconnected),
                Transition::WillDue(will) => {
                    take.over.push((entry.client_id.clone(), entry.epoch));
                    let message = self.broker.wills.authorized_will(&entry.client_id, will);
                    message.map(|message| rollcall_broker::Wills::will_to_take(&entry.client_id, &message))
                }
            });
        }
        Some(())
    }

    fn event(
        &self,
        partition: PartitionId,
        entry: &FeedEntry,
        Interest { plain, shared }: Interest,
    ) -> Option<Publish> {
        if !plain && !shared {
            return None;
        }
        let node = self.replication.groups().name_of(entry.owner.node);
        let event = ClientEvent::of(partition, entry, node.as_ref())?;
        let topic = event.kind().topic();
        let chosen = shared.then(|| self.broker.events.event_recipients(self.group, topic, &entry.client_id));
        let to = Recipients { plain, ..chosen.unwrap_or_default() };
        (plain || !to.shared.is_empty()).then(|| rollcall_broker::Events::event_to_take(topic, event.to_json(), to))
    }

    /// Waits, within the stall budget, while inboxes of slow connected subscribers are congested. `feeds.rs` does the
    /// same for subscribers without an inbox.
    async fn await_room(&self, take: &Take, began: Instant, patience: &mut Patience) {
        let mut topics: Vec<&str> = take.messages.iter().map(|publish| publish.message.topic.as_str()).collect();
        topics.sort_unstable();
        topics.dedup();
        let is_pressed =
            || self.look(|state, now| topics.iter().any(|topic| state.pressure(topic, now) > 0)) == Some(true);
        let most = patience.at(began);
        while began.elapsed() < most && is_pressed() {
            sleep(PRESSED_PAUSE).await;
        }
        patience.used(began.elapsed(), Instant::now());
    }

    /// Proposes the batch. Returns `None` unless the group's offset is `through` afterwards.
    async fn propose(&self, take: Take, through: FeedPosition) -> Option<()> {
        // Propose only in the original term: a subscription from a later term may need the entries skipped in this one.
        let handle = self.replication.groups().handle(GroupId::inboxes(self.group))?;
        handle.leading_term().filter(|term| *term == self.term)?;
        let outcome = self.replication.inboxes().housekeep(self.group, Housekeeping::Take(Box::new(take))).await;
        let Ok(Outcome::TakenThrough(bookmark, ended)) = outcome else { return None };
        self.broker.session_events.sessions_ended(ended);
        (bookmark == Some(through)).then_some(())
    }

    /// Runs a closure on the group's state. Returns `None` if this node does not lead the group.
    fn look<T>(&self, mut look: impl FnMut(&InboxState, ClusterTime) -> T) -> Option<T> {
        let mut seen = None;
        self.replication.inboxes().look_if_leader(self.group, &mut |state, now| seen = Some(look(state, now)));
        seen
    }
}

fn event_topics() -> [&'static str; 2] {
    [EventKind::Connected.topic(), EventKind::Disconnected.topic()]
}

fn empty_take(partition: PartitionId, after: Option<FeedPosition>, through: FeedPosition) -> Take {
    Take {
        source: Source::Feed { partition, after, through },
        messages: Vec::new(),
        begun: Vec::new(),
        over: Vec::new(),
    }
}

/// Returns true if the entry is a claim that starts a new session while an inbox still holds the client's previous
/// session. An inbox whose session has expired needs no such notification.
fn ends_inbox(state: &InboxState, entry: &FeedEntry) -> bool {
    let (Transition::Connected, Some(facts)) = (&entry.transition, &entry.facts) else { return false };
    let is_of_another = || match state.answer(&Query::Session(entry.client_id.clone()), state.time()) {
        Answer::Sessions(found) => found.iter().any(|session| *session.username != *facts.username()),
        _ => false,
    };
    // Skip the costly username lookup if the connection has a session expiry: it attaches to the inbox, which already
    // ends another user's session.
    state.epoch_of(&entry.client_id).is_some_and(|attached| attached < entry.epoch)
        && (facts.clean_start() || facts.prev_epoch().is_none() || (facts.session_expiry_s() == 0 && is_of_another()))
}
