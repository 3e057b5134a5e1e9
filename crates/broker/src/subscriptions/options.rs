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
}
