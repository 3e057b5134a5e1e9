//! The form in which an inbox stores a subscription.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::sync::Arc;

use rollcall_types::QoS;
use serde::{Deserialize, Serialize};

use crate::command::{RetainedOffset, Subscription};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredSubscription {
    pub(crate) filter: Arc<str>,
    pub(crate) qos: QoS,
    pub(crate) no_local: bool,
    pub(crate) retain_as_published: bool,
    pub(crate) subscription_id: Option<NonZeroU32>,
    pub(crate) retained_copy: Option<Box<RetainedCopyState>>,
}

/// The state of a subscription whose retained messages have not all been copied yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RetainedCopyState {
    pub(crate) offset: RetainedOffset,
    /// Hashes of the topics on which a new retained message was published during the copy; `None` once there were too
    /// many.
    pub(crate) superseded_topics: Option<BTreeSet<u64>>,
}

impl StoredSubscription {
    pub(crate) fn new(subscription: &Subscription) -> StoredSubscription {
        let Subscription { ref filter, qos, no_local, retain_as_published, subscription_id, ref retained } =
            *subscription;
        let retained_copy = retained
            .clone()
            .map(|offset| Box::new(RetainedCopyState { offset, superseded_topics: Some(BTreeSet::new()) }));
        StoredSubscription {
            filter: filter.as_str().into(),
            qos,
            no_local,
            retain_as_published,
            subscription_id,
            retained_copy,
        }
    }

    pub(crate) fn subscription(&self) -> Subscription {
        let StoredSubscription { ref filter, qos, no_local, retain_as_published, subscription_id, ref retained_copy } =
            *self;
        let retained = retained_copy.as_ref().map(|retained_copy| retained_copy.offset.clone());
        Subscription { filter: filter.to_string(), qos, no_local, retain_as_published, subscription_id, retained }
    }

    pub(crate) fn superseded_count(&self) -> usize {
        self.retained_copy.as_ref().and_then(|copying| copying.superseded_topics.as_ref()).map_or(0, BTreeSet::len)
    }
}
