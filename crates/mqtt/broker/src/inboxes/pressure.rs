//! Detects slow consumers in other inbox groups for QoS 2 publishers. A QoS 2 message reaches those groups only after
//! its PUBREC, so the publish result cannot report that their queues are filling up. This node queries each group
//! instead: for a sample of the messages, and for every message while the group is congested.

use rollcall_contracts::InboxLog;
use rollcall_inbox::{InboxQueryResponse, Query};
use rollcall_types::{BootTime, InboxGroup};
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};
use tokio::time::{Instant, timeout_at};

/// An inbox group is queried for congestion once per this many published bytes. The factor is prime, so that sampling
/// cannot always miss one of a few alternating topics.
const SAMPLE_BYTES: u64 = 127 * MESSAGE_BYTES_MIN;
/// When messages are sampled for congestion queries, each counts as at least this many bytes.
const MESSAGE_BYTES_MIN: u64 = 8 * 1024;
/// After an inbox group reports congestion, it is queried again for every message during this time.
const CONGESTION_HOLD_MS: u64 = 1000;
/// Maximum time that a publish acknowledgement waits for a congestion query, measured from the publish.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// The sampling and congestion state for one inbox group.
#[derive(Default)]
pub(crate) struct PressureProbe {
    bytes: AtomicU64,
    congested_until_ms: AtomicU64,
}

impl PressureProbe {
    /// Counts a message's bytes and returns true if the inbox group should now be queried for congestion.
    pub(crate) fn should_probe(&self, bytes: usize, now: BootTime) -> bool {
        let bytes = MESSAGE_BYTES_MIN.max(bytes as u64);
        let is_sample = self.bytes.fetch_add(bytes, Ordering::Relaxed) % SAMPLE_BYTES + bytes >= SAMPLE_BYTES;
        is_sample || now.0 < self.congested_until_ms.load(Ordering::Relaxed)
    }

    /// Queries how congested the queues of the topic's subscribers are. Returns 0 if the query fails or times out.
    pub(crate) async fn query_pressure(
        &self,
        log: &dyn InboxLog,
        group: InboxGroup,
        topic: &str,
        published: Instant,
        now: BootTime,
    ) -> u32 {
        let answer = timeout_at(published + PROBE_TIMEOUT, log.query(group, Query::Pressure(topic.to_owned()))).await;
        let Ok(Ok((_, InboxQueryResponse::Pressure(pressure @ 1..)))) = answer else { return 0 };
        self.congested_until_ms.store(now.0 + CONGESTION_HOLD_MS, Ordering::Relaxed);
        pressure
    }
}
