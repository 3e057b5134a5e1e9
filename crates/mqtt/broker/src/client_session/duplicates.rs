//! Recognizes the second copy of a message that reaches a session both directly and through its inbox.

use crate::recent_set::RecentSet;
use rollcall_session::Delivery;
use rollcall_types::{BootTime, QoS};

/// How long after a subscription change the second copy is expected.
const RETENTION_MS: u64 = 60_000;
/// A message is remembered for at least this many later ones.
const MESSAGES_MAX: usize = 16_384;

#[derive(Default)]
pub(crate) struct DuplicateFilter(Option<Box<SentMessages>>);

#[derive(Default)]
struct SentMessages {
    until: BootTime,
    /// Each message id, with whether it was sent directly.
    ids: RecentSet<MESSAGES_MAX>,
}

impl DuplicateFilter {
    pub(crate) fn start(&mut self, now: BootTime) {
        self.0.get_or_insert_default().until = now.plus_ms(RETENTION_MS);
    }

    /// Records a message that is about to be sent. Returns true if the other path has sent it already.
    pub(crate) fn is_duplicate(&mut self, delivery: &Delivery, now: BootTime) -> bool {
        self.0.take_if(|sent| sent.until <= now);
        let Some(sent) = self.0.as_mut().filter(|_| delivery.group.is_none()) else { return false };
        let Some(id) = delivery.message.properties.trace_id() else { return false };

        // The retained store keeps the ids of the message history, and every SUBSCRIBE gets its own copy.
        if delivery.retain && id.time().unix_ms() > 0 {
            return false;
        }

        let is_direct = delivery.qos == QoS::AtMostOnce;
        if sent.ids.remove((id, !is_direct)) {
            return true;
        }

        if !sent.ids.remove((id, is_direct)) {
            sent.ids.insert((id, is_direct));
        }

        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::{Message, MessageId, MessageProperties};
    use std::sync::Arc;

    #[test]
    fn the_second_path_is_a_duplicate_unless_the_retained_store_sends_it() {
        for (unix_ms, retain, expected) in [(0, false, true), (0, true, true), (1, false, true), (1, true, false)] {
            let mut filter = DuplicateFilter::default();
            let mut properties = MessageProperties::default();
            let now = BootTime(0);
            properties.set_trace_id(MessageId::new(unix_ms, 0, 1));

            let message =
                Arc::new(Message { topic: "t".into(), payload: Vec::new(), qos: QoS::AtLeastOnce, retain, properties });
            let delivery = |qos| Delivery { retain, ..Delivery::new(message.clone(), qos, now) };
            filter.start(now);
            assert!(!filter.is_duplicate(&delivery(QoS::AtLeastOnce), now));
            assert_eq!(filter.is_duplicate(&delivery(QoS::AtMostOnce), now), expected);
        }
    }
}
