//! A QoS 2 message reaches other groups after its PUBREC, so no outcome tells its publisher of slow consumers there. This node
//! asks instead: for a sample of its messages, and for all of them while the group is pressed.

use rollcall_contracts::InboxLog;
use rollcall_inbox::{Answer, Query};
use rollcall_types::{BootTime, InboxGroup};
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};
use tokio::time::{Instant, timeout_at};

/// One question for so many bytes. A prime number of small messages, so that no topic among a few is always passed over.
const SAMPLE_BYTES: u64 = 127 * MESSAGE_BYTES_MIN;
/// No message counts less.
const MESSAGE_BYTES_MIN: u64 = 8 * 1024;
/// So long after an answer that shows pressure, every message asks.
const PRESSED_FOR_MS: u64 = 1000;
/// No acknowledgement waits for an answer beyond this time from its publish.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);

/// What this node knows of one group's pressure.
#[derive(Default)]
pub(crate) struct PressureProbe {
    bytes: AtomicU64,
    pressed_until_ms: AtomicU64,
}

impl PressureProbe {
    /// Counts a message, and says whether to ask for it.
    pub(crate) fn is_due(&self, bytes: usize, now: BootTime) -> bool {
        let bytes = MESSAGE_BYTES_MIN.max(bytes as u64);
        let is_sample = self.bytes.fetch_add(bytes, Ordering::Relaxed) % SAMPLE_BYTES + bytes >= SAMPLE_BYTES;
        is_sample || now.0 < self.pressed_until_ms.load(Ordering::Relaxed)
    }

    /// The pressure of the topic's subscribers; 0 without an answer.
    pub(crate) async fn ask(
        &self,
        log: &dyn InboxLog,
        group: InboxGroup,
        topic: &str,
        published: Instant,
        now: BootTime,
    ) -> u32 {
        let answer = timeout_at(published + ANSWER_WITHIN, log.query(group, Query::Pressure(topic.to_owned()))).await;
        let Ok(Ok((_, Answer::Pressure(pressure @ 1..)))) = answer else { return 0 };
        self.pressed_until_ms.store(now.0 + PRESSED_FOR_MS, Ordering::Relaxed);
        pressure
    }
}
