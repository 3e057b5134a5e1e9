//! Sums the bytes of one batch, so that the node's atomic counters change once for all its packets.

use rollcall_broker::TrafficCounters;
use std::{cell::Cell, sync::Arc};

/// The bytes of whole packets, and those of the payloads among them.
#[derive(Default)]
pub(super) struct PendingBytes {
    packets: Cell<usize>,
    payloads: Cell<usize>,
}

impl PendingBytes {
    #[inline]
    pub(super) fn add(&self, packet_bytes: usize, payload_bytes: usize) {
        self.packets.update(|sum| sum + packet_bytes);
        self.payloads.update(|sum| sum + payload_bytes);
    }
}

pub(super) struct PendingTraffic {
    counters: Arc<TrafficCounters>,
    pub(super) received: PendingBytes,
    pub(super) sent: PendingBytes,
}

impl PendingTraffic {
    pub(super) fn new(counters: Arc<TrafficCounters>) -> Self {
        PendingTraffic { counters, received: PendingBytes::default(), sent: PendingBytes::default() }
    }

    #[inline]
    pub(super) fn report(&self) {
        self.counters.received.add(self.received.packets.take(), self.received.payloads.take());
        self.counters.sent.add(self.sent.packets.take(), self.sent.payloads.take());
    }
}

impl Drop for PendingTraffic {
    fn drop(&mut self) {
        self.report();
    }
}
