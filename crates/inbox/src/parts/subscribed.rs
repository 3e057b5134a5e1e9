//! The form in which an inbox stores a subscription.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::sync::Arc;

use rollcall_types::QoS;
use serde::{Deserialize, Serialize};

use crate::command::{RetainedBookmark, Subscription};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Subscribed {
    pub(crate) filter: Arc<str>,
    pub(crate) qos: QoS,
    pub(crate) no_local: bool,
    pub(crate) retain_as_published: bool,
    pub(crate) subscription_id: Option<NonZeroU32>,
    pub(crate) copying: Option<Box<Copying>>,
}

/// The state of a subscription whose retained messages have not all been copied yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Copying {
    pub(crate) bookmark: RetainedBookmark,
    /// Hashes of the topics on which a new retained message was published during the copy; `None` once there were too
    /// many.
    pub(crate) crossed_out: Option<BTreeSet<u64>>,
}

impl Subscribed {
    pub(crate) fn new(subscription: &Subscription) -> Subscribed {
        let Subscription { ref filter, qos, no_local, retain_as_published, subscription_id, ref retained } =
            *subscription;
        let copying =
            retained.clone().map(|bookmark| Box::new(Copying { bookmark, crossed_out: Some(BTreeSet::new()) }));
        Subscribed { filter: filter.as_str().into(), qos, no_local, retain_as_published, subscription_id, copying }
    }

    pub(crate) fn subscription(&self) -> Subscription {
        let Subscribed { ref filter, qos, no_local, retain_as_published, subscription_id, ref copying } = *self;
        let retained = copying.as_ref().map(|copying| copying.bookmark.clone());
        Subscription { filter: filter.to_string(), qos, no_local, retain_as_published, subscription_id, retained }
    }

    pub(crate) fn crossed_out(&self) -> usize {
        self.copying.as_ref().and_then(|copying| copying.crossed_out.as_ref()).map_or(0, BTreeSet::len)
    }
}
