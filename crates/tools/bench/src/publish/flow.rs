//! State shared by publishers and subscribers: counts of sent, delivered and acknowledged messages, used for flow
//! control.

use super::payload::{HEADER_BYTES, PayloadFormat};
use crate::latency::Latencies;
use std::{
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::sync::Notify;

/// Message counters of one publisher. They guard no other data, so relaxed memory ordering is enough.
#[derive(Debug, Default)]
pub(super) struct PublisherCounters {
    pub(super) sent: AtomicU64,
    pub(super) delivered: AtomicU64,
    pub(super) acknowledged: AtomicU64,
    /// Notified when a message is delivered or acknowledged.
    pub(super) progressed: Notify,
}

/// Benchmark state that all publisher and subscriber tasks share.
pub(super) struct Shared {
    pub(super) begin: Instant,
    pub(super) warm_up_end: Instant,
    /// Publishers stop sending at this time.
    pub(super) end: Instant,
    pub(super) publisher_counters: Vec<PublisherCounters>,
    /// Number of subscribers that must receive each message.
    pub(super) deliveries_per_message: u64,
    /// Maximum messages in flight per publisher. A message is in flight until it is delivered to all subscribers and,
    /// at QoS 1 and 2, acknowledged.
    pub(super) window: u64,
    pub(super) qos: u8,
    pub(super) payload_bytes: usize,
    pub(super) payload_format: PayloadFormat,
    delivery_stats: Mutex<DeliveryStats>,
}

/// Deliveries recorded between `warm_up_end` and `end`.
pub(super) struct DeliveryStats {
    pub(super) latencies: Latencies,
    pub(super) deliveries: u64,
}

impl Shared {
    pub(super) fn new(
        (begin, warm_up_end, end): (Instant, Instant, Instant),
        publishers: usize,
        (deliveries_per_message, window): (u64, u64),
        (qos, payload_bytes, payload_format): (u8, usize, PayloadFormat),
        latencies: Latencies,
    ) -> Shared {
        let publisher_counters = (0..publishers).map(|_| PublisherCounters::default()).collect();
        let delivery_stats = Mutex::new(DeliveryStats { latencies, deliveries: 0 });
        Shared {
            begin,
            warm_up_end,
            end,
            publisher_counters,
            deliveries_per_message,
            window,
            qos,
            payload_bytes,
            payload_format,
            delivery_stats,
        }
    }

    pub(super) fn delivery_stats(&self) -> MutexGuard<'_, DeliveryStats> {
        self.delivery_stats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns how many more messages the publisher may send before it reaches its in-flight limit.
    pub(super) fn available_window(&self, flow: &PublisherCounters) -> u64 {
        let sent = flow.sent.load(Relaxed);
        let delivered = flow.delivered.load(Relaxed) / self.deliveries_per_message;
        let done = if self.qos > 0 { delivered.min(flow.acknowledged.load(Relaxed)) } else { delivered };
        (done + self.window).saturating_sub(sent)
    }

    /// Returns the number of outstanding deliveries and of outstanding acknowledgements, over all publishers.
    pub(super) fn outstanding(&self) -> (u64, u64) {
        let of = |flow: &PublisherCounters| {
            let sent = flow.sent.load(Relaxed);
            let acknowledged = if self.qos > 0 { flow.acknowledged.load(Relaxed) } else { sent };
            (
                (sent * self.deliveries_per_message).saturating_sub(flow.delivered.load(Relaxed)),
                sent.saturating_sub(acknowledged),
            )
        };

        self.publisher_counters.iter().map(of).fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
    }

    /// Writes the scheduled time and the publisher's number to the payload.
    pub(super) fn write_header(&self, payload: &mut [u8], due: Instant, publisher: u32) {
        let nanoseconds = u64::try_from((due - self.begin).as_nanos()).unwrap_or(u64::MAX);
        let mut header = [0; HEADER_BYTES];
        header[..8].copy_from_slice(&nanoseconds.to_be_bytes());
        header[8..].copy_from_slice(&publisher.to_be_bytes());
        self.payload_format.write_header(payload, header);
    }

    /// Returns a message's scheduled time and its publisher's counters, or `None` if the payload has no valid header.
    pub(super) fn parse_header(&self, payload: &[u8]) -> Option<(Instant, &PublisherCounters)> {
        let header = self.payload_format.read_header(payload)?;
        let (due, rest) = header.split_first_chunk()?;
        let publisher = u32::from_be_bytes(*rest.first_chunk()?);
        let due = self.begin.checked_add(Duration::from_nanos(u64::from_be_bytes(*due)))?;
        Some((due, self.publisher_counters.get(publisher as usize)?))
    }
}

#[cfg(test)]
mod tests {
    use super::{PayloadFormat, Shared};
    use crate::latency::Latencies;
    use std::{
        sync::atomic::Ordering::Relaxed,
        time::{Duration, Instant},
    };

    #[test]
    fn a_publisher_waits_for_every_copy_and_for_its_acknowledgement() {
        let now = Instant::now();
        let shared =
            Shared::new((now, now, now), 2, (3, 16), (1, 64, PayloadFormat::Binary), Latencies::new().unwrap());
        let flow = &shared.publisher_counters[1];
        assert_eq!(shared.available_window(flow), 16);

        flow.sent.store(16, Relaxed);
        flow.delivered.store(16 * 3 - 1, Relaxed);
        assert_eq!((shared.available_window(flow), shared.outstanding()), (0, (1, 16)));

        flow.acknowledged.store(4, Relaxed);
        assert_eq!((shared.available_window(flow), shared.outstanding()), (4, (1, 12)));

        let mut payload = [0; 64];
        let due = now + Duration::from_micros(5);
        shared.write_header(&mut payload, due, 1);
        assert!(shared.parse_header(&payload).is_some_and(|(at, of)| at == due && std::ptr::eq(of, flow)));
        assert!(shared.parse_header(&[9; 64]).is_none(), "of nobody");
        assert!(shared.parse_header(&[0; 11]).is_none(), "too short");
    }
}
