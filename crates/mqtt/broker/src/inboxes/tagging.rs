//! Gives QoS 1 and 2 messages an id while a subscription to them changes its delivery path, so that the subscriber's
//! node recognizes a message that arrives on both paths. The id travels as the trace id, with a time of 0.

use crate::subscriptions::overlap::may_overlap;
use parking_lot::Mutex;
use rollcall_types::{Message, MessageId, QoS};
use std::{
    collections::VecDeque,
    hash::{BuildHasher as _, RandomState},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;

/// Beyond this many filters, all messages are tagged.
const FILTERS_MAX: usize = 16;

pub(crate) struct MessageTagger {
    is_active: AtomicBool,
    /// The filters with the ends of their periods, oldest first, and the last id.
    state: Mutex<(VecDeque<TaggedFilter>, u64)>,
}

/// `None` matches every topic.
type TaggedFilter = (Option<String>, Instant);

impl MessageTagger {
    pub(crate) fn new() -> Self {
        // A random start keeps the ids of different nodes apart.
        let last_id = RandomState::new().hash_one(());
        MessageTagger { is_active: AtomicBool::new(false), state: Mutex::new((VecDeque::new(), last_id)) }
    }

    /// Tags the messages that match these filters during the next `period`.
    pub(crate) fn start(&self, new_filters: &[String], period: Duration) {
        let (filters, _) = &mut *self.state.lock();
        let until = Instant::now() + period;
        if filters.len() + new_filters.len() > FILTERS_MAX {
            *filters = [(None, until)].into();
        } else {
            filters.extend(new_filters.iter().map(|filter| (Some(filter.clone()), until)));
        }

        self.is_active.store(true, Ordering::Release);
    }

    /// Returns a copy with an id, if the message needs one.
    #[inline]
    pub(crate) fn tag(&self, message: &Message) -> Option<Arc<Message>> {
        if !self.is_active.load(Ordering::Acquire)
            || message.qos == QoS::AtMostOnce
            || message.properties.trace_id().is_some()
        {
            return None;
        }

        let id = self.next_id(&message.topic)?;
        let mut tagged = message.clone();
        tagged.properties.set_trace_id(id);
        Some(Arc::new(tagged))
    }

    /// Returns a new id if the topic matches a filter whose period has not ended.
    fn next_id(&self, topic: &str) -> Option<MessageId> {
        let (filters, last_id) = &mut *self.state.lock();
        let now = Instant::now();
        filters.retain(|(_, until)| *until > now);
        self.is_active.store(!filters.is_empty(), Ordering::Release);

        let is_match =
            filters.iter().any(|(filter, _)| filter.as_ref().is_none_or(|filter| may_overlap(filter, topic)));
        if !is_match {
            return None;
        }

        *last_id = last_id.wrapping_add(1);
        Some(MessageId::new(0, 0, *last_id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn matching_topics_get_distinct_ids_for_a_limited_time() {
        let tagger = MessageTagger::new();
        let period = Duration::from_secs(10);
        tagger.start(&["a/+/#".to_owned()], period);
        assert_ne!(tagger.next_id("a/b"), tagger.next_id("a/b"));
        assert_eq!([tagger.next_id("a"), tagger.next_id("b/b")], [None, None]);

        tagger.start(&vec!["c".to_owned(); FILTERS_MAX], period);
        assert!(tagger.next_id("b/b").is_some());

        tokio::time::advance(period).await;
        assert_eq!(tagger.next_id("a/b"), None);
    }
}
