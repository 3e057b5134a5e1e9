//! Buffers this node's packets for the packet traces that are running. The node that serves the operator polls each
//! trace, and a trace that is no longer polled expires.

use crate::peers::wire::TracePage;
use parking_lot::{Mutex, RwLock};
use rollcall_contracts::{PacketFilter, TracedPacket, filter_matches, wall_clock};
use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};
use tokio::time::Instant;

const TRACES_MAX: usize = 32;
/// Further packets between two polls are only counted.
const PACKETS_PER_POLL_MAX: usize = 1000;
const POLL_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct PacketTraces {
    is_active: AtomicBool,
    traces: RwLock<Vec<Trace>>,
}

struct Trace {
    id: u64,
    filter: PacketFilter,
    expires_at: Instant,
    page: Mutex<TracePage>,
}

impl PacketTraces {
    /// Returns true if a trace is running. This is all that a packet costs otherwise.
    #[inline]
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Adds a packet to the traces that select it. `topics` are its topic or its filters. The packet's time is set here.
    pub fn record(&self, client_id: &str, topics: &[&str], describe: impl Fn() -> TracedPacket) {
        let now = Instant::now();
        let mut has_expired = false;
        for trace in self.traces.read().iter() {
            has_expired |= trace.expires_at <= now;
            if selects(&trace.filter, client_id, topics) {
                let mut page = trace.page.lock();
                if page.packets.len() < PACKETS_PER_POLL_MAX {
                    page.packets.push(TracedPacket { at_ms: wall_clock().unix_ms(), ..describe() });
                } else {
                    page.dropped += 1;
                }
            }
        }

        if has_expired {
            let mut traces = self.traces.write();
            traces.retain(|trace| trace.expires_at > now);
            self.is_active.store(!traces.is_empty(), Ordering::Relaxed);
        }
    }

    /// Starts or renews a trace, and returns its packets since the last poll. Returns `None` if too many are running.
    pub(crate) fn poll(&self, id: u64, filter: &PacketFilter) -> Option<TracePage> {
        let now = Instant::now();
        let mut traces = self.traces.write();
        traces.retain(|trace| trace.id == id || trace.expires_at > now);

        if let Some(trace) = traces.iter_mut().find(|trace| trace.id == id) {
            trace.expires_at = now + POLL_TIMEOUT;
            return Some(std::mem::take(trace.page.get_mut()));
        }

        if traces.len() >= TRACES_MAX {
            return None;
        }

        traces.push(Trace { id, filter: filter.clone(), expires_at: now + POLL_TIMEOUT, page: Mutex::default() });
        self.is_active.store(true, Ordering::Relaxed);
        Some(TracePage::default())
    }
}

fn selects(filter: &PacketFilter, client_id: &str, topics: &[&str]) -> bool {
    // A subscription is selected if it lies within the trace's filter, or covers it.
    let overlaps = |traced: &str| topics.iter().any(|own| filter_matches(traced, own) || filter_matches(own, traced));
    filter.client_id.as_deref().is_none_or(|traced| traced == client_id) && filter.topic.as_deref().is_none_or(overlaps)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn packet() -> TracedPacket {
        TracedPacket {
            at_ms: 0,
            client_id: String::new(),
            address: String::new(),
            is_inbound: true,
            packet: String::new(),
            summary: String::new(),
            topic: None,
            payload: None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_trace_is_bounded_and_expires_when_it_is_not_polled() {
        let traces = PacketTraces::default();
        let filter = PacketFilter { client_id: None, topic: Some("a/+".into()) };
        traces.poll(1, &filter).unwrap();
        traces.record("c", &["b/1"], packet);
        traces.record("c", &[], packet);
        traces.record("c", &["b", "#"], packet);
        (0..PACKETS_PER_POLL_MAX).for_each(|_| traces.record("c", &["a/1"], packet));

        let page = traces.poll(1, &filter).unwrap();
        assert_eq!((page.packets.len(), page.dropped), (PACKETS_PER_POLL_MAX, 1));
        assert_eq!((2..100).filter_map(|id| traces.poll(id, &filter)).count(), TRACES_MAX - 1);

        tokio::time::advance(POLL_TIMEOUT).await;
        traces.record("c", &[], packet);
        assert!(!traces.is_active());
    }
}
