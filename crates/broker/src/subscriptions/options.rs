//! The options of a shared or non-shared subscription.

use rollcall_types::QoS;
use std::num::NonZeroU32;

#[derive(Clone, Copy, Debug)]
pub(crate) struct SubscriptionOptions {
    pub(crate) qos: QoS,
    pub(crate) no_local: bool,
    pub(crate) retain_as_published: bool,
    pub(crate) subscription_id: Option<NonZeroU32>,
    pub(crate) inbox_switch: InboxSwitch,
}

/// Tracks a subscription whose QoS 1 and 2 messages are switching to delivery through the inbox. Until the switch
/// completes, they are delivered as before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InboxSwitch {
    /// The switch is complete, or the subscription does not use an inbox.
    NotPending,
    /// The subscription had QoS 0, and this node still delivers at that QoS.
    Upgrading,
    /// The subscription is new. It must not interrupt the deliveries of an overlapping QoS 0 subscription.
    Adding,
}

impl SubscriptionOptions {
    /// Returns the QoS at which this node matches messages. Above QoS 0, a session with an inbox receives them from the
    /// inbox.
    pub(crate) fn matched_qos(&self) -> QoS {
        if self.inbox_switch == InboxSwitch::Upgrading { QoS::AtMostOnce } else { self.qos }
    }
}
