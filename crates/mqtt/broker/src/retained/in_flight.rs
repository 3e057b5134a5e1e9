//! Keeps a stored message from overtaking earlier messages of its topic that are still in flight.
//!
//! Publishes are pipelined, so the store can hold a topic's third value before the first is routed. Only the
//! publisher's node knows that, so a subscription that has read a recent value asks every node.

use crate::{
    peers::{
        PEER_REQUEST_TIMEOUT, PeerCallResult, PeerClient, call_peer,
        wire::{PeerReply, PeerRequest},
    },
    rounds::Rounds,
};
use futures_util::future::join_all;
use parking_lot::Mutex;
use rollcall_types::NodeId;
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{sync::Notify, time::timeout};

/// The time that a retained message normally needs at most from its commit to its subscribers.
pub(super) const LIVE_DELIVERY_WINDOW: Duration = Duration::from_millis(100);
/// A node with more delayed topics reports that any topic may be delayed.
const REPORTED_TOPICS_MAX: usize = 4096;

/// A message's topic, and its number in the order of arrival.
type Key = (Arc<str>, u64);
type Topics = BTreeSet<Arc<str>>;

/// The topics whose stored message must wait. `None` stands for all, because a node did not reply.
#[derive(Clone, Default)]
struct DelayedTopics(Option<Arc<Topics>>);

impl DelayedTopics {
    fn contains(&self, topic: &str) -> bool {
        self.0.as_ref().is_none_or(|topics| topics.contains(topic))
    }
}

/// The retained or queued messages that this node has not yet delivered. The publishers' queues bound them.
pub(crate) struct InFlight {
    peers: PeerClient,
    messages: Mutex<BTreeSet<Key>>,
    next_number: AtomicU64,
    removed: Notify,
    checks: Rounds<DelayedTopics>,
    waits: Rounds<DelayedTopics>,
}

/// A message is in flight until this is dropped.
pub(crate) struct InFlightGuard {
    all: Arc<InFlight>,
    key: Key,
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.all.messages.lock().remove(&self.key);
        self.all.removed.notify_waiters();
    }
}

impl InFlight {
    pub(super) fn new(peers: PeerClient) -> Arc<Self> {
        Arc::new(InFlight {
            peers,
            messages: Mutex::default(),
            next_number: AtomicU64::new(0),
            removed: Notify::new(),
            checks: Rounds::default(),
            waits: Rounds::default(),
        })
    }

    /// Call it before the message enters the store's queue.
    pub(crate) fn track(self: &Arc<Self>, topic: &str) -> Arc<InFlightGuard> {
        let key: Key = (topic.into(), self.next_number.fetch_add(1, Ordering::Relaxed));
        self.messages.lock().insert(key.clone());
        Arc::new(InFlightGuard { all: self.clone(), key })
    }

    /// Call it after a read. Returns the wanted topics on which an older message may still follow the one that was read.
    pub(super) async fn delayed<'a>(
        &self,
        mut topics: Vec<&'a str>,
        is_wanted: impl Fn(&str) -> bool,
    ) -> BTreeSet<&'a str> {
        // First ask all nodes, without waiting, which topics have a replaced message in flight.
        let busy_topics = self.checks.after(self.checks.latest(), self.flush_cluster(false)).await;
        topics.retain(|topic| busy_topics.contains(topic) && is_wanted(topic));

        // If one of `topics` is busy and all nodes have replied, ask again. This time each node waits briefly for its
        // messages to be delivered.
        if !topics.is_empty() && busy_topics.0.is_some() {
            let delayed = self.waits.after(self.waits.latest(), self.flush_cluster(true)).await;
            topics.retain(|topic| delayed.contains(topic));
        }

        BTreeSet::from_iter(topics)
    }

    async fn flush_cluster(&self, waits: bool) -> DelayedTopics {
        let (local, remote) = tokio::join!(self.flush_local(waits), self.flush_peers(waits));
        DelayedTopics(remote.map(|remote| Arc::new(remote.into_iter().chain(local).collect())))
    }

    async fn flush_peers(&self, waits: bool) -> Option<Topics> {
        let mut delayed = Topics::new();
        let Some(links) = self.peers.links.as_deref() else { return Some(delayed) };

        let request = PeerRequest::FlushReplaced { to: links.local_node_id(), waits };
        let call = |node| call_peer(links, node, &request, PEER_REQUEST_TIMEOUT);
        for reply in join_all(Vec::from_iter(links.live_peers().into_iter().map(call))).await {
            match reply {
                PeerCallResult::Replied(PeerReply::DelayedTopics(topics)) => delayed.extend(topics),
                PeerCallResult::Refused => {}
                PeerCallResult::Replied(_) | PeerCallResult::NoReply => return None,
            }
        }

        Some(delayed)
    }

    pub(crate) async fn handle_flush(&self, to: NodeId, waits: bool) -> PeerReply {
        let delayed = self.flush_local(waits).await;
        // A QoS 0 message counts as delivered once it is queued for the link.
        if let Some(links) = self.peers.links.as_ref() {
            links.flush(to).await;
        }
        if delayed.len() > REPORTED_TOPICS_MAX { PeerReply::Unavailable } else { PeerReply::DelayedTopics(delayed) }
    }

    /// Returns the topics of the messages that have a successor by now, and are not delivered during the wait.
    async fn flush_local(&self, should_wait: bool) -> Topics {
        let replaced = self.replaced();
        let is_in_flight = |key: &Key| self.messages.lock().contains(key);
        let wait_until_delivered = async {
            for key in &replaced {
                loop {
                    let removed = self.removed.notified();
                    if !is_in_flight(key) {
                        break;
                    }
                    removed.await;
                }
            }
        };

        if should_wait {
            let _ = timeout(LIVE_DELIVERY_WINDOW, wait_until_delivered).await;
        }

        replaced.iter().filter(|key| is_in_flight(key)).map(|(topic, _)| topic.clone()).collect()
    }

    /// Returns the messages in flight for which a later message on the same topic is also in flight.
    fn replaced(&self) -> Vec<Key> {
        let messages = self.messages.lock();
        let pairs = messages.iter().zip(messages.iter().skip(1));
        pairs.filter(|(key, next)| key.0 == next.0).map(|(key, _)| key.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_topic_with_a_replaced_message_in_flight_is_delayed() {
        let in_flight = InFlight::new(PeerClient { links: None });
        let _messages = ["burst", "single", "burst"].map(|topic| in_flight.track(topic));
        assert_eq!(in_flight.delayed(vec!["burst", "single"], |_| true).await, ["burst"].into());
        let start = tokio::time::Instant::now();
        assert!(in_flight.delayed(vec!["single"], |_| true).await.is_empty());
        assert_eq!(start.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_flush_does_not_wait_for_the_later_messages_of_a_stream() {
        let in_flight = InFlight::new(PeerClient { links: None });
        let first = in_flight.track("stream");
        let _second = in_flight.track("stream");
        let advance = async {
            drop(first);
            in_flight.track("stream")
        };

        let (delayed, _third) = tokio::join!(in_flight.delayed(vec!["stream"], |_| true), advance);
        assert!(!delayed.contains("stream"));
    }
}
