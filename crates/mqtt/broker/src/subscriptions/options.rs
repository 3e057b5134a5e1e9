//! The options of a shared or non-shared subscription.

use rollcall_routing::{BroadcastReason, SubscriptionCondition};
use rollcall_types::{QoS, Subscription};
use std::{num::NonZeroU32, sync::Arc};

/// A [`Subscription`] as the table holds it: without its filter, and with its condition compiled.
#[derive(Clone, Debug)]
pub(crate) struct SubscriptionOptions {
    pub(crate) qos: QoS,
    pub(crate) no_local: bool,
    pub(crate) retain_as_published: bool,
    pub(crate) subscription_id: Option<NonZeroU32>,
    pub(crate) condition: Option<Arc<SubscriptionCondition>>,
    pub(crate) inbox_switch: InboxSwitch,
    /// `None` if the subscription is folded into a pattern route. Set when the subscription enters the table.
    pub(crate) broadcast_reason: Option<BroadcastReason>,
}

/// Tracks a subscription whose QoS 1 and 2 messages are switching to delivery through the inbox. Until the switch
/// completes, they are delivered as before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InboxSwitch {
    /// The switch is complete, or the subscription does not use an inbox.
    NotPending,
    /// The subscription had QoS 0, and this node still delivers at that QoS.
    Upgrading,
    /// The subscription or its condition is new. It must not interrupt the deliveries of an overlapping QoS 0 subscription.
    Adding,
}

impl SubscriptionOptions {
    pub(crate) fn to_subscription(&self, filter: String) -> Subscription {
        let SubscriptionOptions { qos, no_local, retain_as_published, subscription_id, .. } = *self;
        let condition = self.condition.as_ref().map(|condition| condition.text.clone());
        Subscription { filter, qos, no_local, retain_as_published, subscription_id, condition }
    }

    /// Returns the QoS at which this node matches messages. Above QoS 0, a session with an inbox receives them from the
    /// inbox.
    pub(crate) fn matched_qos(&self) -> QoS {
        if self.inbox_switch == InboxSwitch::Upgrading { QoS::AtMostOnce } else { self.qos }
    }
}
