//! The form in which an inbox stores a subscription.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::sync::Arc;

use rollcall_types::{ConditionId, LogIndex, QoS, join_condition, share_key, split_condition, split_shared};
use serde::{Deserialize, Serialize};

use crate::command::{RetainedOffset, Subscription};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredSubscription {
    /// The filter, its condition, and the two parts of [`Self::replaced_condition`], as far as they exist, joined by
    /// [`join_condition`].
    pub(crate) joined: Arc<str>,
    pub(crate) qos: QoS,
    pub(crate) no_local: bool,
    pub(crate) retain_as_published: bool,
    pub(crate) subscription_id: Option<NonZeroU32>,
    pub(crate) retained_copy: Option<Box<RetainedCopyState>>,
    /// Snapshots store this in sections of their own.
    #[serde(skip)]
    pub(crate) suspension: Suspension,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Suspension {
    #[default]
    Active,
    /// It matches nothing: it has QoS 0, was never allowed, or was suspended before storage format 11.
    Discarding,
    /// Its messages are kept until it resumes.
    Keeping,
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
        let Subscription { qos, no_local, retain_as_published, subscription_id, ref retained, .. } = *subscription;
        let retained_copy = retained
            .clone()
            .map(|offset| Box::new(RetainedCopyState { offset, superseded_topics: Some(BTreeSet::new()) }));
        StoredSubscription {
            joined: subscription.unmarked_filter().into(),
            qos,
            no_local,
            retain_as_published,
            subscription_id,
            retained_copy,
            suspension: match subscription.suspension_marks() {
                0 => Suspension::Active,
                1 => Suspension::Discarding,
                _ => Suspension::Keeping,
            },
        }
    }

    pub(crate) fn subscription(&self) -> Subscription {
        let StoredSubscription { qos, no_local, retain_as_published, subscription_id, ref retained_copy, .. } = *self;
        let filter = join_condition(self.filter(), self.condition()).into_owned();
        let retained = retained_copy.as_ref().map(|retained_copy| retained_copy.offset.clone());
        Subscription { filter, qos, no_local, retain_as_published, subscription_id, retained }
    }

    pub(crate) fn filter(&self) -> &str {
        split_condition(&self.joined).0
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.suspension != Suspension::Active
    }

    pub(crate) fn keeps_messages(&self) -> bool {
        self.suspension == Suspension::Keeping
    }

    /// Returns the state to which a suspension takes this subscription, if it then has `qos`.
    pub(crate) fn suspension_at(&self, qos: QoS, has_format_11: bool) -> Suspension {
        match self.suspension {
            Suspension::Active if has_format_11 && qos != QoS::AtMostOnce => Suspension::Keeping,
            Suspension::Active => Suspension::Discarding,
            suspended => suspended,
        }
    }

    pub(crate) fn is_shared(&self) -> bool {
        split_shared(&self.joined).is_some()
    }

    /// Returns true if a pattern route can stand for this subscription, provided that its filter has a pattern.
    pub(crate) fn may_fold(&self) -> bool {
        self.qos != QoS::AtMostOnce && !self.is_suspended() && !self.is_shared() && self.condition().is_none()
    }

    pub(crate) fn condition(&self) -> Option<&str> {
        Some(split_condition(split_condition(&self.joined).1?).0)
    }

    /// Returns the log index from which on the routes have the current condition, and the previous condition, if the
    /// subscription had one. Returns `None` if the condition has never changed.
    pub(crate) fn replaced_condition(&self) -> Option<(LogIndex, Option<&str>)> {
        let (index, previous) = split_condition(split_condition(split_condition(&self.joined).1?).1?);
        Some((LogIndex(index.parse().ok()?), previous))
    }

    /// Records the condition of the subscription that this one replaces, for messages that are still in flight.
    pub(crate) fn remember_replaced(&mut self, old: &StoredSubscription, routed_since: LogIndex) {
        if self.condition().is_none() || self.qos.min(old.qos) == QoS::AtMostOnce || self.is_shared() {
            return;
        }

        self.joined = if self.condition() == old.condition() {
            old.joined.clone()
        } else {
            let index = routed_since.0.to_string();
            join_condition(&self.joined, Some(&join_condition(&index, old.condition()))).into()
        };
    }

    /// Returns the subscription's key in the filter index: its filter, or its share key.
    pub(crate) fn key(&self) -> Arc<str> {
        match self.condition() {
            None => self.joined.clone(),
            Some(text) => share_key(self.filter(), self.is_shared().then(|| ConditionId::of(text))).into(),
        }
    }

    pub(crate) fn superseded_count(&self) -> usize {
        self.retained_copy.as_ref().and_then(|copying| copying.superseded_topics.as_ref()).map_or(0, BTreeSet::len)
    }
}
