//! The messages about device calls that two nodes exchange. Times are milliseconds of a node's boot clock.

use rollcall_contracts::{CallOutcome, DeviceCall, payload_and_property_bytes};
use rollcall_types::{BootTime, Incarnation, MessageId, NodeId};
use serde::{Deserialize, Serialize};

/// Two clocks drift apart by at most this fraction, because NTP adjusts each rate by up to 500 ppm.
const DRIFT_DIVISOR: u64 = 1000;
/// The size of an item without its message, for the limits of queues and batches.
const ITEM_OVERHEAD_BYTES: usize = 256;

/// Identifies one attempt of a call. The random call id keeps it unique across restarts.
pub(crate) type AttemptId = (MessageId, u64);

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CallBatch {
    pub(crate) from: NodeId,
    pub(crate) sent_at_ms: u64,
    pub(crate) clock: Option<ClockSample>,
    pub(crate) items: Vec<(AttemptId, CallItem)>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum CallItem {
    /// Never resent, so that a device receives a call at most once. The deadline is on the sender's clock.
    Start {
        call: DeviceCall,
        step: CallStep,
        deadline_ms: u64,
    },
    Cancel,
    Finish(CallOutcome),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum CallStep {
    Send,
    /// Sends nothing, and waits for the reply from a later connection.
    Listen,
    /// Sends nothing, and waits until the device subscribes.
    AwaitSubscription,
}

/// The receiver's clock had reached `receiver_ms` by the time that the sender's showed `sender_ms`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ClockSample {
    /// The sample is valid only for this incarnation of the receiver, because a reboot resets its clock.
    pub(crate) incarnation: Incarnation,
    pub(crate) receiver_ms: u64,
    pub(crate) sender_ms: u64,
}

impl ClockSample {
    /// Returns a time that the receiver's clock reaches no later than the sender's reaches the deadline, however long
    /// the batch is delayed.
    pub(crate) fn receiver_deadline(self, deadline_ms: u64) -> BootTime {
        // The sender's reading was rounded down.
        let remaining_ms = deadline_ms.saturating_sub(self.sender_ms).saturating_sub(1);
        BootTime(self.receiver_ms).plus_ms(remaining_ms - remaining_ms.div_ceil(DRIFT_DIVISOR))
    }
}

impl CallItem {
    pub(crate) fn is_start(&self) -> bool {
        matches!(self, CallItem::Start { .. })
    }

    pub(crate) fn bytes(&self) -> usize {
        let (message, id_bytes) = match self {
            CallItem::Start { call, .. } => (&call.message, call.client_id.as_str().len()),
            CallItem::Finish(CallOutcome::Answered(message)) => (message, 0),
            CallItem::Cancel | CallItem::Finish(_) => return ITEM_OVERHEAD_BYTES,
        };
        ITEM_OVERHEAD_BYTES + id_bytes + message.topic.len() + payload_and_property_bytes(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_converted_deadline_is_early_by_the_possible_drift() {
        let sample = ClockSample { incarnation: Incarnation(1), receiver_ms: 500, sender_ms: 90_000 };
        assert_eq!(sample.receiver_deadline(100_000), BootTime(10_489));
        assert_eq!(sample.receiver_deadline(80_000), BootTime(500));
    }
}
