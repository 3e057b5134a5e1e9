//! The policy of a republish sink for a congested subscriber: its topics stay in the spool, and the others continue.

use crate::window::{Capacity, POLL_DELAY_MAX, WAIT_MAX, Window, queued_topics};
use rollcall_inbox::CongestedTopic;
use rollcall_types::{ClientId, Message, QoS};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// A congested queue gets the window's minimum share once per period, up to a pressure that leaves space for that.
const MIN_SHARE_PERIOD: Duration = Duration::from_secs(1);
const MIN_SHARE_PRESSURE_MAX: u32 = 750;

pub(crate) struct SinkFlow {
    pub(crate) window: Window,
    /// The congested subscribers of the last check. Unknown at first, because a previous leader may have filled queues.
    subscribers: Option<BTreeSet<ClientId>>,
    min_shares: HashMap<ClientId, Capacity>,
    min_shares_since: Instant,
}

impl SinkFlow {
    pub(crate) fn new(window: Window) -> Self {
        SinkFlow { window, subscribers: None, min_shares: HashMap::new(), min_shares_since: Instant::now() }
    }

    /// Opens the window. Returns the indexes of the `next` messages that must wait, the first of each topic, with their
    /// subscribers.
    pub(crate) async fn open<F: Future<Output = (Vec<CongestedTopic>, bool)>>(
        &mut self,
        next: &[&Message],
        find_congested: impl Fn(Vec<String>) -> F,
    ) -> Vec<(usize, ClientId)> {
        if self.subscribers.as_ref().is_some_and(BTreeSet::is_empty) {
            if self.window.is_open() {
                return Vec::new();
            }

            if find_congested(self.window.topics_to_check()).await.0.is_empty() {
                self.window.open([]);
                return Vec::new();
            }
        }

        let mut topics = BTreeSet::from_iter(self.window.topics_to_check());
        topics.extend(queued_topics(next.iter().copied()));

        let started = Instant::now();
        loop {
            let (congested, is_complete) = find_congested(Vec::from_iter(topics.clone())).await;
            let topic_of: BTreeMap<_, _> = congested.iter().map(|one| (&one.client_id, &one.topic)).collect();

            // A subscriber that seems to have recovered may be on a node that has not responded.
            let is_reliable = is_complete || self.subscribers.iter().flatten().all(|id| topic_of.contains_key(id));
            if is_reliable || started.elapsed() >= WAIT_MAX {
                self.window.open(topic_of.values().copied().cloned());
                self.subscribers = Some(topic_of.into_keys().cloned().collect());
                return self.select_waiting(next, &congested);
            }

            sleep(POLL_DELAY_MAX).await;
        }
    }

    fn select_waiting(&mut self, next: &[&Message], congested: &[CongestedTopic]) -> Vec<(usize, ClientId)> {
        if self.min_shares_since.elapsed() >= MIN_SHARE_PERIOD {
            self.min_shares = HashMap::new();
            self.min_shares_since = Instant::now();
        }

        let mut by_topic: HashMap<_, _> = congested.iter().map(|one| (&one.topic, one)).collect();
        let mut waiting = Vec::new();
        for (index, message) in next.iter().enumerate().filter(|(_, message)| message.qos > QoS::AtMostOnce) {
            let Some(found) = by_topic.get(&message.topic) else { continue };
            let share = self.min_shares.entry(found.client_id.clone()).or_insert(self.window.min_share());
            if share.is_left() && found.pressure < MIN_SHARE_PRESSURE_MAX {
                share.spend(message);
            } else {
                waiting.push((index, found.client_id.clone()));
                by_topic.remove(&message.topic);
            }
        }

        waiting
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::MessageProperties;
    use std::cell::Cell;

    /// Its window is two messages.
    fn flow() -> SinkFlow {
        SinkFlow::new(Window::new(8, 1 << 20))
    }

    fn message(topic: &str) -> Message {
        let qos = QoS::AtLeastOnce;
        let properties = MessageProperties::default();
        Message { topic: topic.to_owned(), payload: Vec::new(), qos, retain: false, properties }
    }

    /// Returns the waiting indexes and the number of queries. A topic that is a number is congested with that pressure.
    async fn open(flow: &mut SinkFlow, topics: &[&str]) -> (Vec<usize>, usize) {
        let messages = Vec::from_iter(topics.iter().copied().map(message));
        let queries = Cell::new(0);

        let congested = |topic: String| {
            Some(CongestedTopic { pressure: topic.parse().ok()?, client_id: ClientId::new(&topic).ok()?, topic })
        };
        let find = |topics: Vec<String>| {
            queries.set(queries.get() + 1);
            std::future::ready((topics.into_iter().filter_map(congested).collect(), true))
        };

        let waiting = flow.open(&Vec::from_iter(&messages), find).await;
        (waiting.into_iter().map(|(index, _)| index).collect(), queries.get())
    }

    #[tokio::test]
    async fn a_missing_response_does_not_end_a_congestion() {
        let mut flow = flow();
        let queries = Cell::new(0);
        open(&mut flow, &["900"]).await;
        let find = |_| std::future::ready((Vec::new(), queries.replace(queries.get() + 1) > 0));
        assert!(flow.open(&[&message("900")], find).await.is_empty());
        assert_eq!(queries.get(), 2);
    }

    #[tokio::test]
    async fn only_congested_topics_wait_and_a_queue_with_space_gets_a_small_share() {
        assert_eq!(open(&mut flow(), &["900", "ok", "900", "100", "100", "ok"]).await, (vec![0, 4], 1));
    }

    #[tokio::test]
    async fn a_window_needs_one_query_until_a_subscriber_is_congested() {
        let mut flow = flow();
        for (topic, queries) in [("ok", 1), ("ok", 0), ("900", 1), ("900", 0), ("ok", 2), ("ok", 1)] {
            assert_eq!(open(&mut flow, &[topic]).await, (Vec::new(), queries));
            flow.window.add(&message(topic));
        }
        assert_eq!(open(&mut flow, &["900"]).await, (vec![0], 1));
    }
}
