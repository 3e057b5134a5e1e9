//! The leader of an inbox group takes wills and client events from the feeds. One log entry holds the messages and moves
//! the bookmark, so each enters an inbox once, whoever leads.
//!
//! Entries that nobody wants are passed over at once, in memory: a later subscriber must not get them.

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

/// How long the bookmark may stay before entries that were passed over. The next leader judges those again.
const BOOKMARK_WITHIN: Duration = Duration::from_secs(1);
/// Pause before a feed or a group that gave no answer is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// Pause between two looks at a pressed inbox.
const PRESSED_PAUSE: Duration = Duration::from_millis(5);
/// Most takes with messages that are under way to a group. Together they fit in an inbox that is not pressed.
const TAKES_MAX: usize = 4;

/// One inbox group in one term of this node.
pub(crate) struct Taker {
    replication: Arc<Replication>,
    broker: Arc<Broker>,
    group: InboxGroup,
    term: u64,
    under_way: Semaphore,
}

/// Which subscriptions of the group want one kind of events.
#[derive(Clone, Copy)]
struct Interest {
    plain: bool,
    shared: bool,
}

impl Taker {
    pub(crate) fn new(replication: Arc<Replication>, broker: Arc<Broker>, group: InboxGroup, term: u64) -> Self {
        Taker { replication, broker, group, term, under_way: Semaphore::new(TAKES_MAX) }
    }

    /// Takes from one feed for as long as it is polled.
    pub(crate) async fn follow(self: Arc<Self>, mut feed: FeedWatch) {
        let mut patience = Patience::new(Instant::now());
        loop {
            self.follow_from_bookmark(&mut feed, &mut patience).await;
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns when it is no longer sure where the bookmark stands.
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
                // The turn counts as waiting, or the patience of many feeds would add up.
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

    /// The group's bookmark, which is set where there is none. The question is linearizable, so from here on the state
    /// has the subscriptions that earlier leaders acknowledged.
    async fn bookmark(&self, feed: &mut FeedWatch) -> Option<FeedPosition> {
        let (_, answer) = self.replication.inboxes().query(self.group, Query::Bookmark(feed.partition)).await.ok()?;
        if let Answer::Bookmark(Some(bookmark)) = answer {
            return Some(bookmark);
        }
        let first = feed.start().await?;
        self.propose(empty_take(feed.partition, None, first), first).await?;
        Some(first)
    }

    /// Fills the take from the entries behind the cursor. Returns the read, and how far it was used.
    async fn read_on(
        &self,
        partition: PartitionId,
        cursor: FeedPosition,
        take: &mut Take,
    ) -> Option<(FeedRead, FeedPosition)> {
        let read = match self.replication.feeds().at_hand(partition, cursor, PORTION_ENTRIES_MAX) {
            // A will at the very end of what the follower has received cannot be judged from there.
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
            tracing::warn!(%partition, group = self.group.0, "wills and events for inboxes are no longer kept");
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

    /// Waits for connected subscribers that are slow, as the feeds do for those without an inbox.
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

    /// `None` unless the bookmark stands at `through` now.
    async fn propose(&self, take: Take, through: FeedPosition) -> Option<()> {
        // What was passed over in this term may be wanted by a subscription of a later one.
        let handle = self.replication.groups().handle(GroupId::inboxes(self.group))?;
        handle.leading_term().filter(|term| *term == self.term)?;
        let outcome = self.replication.inboxes().housekeep(self.group, Housekeeping::Take(Box::new(take))).await;
        let Ok(Outcome::TakenThrough(bookmark, ended)) = outcome else { return None };
        self.broker.session_events.sessions_ended(ended);
        (bookmark == Some(through)).then_some(())
    }

    /// `None` when this node does not lead the group.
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

/// Whether this is a claim that begins a session while an inbox has the one before. An inbox whose session has expired
/// needs no such word.
fn ends_inbox(state: &InboxState, entry: &FeedEntry) -> bool {
    let (Transition::Connected, Some(facts)) = (&entry.transition, &entry.facts) else { return false };
    let is_of_another = || match state.answer(&Query::Session(entry.client_id.clone()), state.time()) {
        Answer::Sessions(found) => found.iter().any(|session| *session.username != *facts.username()),
        _ => false,
    };
    // A connection with an expiry attaches, which ends another account's session without the costly look.
    state.epoch_of(&entry.client_id).is_some_and(|attached| attached < entry.epoch)
        && (facts.clean_start() || facts.prev_epoch().is_none() || (facts.session_expiry_s() == 0 && is_of_another()))
}
