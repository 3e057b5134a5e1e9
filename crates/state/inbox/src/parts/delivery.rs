//! One message in one inbox, without its payload.

use std::num::{NonZeroU32, NonZeroU64};
use std::sync::Arc;

use rollcall_types::{ClusterTime, LogIndex, Message, QoS};
use serde::{Deserialize, Serialize};

use crate::command::DirectMessage;
use crate::contents::counted_bytes;
use crate::query::{Item, LogPosition};

/// The bytes of overhead that count toward the group's limit for each inbox that contains a message.
pub(crate) const DELIVERY_BYTES: u64 = 32;

/// When a label (subscription ids and shared filter) is added to a list, only this many of the newest labels are
/// searched for a duplicate.
const LABEL_SEARCH_LIMIT: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Delivery {
    pub(crate) number: u64,
    /// The log position is split into two fields to avoid struct padding.
    pub(crate) index: LogIndex,
    pub(crate) ordinal: u32,
    /// The message's size; 0 for a QoS 2 message for which only PUBREL remains to be sent.
    pub(crate) bytes: u32,
    /// When the message expires, in cluster time.
    pub(crate) expires_at: Option<NonZeroU64>,
    pub(crate) exactly_once: bool,
    pub(crate) retain: bool,
    pub(crate) labels: Option<Arc<Labels>>,
}

/// The subscription ids and shared filter of a delivery. Few deliveries have them, and deliveries of one subscription
/// share one allocation.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Labels {
    pub(crate) subscription_ids: Vec<NonZeroU32>,
    /// The empty string, which is not a valid filter, marks a QoS 0 delivery. This keeps the stored layout unchanged.
    shared: Option<Arc<str>>,
}

impl Labels {
    pub(crate) fn of(subscription_ids: &[NonZeroU32], shared: Option<&Arc<str>>) -> Option<Arc<Labels>> {
        (!subscription_ids.is_empty() || shared.is_some())
            .then(|| Arc::new(Labels { subscription_ids: subscription_ids.to_vec(), shared: shared.cloned() }))
    }
}

/// Numbers the labels (subscription ids and shared filter) of queued messages from 1, so that an encoded message can
/// refer to its label by number.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct LabelList(Vec<Arc<Labels>>);

impl LabelList {
    pub(crate) fn number_of(&mut self, labels: &Arc<Labels>) -> u64 {
        let from_end = self.0.iter().rev().take(LABEL_SEARCH_LIMIT).position(|known| known == labels);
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
    /// Creates a delivery with the QoS and RETAIN flag as published. The queue that stores it assigns its number.
    pub(crate) fn new(message: &Message, place: LogPosition, now: ClusterTime) -> Delivery {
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

    pub(crate) fn direct(direct: &DirectMessage, place: LogPosition, now: ClusterTime) -> Option<Delivery> {
        let labels = Labels::of(&direct.subscription_ids, direct.shared.as_ref());
        Delivery::new(&direct.message, place, now).with_options(direct.qos, direct.retain, labels)
    }

    /// Returns a copy with one session's delivery options; `None` for QoS 0, which needs [`Self::at_qos_0`].
    pub(crate) fn with_options(&self, qos: QoS, retain: bool, labels: Option<Arc<Labels>>) -> Option<Delivery> {
        let exactly_once = qos == QoS::ExactlyOnce;
        (qos != QoS::AtMostOnce).then_some(Delivery { exactly_once, retain, labels, ..*self })
    }

    /// Returns a copy that is delivered with QoS 0. It never belongs to a shared subscription.
    pub(crate) fn at_qos_0(&self, retain: bool, labels: Option<&Labels>) -> Delivery {
        let subscription_ids = labels.map(|labels| labels.subscription_ids.clone()).unwrap_or_default();
        let labels = Some(Arc::new(Labels { subscription_ids, shared: Some(Arc::default()) }));
        Delivery { exactly_once: false, retain, labels, ..*self }
    }

    pub(crate) fn is_qos_0(&self) -> bool {
        self.labels.as_ref().is_some_and(|labels| labels.shared.as_deref() == Some(""))
    }

    /// Creates the placeholder that remains of a QoS 2 message after its PUBREC.
    pub(crate) fn pubrel_pending(number: u64) -> Delivery {
        Delivery { number, exactly_once: true, ..Delivery::default() }
    }

    pub(crate) fn log_position(&self) -> Option<LogPosition> {
        (self.bytes > 0).then_some(LogPosition { index: self.index, ordinal: self.ordinal })
    }

    pub(crate) fn shared(&self) -> Option<&Arc<str>> {
        self.labels.as_ref()?.shared.as_ref().filter(|filter| !filter.is_empty())
    }

    /// Returns true for a QoS 2 message that may have been sent. The client may hold its packet id, so the message must
    /// not expire or move to another member.
    pub(crate) fn is_pinned(&self, sent: u64) -> bool {
        self.exactly_once && self.number < sent
    }

    pub(crate) fn item(&self, now: ClusterTime) -> Item<LogPosition> {
        Item {
            number: self.number,
            message: self.log_position(),
            qos: match self.exactly_once {
                true => QoS::ExactlyOnce,
                false if self.is_qos_0() => QoS::AtMostOnce,
                false => QoS::AtLeastOnce,
            },
            retain: self.retain,
            subscription_ids: self.labels.as_ref().map(|labels| labels.subscription_ids.clone()).unwrap_or_default(),
            shared: self.shared().cloned(),
            expires_in_ms: self.expires_at.map(|at| ClusterTime(at.get()).since(now)),
            relay: None,
        }
    }
}
