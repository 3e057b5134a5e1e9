//! Counts the bytes of MQTT packets. Each listener thread has its own counters, so counting causes no contention.

use rollcall_contracts::PacketCounts;
use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering},
};

/// Threads beyond this number share their counters with another thread.
const SHARDS: usize = 64;

static NEXT_SHARD: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static SHARD: usize = NEXT_SHARD.fetch_add(1, Ordering::Relaxed) % SHARDS;
}

/// The byte counts of one thread, in a cache line of their own.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct TrafficCounters {
    pub received: ByteCounters,
    pub sent: ByteCounters,
}

/// The byte counts of one direction.
#[derive(Debug, Default)]
pub struct ByteCounters {
    packets: AtomicU64,
    payloads: AtomicU64,
}

/// The sums over all threads for one direction.
#[derive(Clone, Copy, Default)]
pub(crate) struct ByteTotals {
    pub(crate) packets: u64,
    pub(crate) payloads: u64,
}

pub(crate) struct Traffic([Arc<TrafficCounters>; SHARDS]);

impl ByteCounters {
    /// Adds the bytes of whole packets, and those of the payloads among them.
    #[inline]
    pub fn add(&self, packet_bytes: usize, payload_bytes: usize) {
        for (counter, bytes) in [(&self.packets, packet_bytes), (&self.payloads, payload_bytes)] {
            if bytes > 0 {
                counter.fetch_add(bytes as u64, Ordering::Relaxed);
            }
        }
    }
}

/// The counts of one connection in one direction.
#[derive(Debug, Default)]
pub struct PacketCounters {
    messages: AtomicU64,
    packets: AtomicU64,
    bytes: AtomicU64,
}

impl PacketCounters {
    /// Only the connection's task may call this: with one writer, counting needs no atomic addition.
    #[inline]
    pub fn add_packet(&self, bytes: usize, is_publish: bool) {
        let add = |counter: &AtomicU64, n: u64| counter.store(counter.load(Ordering::Relaxed) + n, Ordering::Relaxed);
        add(&self.messages, u64::from(is_publish));
        add(&self.packets, 1);
        add(&self.bytes, bytes as u64);
    }

    pub(crate) fn counts(&self) -> PacketCounts {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        PacketCounts { messages: read(&self.messages), packets: read(&self.packets), bytes: read(&self.bytes) }
    }
}

impl Traffic {
    pub(crate) fn new() -> Self {
        Traffic(std::array::from_fn(|_| Arc::default()))
    }

    pub(super) fn of_this_thread(&self) -> Arc<TrafficCounters> {
        self.0[SHARD.with(|shard| *shard)].clone()
    }

    pub(crate) fn totals(&self, direction: fn(&TrafficCounters) -> &ByteCounters) -> ByteTotals {
        self.0.iter().map(|shard| direction(shard)).fold(ByteTotals::default(), |sum, one| ByteTotals {
            packets: sum.packets + one.packets.load(Ordering::Relaxed),
            payloads: sum.payloads + one.payloads.load(Ordering::Relaxed),
        })
    }
}
