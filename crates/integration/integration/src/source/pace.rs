//! Decides which congested subscribers a source waits for.
//!
//! A wait is free if it delays no other client, or if the subscriber has credit, which it earns by consuming fast. Other
//! waits use one budget for all subscribers, so that a series of slow ones cannot add up. When that is spent, the
//! subscriber is exempted from pacing, and its queue grows. Once that is almost full, an idle subscription is no longer
//! reason enough to continue: the source must have messages for another client.

use super::SourceHost;
use rollcall_inbox::ClientBacklog;
use rollcall_types::{ClientId, Message};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

const BUDGET_MAX: Duration = Duration::from_millis(3_500);
/// The last part of the budget is for subscribers that have used less than `TRIAL`. A healthy one becomes congested as
/// soon as a slow one is exempted, and needs time to earn its first credit.
const BUDGET_RESERVE: Duration = Duration::from_secs(1);
const TRIAL: Duration = Duration::from_millis(400);
/// The budget grows by this fraction of the elapsed time, which covers subscribers that are about equally fast.
const REFILL_DIVISOR: u32 = 4;
/// A subscriber that consumes 500 messages a second never runs out of credit.
const CREDIT_PER_MESSAGE: Duration = Duration::from_millis(2);
const CREDIT_MAX: Duration = Duration::from_secs(1);
/// This many bytes count as one more message.
const BYTES_PER_MESSAGE: u64 = 8 << 10;
/// At the start of each period the source also waits for exempted subscribers, so that they can earn credit again.
const PROBE_PERIOD_MS: u128 = 5_000;
const PROBE_MS: u128 = 250;
/// The search for delayed clients can scan all subscriptions, so its result is reused for this long.
const SEARCH_INTERVAL: Duration = Duration::from_millis(250);
/// Exemptions hold this long after a delayed client was found, because it is busy while the source runs.
const EXEMPTION_HOLD: Duration = Duration::from_secs(2);
/// A subscriber is forgotten once it has not been congested for this long.
const FORGET_AFTER: Duration = Duration::from_secs(60);
/// A topic is active for this long after the source had a message for it.
const ACTIVE_FOR: Duration = Duration::from_secs(10);
const ACTIVE_TOPICS_MAX: usize = 64;
const WATCHED_MAX: usize = 256;
const POINT_TO_POINT_FILTER: &str = "+/p2p/#";

/// The queue length of each congested subscriber.
pub(super) type Congested = BTreeMap<ClientId, u64>;

struct Subscriber {
    credit: Duration,
    /// The budget that it has used since its credit was last full.
    used: Duration,
    is_exempt: bool,
    congested_at: Instant,
}

pub(super) struct Pace {
    /// Covers all topics of the source, because the records that a wait delays are mostly not fetched yet.
    filters: Vec<String>,
    has_point_to_point: bool,
    subscribers: BTreeMap<ClientId, Subscriber>,
    budget: Duration,
    started_at: Instant,
    refilled_at: Instant,
    pruned_at: Instant,
    /// The last search for delayed clients, and the last one that found any.
    searched_at: Option<Instant>,
    found_at: Option<Instant>,
    active_topics: BTreeMap<String, Instant>,
    /// Whether a wait delays a recipient of the active topics, and until when that result is reused.
    active_search: Option<(bool, Instant)>,
}

impl Pace {
    pub(super) fn new(filters: Vec<String>) -> Self {
        let now = Instant::now();
        Pace {
            filters,
            has_point_to_point: false,
            subscribers: BTreeMap::new(),
            budget: BUDGET_MAX,
            started_at: now,
            refilled_at: now,
            pruned_at: now,
            searched_at: None,
            found_at: None,
            active_topics: BTreeMap::new(),
            active_search: None,
        }
    }

    /// A source with variable topics that addresses one client may address any other.
    pub(super) fn record_topic(&mut self, topic: &str) {
        if !self.has_point_to_point && topic.split('/').nth(1) == Some("p2p") {
            self.has_point_to_point = true;
            if self.filters.iter().any(|filter| filter.contains(['+', '#'])) {
                self.filters.push(POINT_TO_POINT_FILTER.to_owned());
            }
        }
    }

    /// Records the messages that a wait would delay.
    pub(super) fn record_fetched(&mut self, messages: &[Arc<Message>]) {
        let now = Instant::now();
        self.active_topics.retain(|_, seen_at| now.duration_since(*seen_at) < ACTIVE_FOR);
        for message in messages {
            self.record_topic(&message.topic);
            if let Some(seen_at) = self.active_topics.get_mut(&message.topic) {
                *seen_at = now;
            } else if self.active_topics.len() < ACTIVE_TOPICS_MAX {
                self.active_topics.insert(message.topic.clone(), now);
            }
        }
    }

    pub(super) async fn congested(&mut self, host: &dyn SourceHost, topics: Vec<String>) -> Congested {
        let backlogs = if topics.is_empty() { Vec::new() } else { host.backlogs(topics, Vec::new()).await };
        self.track(&backlogs)
    }

    /// Returns one of the subscribers that the source must wait for.
    pub(super) async fn awaited(&mut self, host: &dyn SourceHost, congested: &Congested) -> Option<ClientId> {
        let first = congested.keys().next()?;
        if let Some(paced) = congested.keys().find(|id| self.is_paced(id)) {
            return Some(paced.clone());
        }
        let is_probing = self.started_at.elapsed().as_millis() % PROBE_PERIOD_MS < PROBE_MS;
        let holds = self.found_at.is_some_and(|at| at.elapsed() < EXEMPTION_HOLD);
        let continues = !is_probing && (holds || self.delays_others(host, congested, SEARCH_INTERVAL).await);
        if !continues {
            return Some(first.clone());
        }
        let slow: Vec<ClientId> = congested.keys().cloned().collect();
        let full = host.full_subscriber(slow.clone()).await?;
        (!self.has_messages_for_others(host, slow).await).then_some(full)
    }

    async fn has_messages_for_others(&mut self, host: &dyn SourceHost, slow: Vec<ClientId>) -> bool {
        if let Some((found, until)) = self.active_search
            && Instant::now() < until
        {
            return found;
        }
        let topics: Vec<String> = self.active_topics.keys().cloned().collect();
        let found = host.delays_others(topics, slow).await;
        let valid_for = if found { EXEMPTION_HOLD } else { SEARCH_INTERVAL };
        self.active_search = Some((found, Instant::now() + valid_for));
        found
    }

    /// Accounts for a wait for the subscribers in `before`, and returns those that are congested now.
    pub(super) async fn record_wait(
        &mut self,
        host: &dyn SourceHost,
        topics: Vec<String>,
        before: &Congested,
        waited: Duration,
    ) -> Congested {
        let watched: Vec<ClientId> = before.keys().filter(|id| self.is_paced(id)).take(WATCHED_MAX).cloned().collect();
        let backlogs = host.backlogs(topics, watched).await;
        let (overdrawn, congested) = (self.update_credits(before, &backlogs, waited), self.track(&backlogs));
        self.budget = (self.budget + self.refilled_at.elapsed() / REFILL_DIVISOR).min(BUDGET_MAX);
        self.refilled_at = Instant::now();
        // An exemption can lose messages, so it needs a current result.
        let age_max = if self.budget > BUDGET_RESERVE + waited { SEARCH_INTERVAL } else { Duration::ZERO };
        if !overdrawn.is_empty() && self.delays_others(host, before, age_max).await {
            self.budget = self.budget.saturating_sub(waited);
            for id in &overdrawn {
                if let Some(subscriber) = self.subscribers.get_mut(id) {
                    subscriber.used += waited;
                    let floor = if subscriber.used < TRIAL { Duration::ZERO } else { BUDGET_RESERVE };
                    subscriber.is_exempt = self.budget <= floor;
                }
            }
        }
        congested
    }

    fn is_paced(&self, id: &ClientId) -> bool {
        self.subscribers.get(id).is_none_or(|subscriber| !subscriber.is_exempt || !subscriber.credit.is_zero())
    }

    /// Returns the subscribers that have neither credit nor an exemption.
    fn update_credits(&mut self, before: &Congested, after: &[ClientBacklog], waited: Duration) -> Vec<ClientId> {
        let after: BTreeMap<_, _> = after.iter().map(|backlog| (&backlog.client_id, length_of(backlog))).collect();
        let mut overdrawn = Vec::new();
        for (id, length) in before {
            let Some(subscriber) = self.subscribers.get_mut(id) else { continue };
            let consumed = after.get(id).map_or(0, |left| length.saturating_sub(*left));
            let earned = CREDIT_PER_MESSAGE * u32::try_from(consumed).unwrap_or(u32::MAX);
            subscriber.credit = (subscriber.credit + earned).saturating_sub(waited).min(CREDIT_MAX);
            if subscriber.credit == CREDIT_MAX {
                (subscriber.used, subscriber.is_exempt) = (Duration::ZERO, false);
            }
            if subscriber.credit.is_zero() && !subscriber.is_exempt {
                overdrawn.push(id.clone());
            }
        }
        overdrawn
    }

    fn track(&mut self, backlogs: &[ClientBacklog]) -> Congested {
        let (now, mut congested) = (Instant::now(), Congested::new());
        if now.duration_since(self.pruned_at) >= FORGET_AFTER {
            self.subscribers.retain(|_, subscriber| now.duration_since(subscriber.congested_at) < FORGET_AFTER);
            self.pruned_at = now;
        }
        for backlog in backlogs.iter().filter(|backlog| backlog.is_congested) {
            let new = Subscriber { credit: Duration::ZERO, used: Duration::ZERO, is_exempt: false, congested_at: now };
            self.subscribers.entry(backlog.client_id.clone()).or_insert(new).congested_at = now;
            congested.insert(backlog.client_id.clone(), length_of(backlog));
        }
        congested
    }

    async fn delays_others(&mut self, host: &dyn SourceHost, congested: &Congested, age_max: Duration) -> bool {
        if self.searched_at.is_some_and(|at| at.elapsed() < age_max) {
            return self.found_at == self.searched_at;
        }
        let slow: Vec<ClientId> = congested.keys().cloned().collect();
        let found = host.delays_others(self.filters.clone(), slow).await;
        self.searched_at = Some(Instant::now());
        if found {
            self.found_at = self.searched_at;
        }
        found
    }
}

fn length_of(backlog: &ClientBacklog) -> u64 {
    backlog.messages + backlog.bytes / BYTES_PER_MESSAGE
}
