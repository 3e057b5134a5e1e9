//! Decides how many messages may be in flight to a client.
//!
//! An MQTT 3 client cannot announce a Receive Maximum, so its window follows the time that it takes to acknowledge one
//! full window. A backend soon gets a large window, and a slow device keeps a small one.

use crate::INFLIGHT_V3;
use rollcall_types::{BootTime, QoS};
use std::num::NonZeroU16;

/// Maximum number of in-flight messages to one client, even if its Receive Maximum is higher.
pub(crate) const WINDOW_MAX: usize = 1024;

/// An adaptive window doubles if the client acknowledges all of it within this time.
const PROMPT_ROUND_MS: u64 = 1000;
/// An adaptive window halves if the client takes longer than this. It is over twice [`PROMPT_ROUND_MS`], so that the
/// window of a client with a steady rate does not oscillate.
const SLOW_ROUND_MS: u64 = 3000;

/// The broker's limit on in-flight messages to a client. The client's Receive Maximum also applies.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum InflightLimit {
    #[default]
    None,
    Fixed(NonZeroU16),
    /// Starts at [`INFLIGHT_V3`] and grows for QoS 1 while the client acknowledges promptly.
    Adaptive,
}

#[derive(Clone, Debug)]
pub(crate) struct WindowSize {
    current: u16,
    /// The size to which the window is shrinking.
    target: u16,
    min: u16,
    max: u16,
    /// The part of the window that direct messages occupy.
    pub(crate) reserved: u16,
    round: Option<Round>,
}

/// The measurement of one full window.
#[derive(Clone, Debug)]
struct Round {
    started_at: BootTime,
    missing_acks: u16,
}

impl WindowSize {
    pub(crate) fn new(limit: InflightLimit, receive_maximum: u16) -> Self {
        let bounds = match limit {
            InflightLimit::None => [u16::MAX; 2],
            InflightLimit::Fixed(size) => [size.get(); 2],
            InflightLimit::Adaptive => [INFLIGHT_V3, u16::try_from(WINDOW_MAX).unwrap_or(u16::MAX)],
        };
        let [min, max] = bounds.map(|size| size.min(receive_maximum.max(1)));
        WindowSize { current: min, target: min, min, max, reserved: 0, round: None }
    }

    /// Returns the limit for the next message. A client keeps state for each QoS 2 message until PUBREL, often in a
    /// small table, and prompt acknowledgements reveal nothing about the size of that table.
    pub(crate) fn for_qos(&self, qos: QoS) -> usize {
        let size = usize::from(if qos == QoS::ExactlyOnce { self.min } else { self.current });
        size.min(WINDOW_MAX).saturating_sub(usize::from(self.reserved))
    }

    /// Records that the window blocks a message. A window that is never full does not grow.
    pub(crate) fn record_full(&mut self, qos: QoS, now: BootTime) {
        if qos == QoS::AtLeastOnce {
            self.round.get_or_insert(Round { started_at: now, missing_acks: self.current });
        }
    }

    pub(crate) fn record_ack(&mut self) {
        if let Some(round) = &mut self.round {
            round.missing_acks = round.missing_acks.saturating_sub(1);
            // Shrink at every second acknowledgement only: a client that is sent nothing counts as stuck, and no
            // longer slows its publishers.
            if self.current > self.target && round.missing_acks % 2 == 0 {
                self.current -= 1;
            }
        }
    }

    /// Resizes the window if the client has acknowledged a full one.
    pub(crate) fn adjust(&mut self, now: BootTime) {
        let Some(round) = self.round.take_if(|round| round.missing_acks == 0) else { return };
        let elapsed = now.since(round.started_at);
        if elapsed <= PROMPT_ROUND_MS {
            self.current = self.current.saturating_mul(2).min(self.max);
            self.target = self.current;
        } else if elapsed > SLOW_ROUND_MS {
            self.target = (self.current / 2).max(self.min);
        }
    }
}
