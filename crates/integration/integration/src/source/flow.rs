//! The policy of a source for a congested subscriber: it waits, because it cannot set a record aside.
//!
//! It continues only if the wait delays another client and the [`WaitBudget`] no longer covers the subscriber.

use super::{SourceHost, wait_budget::WaitBudget, waits::Waits};
use crate::{
    SourceLimits,
    window::{Capacity, POLL_DELAY_MAX, WAIT_MAX, Window, queued_topics, waiting_for},
};
use rollcall_inbox::{ClientBacklog, Health};
use rollcall_types::{ClientId, Message};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// Bounds the congested topics, and the subscribers, that one check passes on to the next.
const WATCHED_MAX: usize = 512;
const FIRST_POLL_DELAY: Duration = Duration::from_millis(2);
/// The delay between polls is this fraction of the wait so far.
const POLL_DELAY_DIVISOR: u32 = 4;
/// This many bytes count as one more message.
const BYTES_PER_MESSAGE: u64 = 8 << 10;
/// The source continues for this long after it has found a delayed client, which is not idle while the source runs.
const CONTINUE_FOR: Duration = Duration::from_secs(2);
/// A topic is active for this long after the source had a message for it.
const ACTIVE_FOR: Duration = Duration::from_secs(10);
const ACTIVE_TOPICS_MAX: usize = 64;
const POINT_TO_POINT_FILTER: &str = "+/p2p/#";

/// The queue length of each subscriber.
type Queues = BTreeMap<ClientId, u64>;

/// The topics whose idle subscribers count as delayed by a wait.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    /// All that the settings allow, because the delayed records are mostly not fetched yet.
    Possible,
    /// Those with recent messages. Only they justify an overflow.
    Active,
}

pub(super) struct SourceFlow {
    pub(super) window: Window,
    host: Arc<dyn SourceHost>,
    budget: WaitBudget,
    filters: Vec<String>,
    has_point_to_point: bool,
    active_topics: BTreeMap<String, Instant>,
    /// The last search for delayed clients. Its result is reused, because it can scan all subscriptions.
    searches: BTreeMap<Scope, (bool, Instant)>,
}

impl SourceFlow {
    /// The `filters` cover the topics to which the source can publish.
    pub(super) fn new(host: Arc<dyn SourceHost>, limits: &SourceLimits, filters: Vec<String>) -> Self {
        let mut window = Window::new(limits.queue_messages, limits.queue_bytes);

        // A previous leader may have filled the queues.
        window.left = Capacity::ONE_MESSAGE;
        SourceFlow {
            window,
            host,
            budget: WaitBudget::new(Instant::now()),
            filters,
            has_point_to_point: false,
            active_topics: BTreeMap::new(),
            searches: BTreeMap::new(),
        }
    }

    /// A source with variable topics that addresses one client may address any other.
    pub(super) fn record_batch(&mut self, messages: &[Arc<Message>]) {
        if !self.has_point_to_point && messages.iter().any(|message| message.topic.split('/').nth(1) == Some("p2p")) {
            self.has_point_to_point = true;
            if self.filters.iter().any(|filter| filter.contains(['+', '#'])) {
                self.filters.push(POINT_TO_POINT_FILTER.to_owned());
            }
        }
    }

    /// Waits only if the first of the `next` messages is for a congested subscriber.
    pub(super) async fn wait_until_open(&mut self, next: &[Arc<Message>], waits: &mut Waits) {
        if self.window.is_open() {
            return;
        }

        if self.congested(self.window.topics_to_check()).await.is_empty() {
            self.window.open([]);
            waits.record_full_window();
            return;
        }

        self.window.open(self.window.topics_to_check().into_iter().take(WATCHED_MAX));
        let started = Instant::now();
        self.record_active(next, started);
        self.budget.advance(started);

        let first_topics = |count: usize| queued_topics(next.iter().take(count).map(Arc::as_ref));
        let mut polled_at = started;
        let mut congested = self.congested(first_topics(1)).await;
        while let Some(subscriber) = self.awaited(&congested).await {
            if started.elapsed() >= WAIT_MAX {
                self.window.left = self.window.min_share();
                return;
            }

            sleep((started.elapsed() / POLL_DELAY_DIVISOR).clamp(FIRST_POLL_DELAY, POLL_DELAY_MAX)).await;
            waits.record(polled_at, waiting_for(&subscriber));

            let waited = std::mem::replace(&mut polled_at, Instant::now()).elapsed();
            congested = self.record_wait(first_topics(1), &congested, waited).await;

            if let Some(problem) = waits.problem() {
                self.host.store_health(Health::Failing(problem)).await;
            }
        }

        // The window ends before the next message that must wait.
        let mut count = self.window.left.messages.min(next.len());
        while count > 1 && self.awaited(&self.congested(first_topics(count)).await).await.is_some() {
            count /= 2;
        }

        self.window.left.messages = count;
    }

    fn record_active(&mut self, messages: &[Arc<Message>], now: Instant) {
        self.active_topics.retain(|_, seen_at| now - *seen_at < ACTIVE_FOR);
        for message in messages {
            if let Some(seen_at) = self.active_topics.get_mut(&message.topic) {
                *seen_at = now;
            } else if self.active_topics.len() < ACTIVE_TOPICS_MAX {
                self.active_topics.insert(message.topic.clone(), now);
            }
        }
    }

    async fn congested(&self, topics: Vec<String>) -> Queues {
        self.host.backlogs(topics, Vec::new()).await.iter().filter(|one| one.is_congested).map(queue_of).collect()
    }

    /// Returns one of the subscribers that the source must wait for.
    async fn awaited(&mut self, congested: &Queues) -> Option<ClientId> {
        let first = congested.keys().next()?;
        if let Some(covered) = congested.keys().find(|id| self.budget.covers(id)) {
            return Some(covered.clone());
        }
        let full = self.host.full_subscriber(congested.keys().cloned().collect()).await;
        let scope = if full.is_some() { Scope::Active } else { Scope::Possible };
        (!self.delays_others(scope, congested, CONTINUE_FOR).await).then(|| full.unwrap_or_else(|| first.clone()))
    }

    /// Accounts for a wait for the subscribers in `before`, and returns those that are congested now.
    async fn record_wait(&mut self, topics: Vec<String>, before: &Queues, waited: Duration) -> Queues {
        let watched = before.keys().filter(|id| self.budget.covers(id)).take(WATCHED_MAX).cloned().collect();
        let backlogs = self.host.backlogs(topics, watched).await;

        // An earlier search may have found the new subscriber itself, while it was idle.
        if before.keys().any(|id| !self.budget.knows(id)) {
            self.searches.clear();
        }

        let delays_others = self.delays_others(Scope::Possible, before, POLL_DELAY_MAX).await;
        let after: Queues = backlogs.iter().map(queue_of).collect();
        let consumed = before.iter().map(|(id, old)| (id, after.get(id).map_or(0, |new| old.saturating_sub(*new))));
        self.budget.advance(Instant::now());
        self.budget.record_wait(waited, &Vec::from_iter(consumed), delays_others);
        backlogs.iter().filter(|one| one.is_congested).map(queue_of).collect()
    }

    /// A client that was found within `found_age_max` still counts as delayed.
    async fn delays_others(&mut self, scope: Scope, congested: &Queues, found_age_max: Duration) -> bool {
        match self.searches.get(&scope) {
            Some((true, at)) if at.elapsed() < found_age_max => return true,
            Some((false, at)) if at.elapsed() < POLL_DELAY_MAX => return false,
            _ => {}
        }

        let filters = match scope {
            Scope::Possible => self.filters.clone(),
            Scope::Active => self.active_topics.keys().cloned().collect(),
        };
        let found = self.host.delays_others(filters, congested.keys().cloned().collect()).await;
        self.searches.insert(scope, (found, Instant::now()));
        found
    }
}

fn queue_of(backlog: &ClientBacklog) -> (ClientId, u64) {
    (backlog.client_id.clone(), backlog.messages + backlog.bytes / BYTES_PER_MESSAGE)
}
