//! The options of a shared or non-shared subscription.

use rollcall_types::QoS;
use std::num::NonZeroU32;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    pub(crate) qos: QoS,
    pub(crate) no_local: bool,
    pub(crate) retain_as_published: bool,
    pub(crate) subscription_id: Option<NonZeroU32>,
    pub(crate) in_inbox: InInbox,
}

/// Tracks the switch of a subscription's QoS 1 and 2 messages to the inbox. Until it completes, they use the previous
/// path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InInbox {
    /// The switch is complete, or the subscription does not use an inbox.
    Settled,
    /// The subscription had QoS 0, and this node still delivers at that QoS.
    Upgrading,
    /// The subscription is new. It must not interrupt the deliveries of an overlapping QoS 0 subscription.
    Adding,
}

impl Options {
    /// Returns the QoS at which this node matches messages. Above QoS 0, a session with an inbox receives them from the
    /// inbox.
    pub(crate) fn matched_qos(&self) -> QoS {
        if self.in_inbox == InInbox::Upgrading { QoS::AtMostOnce } else { self.qos }
    }
}
