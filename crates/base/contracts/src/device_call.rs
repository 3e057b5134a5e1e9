//! A call to a device: one message for one client, and its PUBACK or reply. Nodes exchange these types, so new variants
//! go last.

use crate::QuotaRefusal;
use rollcall_types::{ClientId, Message, MessageId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// One attempt to call a device. Another attempt may follow only after [`CallOutcome::NotSent`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeviceCall {
    pub id: MessageId,
    pub client_id: ClientId,
    /// The call waits for a reply if this has a response topic, and otherwise for the PUBACK.
    pub message: Arc<Message>,
    /// How long [`CallFailure::NotSubscribed`] is delayed, unless the device subscribes first. 0 for a call that does not
    /// wait.
    pub subscribe_wait_ms: u64,
    /// Only the first attempt is charged to the quota.
    pub is_retry: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum CallOutcome {
    /// The device has not received the message, and never will.
    NotSent(CallFailure),
    Acknowledged,
    Answered(Arc<Message>),
    /// The device acknowledged the message, but its reply did not arrive.
    Unanswered(CallFailure),
    /// The device may have received the message.
    Unknown(CallFailure),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum CallFailure {
    #[error("the device is not connected")]
    Offline,
    #[error("the device has no subscription that matches the topic")]
    NotSubscribed,
    #[error("the device subscribed with QoS 0, so it cannot acknowledge; wait for a reply, or subscribe with QoS 1")]
    QosZero,
    #[error("the device uses MQTT 3, so the topic and the reply topic need a level :id, as in commands/:id")]
    IdNotInTopic,
    #[error("no policy allows the device to receive on the topic, or to publish to the reply topic")]
    DeviceNotAuthorized,
    #[error("the message exceeds the device's maximum packet size")]
    TooLarge,
    #[error("too many calls are pending for the device or between the nodes")]
    Busy,
    #[error("the device's node or partition is unavailable, or this node is not serving")]
    Unavailable,
    #[error("the deadline passed")]
    Timeout,
    #[error("the device disconnected")]
    Disconnected,
    #[error("the device's PUBACK had an error code")]
    Rejected,
    #[error("the caller closed its connection")]
    Cancelled,
    #[error("the caller's credentials or permissions ended during the call")]
    CallerNotAuthorized,
}

impl CallFailure {
    /// Returns the stable name that responses and metrics use.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            CallFailure::Offline => "offline",
            CallFailure::NotSubscribed => "not_subscribed",
            CallFailure::QosZero => "qos_0",
            CallFailure::IdNotInTopic => "id_not_in_topic",
            CallFailure::DeviceNotAuthorized => "device_not_authorized",
            CallFailure::TooLarge => "too_large",
            CallFailure::Busy => "busy",
            CallFailure::Unavailable => "unavailable",
            CallFailure::Timeout => "timeout",
            CallFailure::Disconnected => "disconnected",
            CallFailure::Rejected => "rejected",
            CallFailure::Cancelled => "cancelled",
            CallFailure::CallerNotAuthorized => "caller_not_authorized",
        }
    }
}

/// Why the caller may not make a call. Nothing was sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CallDenied {
    Topic,
    ReplyTopic,
    Quota(QuotaRefusal),
}
