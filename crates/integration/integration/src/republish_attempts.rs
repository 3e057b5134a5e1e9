//! Decides how a republish sink publishes a record that an earlier attempt may have published already.

use rollcall_broker::RepublishMode;
use rollcall_inbox::RecordSequence;
use rollcall_types::{Message, QoS};
use std::{
    collections::HashSet,
    hash::{BuildHasher as _, RandomState},
    sync::Arc,
};

/// A sink repeats records only at its start, so later topics do not matter.
const RETAINED_TOPICS_MAX: usize = 16_384;

#[derive(Default)]
pub(crate) struct Attempts {
    /// A stream, and the sequence number before which its records have left the spools.
    removed_before: (String, u64),
    has_qos_2: bool,
    /// The hashes of the topics whose retained message a repeated record may have replaced.
    retained_topics: HashSet<u64>,
    hasher: RandomState,
}

impl Attempts {
    pub(crate) fn set_removed_before(&mut self, stream: &str, sequence: u64) {
        self.removed_before = (stream.to_owned(), sequence);
    }

    /// From the first QoS 2 message on, QoS 1 takes the same path, so that neither overtakes the other.
    pub(crate) fn record_batch(&mut self, mut levels: impl Iterator<Item = QoS>) {
        self.has_qos_2 = self.has_qos_2 || levels.any(|qos| qos == QoS::ExactlyOnce);
    }

    pub(crate) fn sequence(&self, stream: &Arc<str>, number: u64) -> RecordSequence {
        let removed_before = if self.removed_before.0 == **stream { self.removed_before.1 } else { 0 };
        RecordSequence { stream: stream.clone(), number, removed_before }
    }

    /// Returns `None` if nothing is left to do.
    pub(crate) fn mode(&mut self, message: &Message, is_committed: bool) -> Option<RepublishMode> {
        let topic = message.retain.then(|| self.hasher.hash_one(&message.topic));
        if is_committed {
            return topic
                .is_some_and(|topic| self.retained_topics.contains(&topic))
                .then_some(RepublishMode::RetainOnly);
        }

        if self.retained_topics.len() < RETAINED_TOPICS_MAX {
            self.retained_topics.extend(topic);
        }

        let is_once = self.has_qos_2 && message.qos > QoS::AtMostOnce;
        Some(if is_once { RepublishMode::ExactlyOnce } else { RepublishMode::AtLeastOnce })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::MessageProperties;

    fn retained(topic: &str, qos: QoS) -> Message {
        Message {
            topic: topic.to_owned(),
            payload: Vec::new(),
            qos,
            retain: true,
            properties: MessageProperties::default(),
        }
    }

    #[test]
    fn qos_1_follows_the_path_of_qos_2() {
        let mut attempts = Attempts::default();
        let modes = [QoS::AtLeastOnce, QoS::ExactlyOnce, QoS::AtLeastOnce, QoS::AtMostOnce].map(|qos| {
            attempts.record_batch([qos].into_iter());
            attempts.mode(&retained("a", qos), false) == Some(RepublishMode::ExactlyOnce)
        });
        assert_eq!(modes, [false, true, true, false]);
    }

    #[test]
    fn a_committed_message_is_retained_again_only_after_a_repeated_one_of_its_topic() {
        let mut attempts = Attempts::default();
        attempts.mode(&retained("a", QoS::AtMostOnce), false);
        let modes = ["a", "b"].map(|topic| attempts.mode(&retained(topic, QoS::ExactlyOnce), true));
        assert_eq!(modes, [Some(RepublishMode::RetainOnly), None]);
    }

    #[test]
    fn the_removed_records_of_another_stream_do_not_count() {
        let mut attempts = Attempts::default();
        attempts.set_removed_before("old", 5);
        assert_eq!(["old", "new"].map(|stream| attempts.sequence(&stream.into(), 7).removed_before), [5, 0]);
    }
}
