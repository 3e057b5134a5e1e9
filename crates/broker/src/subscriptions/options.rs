//! The options of a subscription, plain or shared.

use rollcall_types::QoS;
use std::num::NonZeroU32;

/// What a subscription carries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    pub(crate) qos: QoS,
    pub(crate) no_local: bool,
    pub(crate) retain_as_published: bool,
    pub(crate) subscription_id: Option<NonZeroU32>,
    pub(crate) in_inbox: InInbox,
}

/// Whether the inbox already takes the QoS 1 and 2 messages of a subscription. Until then they arrive as they did before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InInbox {
    /// Yes, or it never will.
    Settled,
    /// The subscription had QoS 0, and this node still delivers at that QoS.
    Upgrading,
    /// The subscription is new, and must not stop what an overlapping one of QoS 0 delivers.
    Adding,
}

impl Options {
    /// The QoS at which this node matches messages. Above 0, a session with an inbox gets them from there.
    pub(crate) fn matched_qos(&self) -> QoS {
        if self.in_inbox == InInbox::Upgrading { QoS::AtMostOnce } else { self.qos }
    }
}
