//! One message in one inbox, without its payload.

use std::num::{NonZeroU32, NonZeroU64};
use std::sync::Arc;

use rollcall_types::{ClusterTime, LogIndex, Message, QoS};
use serde::{Deserialize, Serialize};

use crate::command::Direct;
use crate::contents::counted_bytes;
use crate::query::{Item, Place};

/// So many of the latest labels are searched for equal ones.
const LABELS_SEARCHED: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Delivery {
    pub(crate) number: u64,
    /// The place is in two fields, which saves its padding.
    pub(crate) index: LogIndex,
    pub(crate) ordinal: u32,
    /// 0 when only PUBREL is owed.
    pub(crate) bytes: u32,
    /// In cluster time.
    pub(crate) expires_at: Option<NonZeroU64>,
    pub(crate) exactly_once: bool,
    pub(crate) retain: bool,
    pub(crate) labels: Option<Arc<Labels>>,
}

/// What few deliveries have, and those of one subscription have in common.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Labels {
    pub(crate) subscription_ids: Vec<NonZeroU32>,
    shared: Option<Arc<str>>,
}

impl Labels {
    pub(crate) fn of(subscription_ids: &[NonZeroU32], shared: Option<&Arc<str>>) -> Option<Arc<Labels>> {
        (!subscription_ids.is_empty() || shared.is_some())
            .then(|| Arc::new(Labels { subscription_ids: subscription_ids.to_vec(), shared: shared.cloned() }))
    }
}

/// Gives labels a number, counting from 1.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct LabelList(Vec<Arc<Labels>>);

impl LabelList {
    pub(crate) fn number_of(&mut self, labels: &Arc<Labels>) -> u64 {
        let from_end = self.0.iter().rev().take(LABELS_SEARCHED).position(|known| known == labels);
        if from_end.is_none() {
            self.0.push(labels.clone());
        }
        (self.0.len() - from_end.unwrap_or(0)) as u64
    }

    pub(crate) fn get(&self, number: u64) -> Option<Arc<Labels>> {
        self.0.get((number as usize).checked_sub(1)?).cloned()
    }
}

impl Delivery {
    /// The message as it was published. Whoever keeps it gives it its number.
    pub(crate) fn new(message: &Message, place: Place, now: ClusterTime) -> Delivery {
        let expires_at = message.properties.expiry_s.map(|seconds| now.plus_ms(u64::from(seconds) * 1000));
        Delivery {
            number: 0,
            index: place.index,
            ordinal: place.ordinal,
            bytes: counted_bytes(message),
            expires_at: expires_at.and_then(|at| NonZeroU64::new(at.0.max(1))),
            exactly_once: message.qos == QoS::ExactlyOnce,
            retain: message.retain,
            labels: None,
        }
    }

    pub(crate) fn direct(direct: &Direct, place: Place, now: ClusterTime) -> Option<Delivery> {
        let labels = Labels::of(&direct.subscription_ids, direct.shared.as_ref());
        Delivery::new(&direct.message, place, now).with(direct.qos, direct.retain, labels)
    }

    /// The same message as one session gets it; `None` at QoS 0, which enters no inbox.
    pub(crate) fn with(&self, qos: QoS, retain: bool, labels: Option<Arc<Labels>>) -> Option<Delivery> {
        let exactly_once = qos == QoS::ExactlyOnce;
        (qos != QoS::AtMostOnce).then_some(Delivery { exactly_once, retain, labels, ..*self })
    }

    /// What is left of a QoS 2 message once its PUBREC has come.
    pub(crate) fn received(number: u64) -> Delivery {
        Delivery { number, exactly_once: true, ..Delivery::default() }
    }

    pub(crate) fn place(&self) -> Option<Place> {
        (self.bytes > 0).then_some(Place { index: self.index, ordinal: self.ordinal })
    }

    pub(crate) fn shared(&self) -> Option<&Arc<str>> {
        self.labels.as_ref()?.shared.as_ref()
    }

    /// The client may hold its identifier, so it neither expires nor goes to anybody else.
    pub(crate) fn must_stay(&self, sent: u64) -> bool {
        self.exactly_once && self.number < sent
    }

    pub(crate) fn item(&self, now: ClusterTime) -> Item<Place> {
        Item {
            number: self.number,
            message: self.place(),
            qos: if self.exactly_once { QoS::ExactlyOnce } else { QoS::AtLeastOnce },
            retain: self.retain,
            subscription_ids: self.labels.as_ref().map(|labels| labels.subscription_ids.clone()).unwrap_or_default(),
            shared: self.shared().cloned(),
            expires_in_ms: self.expires_at.map(|at| ClusterTime(at.get()).since(now)),
            relay: None,
        }
    }
}
