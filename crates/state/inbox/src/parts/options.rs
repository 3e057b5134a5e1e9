//! The subscription options that are needed to deliver a matching message.

use std::sync::Arc;

use rollcall_types::QoS;

use super::delivery::Labels;
use super::subscribed::StoredSubscription;

#[derive(Clone, Debug, Default)]
pub(crate) struct Options {
    pub(crate) qos: QoS,
    pub(crate) no_local: bool,
    pub(crate) retain_as_published: bool,
    pub(crate) is_copying_retained: bool,
    /// True if the subscription is suspended, and keeps its messages.
    pub(crate) is_suspended: bool,
    pub(crate) labels: Option<Arc<Labels>>,
}

impl Options {
    pub(super) fn of(subscribed: &StoredSubscription, shared: Option<&Arc<str>>) -> Options {
        let StoredSubscription { qos, no_local, retain_as_published, subscription_id, .. } = *subscribed;
        let labels = Labels::of(subscription_id.as_slice(), shared);
        let is_copying_retained = subscribed.retained_copy.is_some();
        let is_suspended = subscribed.is_suspended();
        Options { qos, no_local, retain_as_published, is_copying_retained, is_suspended, labels }
    }
}
