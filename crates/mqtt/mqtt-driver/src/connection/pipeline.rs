//! Collects the SUBSCRIBE or UNSUBSCRIBE packets that a client has sent in a row, so that they share one commit.
//!
//! A packet waits only for a successor that has arrived completely, so no timer is needed.

use crate::connection::retained_wait::WAITING_SUBSCRIBES_MAX;
use rollcall_broker::PreparedSubscribe;
use rollcall_session::{Event, RequestedSubscription, SubscribeResult};
use std::{
    collections::VecDeque,
    num::{NonZeroU16, NonZeroU32},
};

/// The size of the requests that share one commit. The last packet may exceed it.
const BYTES_MAX: usize = 256 << 10;
/// What a filter counts beside its text.
const FILTER_OVERHEAD_BYTES: usize = 64;

/// What the SUBACK needs from its SUBSCRIBE.
pub(crate) struct UnansweredSubscribe {
    pub(crate) packet_id: NonZeroU16,
    pub(crate) subscription_id: Option<NonZeroU32>,
    pub(crate) filters: Vec<RequestedSubscription>,
}

/// It exists only while the next packet continues the run.
#[derive(Default)]
pub(crate) struct Pipeline {
    subscribes: Run<(UnansweredSubscribe, PreparedSubscribe)>,
    unsubscribes: Run<Event>,
}

struct Run<T> {
    /// The packets in a row so far, including those that were handled.
    length: usize,
    waiting: Vec<T>,
    bytes: usize,
}

impl<T> Default for Run<T> {
    fn default() -> Self {
        Run { length: 0, waiting: Vec::new(), bytes: 0 }
    }
}

impl<T> Run<T> {
    /// Returns the packets to handle now, or `None` if they wait for the next one.
    fn add(&mut self, packet: T, bytes: usize, may_wait: bool) -> Option<Vec<T>> {
        self.length += 1;
        self.bytes += bytes;
        self.waiting.push(packet);

        if may_wait && self.bytes < BYTES_MAX {
            return None;
        }

        self.bytes = 0;
        Some(std::mem::take(&mut self.waiting))
    }
}

impl Pipeline {
    pub(crate) fn add_subscribe(
        &mut self,
        packet: UnansweredSubscribe,
        prepared: PreparedSubscribe,
        user_properties: &[(String, String)],
        successors: usize,
    ) -> Option<(Vec<UnansweredSubscribe>, Vec<PreparedSubscribe>)> {
        let property_bytes: usize = user_properties.iter().map(|(name, value)| name.len() + value.len()).sum();
        let bytes = packet.filters.iter().map(|one| one.filter.len() + property_bytes + FILTER_OVERHEAD_BYTES).sum();

        // In a short run, each packet gets its retained messages before the next SUBACK.
        let is_long = self.subscribes.length + successors >= usize::from(WAITING_SUBSCRIBES_MAX);
        let may_wait = is_long && successors > 0;

        Some(self.subscribes.add((packet, prepared), bytes, may_wait)?.into_iter().unzip())
    }

    /// The filters are already removed, so only the response waits.
    pub(crate) fn add_unsubscribe(
        &mut self,
        response: Event,
        filters: &[String],
        may_wait: bool,
    ) -> Option<VecDeque<Event>> {
        let bytes = filters.iter().map(|filter| filter.len() + FILTER_OVERHEAD_BYTES).sum();
        self.unsubscribes.add(response, bytes, may_wait).map(VecDeque::from)
    }
}

/// Divides the results of all filters among their packets.
pub(crate) fn subscribe_responses(packets: Vec<UnansweredSubscribe>, results: Vec<SubscribeResult>) -> VecDeque<Event> {
    let mut results = results.into_iter();
    let respond = |UnansweredSubscribe { packet_id, subscription_id, filters }| {
        let results = results.by_ref().take(filters.len()).collect();
        Event::Subscribed { packet_id, subscription_id, filters, results }
    };

    packets.into_iter().map(respond).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_ends_with_its_last_packet_or_at_its_size() {
        let mut run = Run::default();
        let packets = [(1, 9, true), (2, BYTES_MAX, true), (3, 9, true), (4, 9, false)];

        let handled = packets.map(|(packet, bytes, may_wait)| run.add(packet, bytes, may_wait));

        assert_eq!(handled, [None, Some(vec![1, 2]), None, Some(vec![3, 4])]);
    }
}
