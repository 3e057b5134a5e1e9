//! Keeps the will of a takeover until the new connection's node confirms that it has published it. Otherwise the will
//! is reissued: it enters the feed again, and is delivered like any other will.
//!
//! These types are stored or sent to peers. Since format version 8.

use crate::{Feed, Transition, WillReport, timeline::Timeline};
use rollcall_types::{ClientId, ClusterTime, Epoch, FeedPosition, Owner, QoS, Will, partition_of};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A will is reissued after this long although its publisher is alive, because that node may have missed the feed entry.
pub const WILL_CONFIRM_TIMEOUT_MS: u64 = 60_000;
/// Further wills of one client are published, but not kept.
pub const UNCONFIRMED_WILLS_MAX: usize = 16;

/// A will that may enter the feed after a claim of its client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UnconfirmedWill {
    pub epoch: Epoch,
    /// True if that claim triggered the will, and its owner has yet to report it.
    pub is_own: bool,
    /// Whole topics could make the outcomes of a batch too large for one reply.
    topic_hash: u16,
}

impl UnconfirmedWill {
    #[must_use]
    pub fn may_have_topic(&self, topic: &str) -> bool {
        self.topic_hash == hash_of(topic)
    }
}

fn hash_of(topic: &str) -> u16 {
    partition_of(topic, u16::MAX).0
}

/// A will that was reissued after its client's latest claim.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReissuedWill {
    pub epoch: Epoch,
    pub position: FeedPosition,
    pub topic: String,
    pub qos: QoS,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct KeptWill {
    pub(crate) will: Box<Will>,
    /// The owner of the will's connection.
    pub(crate) owner: Owner,
    /// The owner and the epoch of the claim that triggered the will.
    publisher: Owner,
    claim: Epoch,
    due: ClusterTime,
}

/// The unconfirmed wills of one partition.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct TakeoverWills {
    is_active: bool,
    publishers: BTreeSet<Owner>,
    kept: BTreeMap<(ClientId, Epoch), KeptWill>,
    by_due: BTreeMap<(ClusterTime, Epoch), ClientId>,
    /// An entry lasts until the client's next claim, which finds the wills in the feed, or until its record expires.
    pub(crate) reissued: BTreeMap<ClientId, Vec<ReissuedWill>>,
}

impl TakeoverWills {
    /// Returns true after the first [`WillReport::Enable`].
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.is_active
    }

    #[must_use]
    pub fn unconfirmed_count(&self) -> usize {
        self.kept.len()
    }

    /// Returns false if the will is not kept for this publisher, as after it was reissued.
    pub(crate) fn apply(&mut self, publisher: Owner, report: WillReport) -> bool {
        let (key, is_published) = match report {
            WillReport::Enable => {
                self.is_active = true;
                self.publishers.insert(publisher);
                return true;
            }
            WillReport::Published(client_id, epoch) => ((client_id, epoch), true),
            WillReport::Failed(client_id, epoch) => ((client_id, epoch), false),
            WillReport::Sender(_) => return false,
        };
        let Some(kept) = self.kept.get_mut(&key).filter(|kept| kept.publisher == publisher) else { return false };

        if is_published {
            self.by_due.remove(&(kept.due, key.1));
            self.kept.remove(&key);
        } else {
            make_due(&mut self.by_due, &key, kept);
        }

        true
    }

    /// Keeps the will that a claim has triggered, selected by the same rule as in the feed's readers. The claim must be
    /// the last entry of the feed. A QoS 0 will is not kept, because it must not arrive twice.
    pub(crate) fn record_claim(&mut self, client_id: &ClientId, feed: &Feed) {
        self.reissued.remove(client_id);
        let mut newest_first = feed.entries.iter().rev();
        if let (Some(claim), Some(entry)) = (newest_first.next(), newest_first.next())
            && claim.triggered_will(entry)
            && let Some(will) = entry.transition.will()
            && will.message.qos > QoS::AtMostOnce
            && self.publishers.contains(&claim.owner)
            && self.kept_of(&entry.client_id).count() < UNCONFIRMED_WILLS_MAX
        {
            let will = Box::new(will.clone());
            let due = claim.at.plus_ms(WILL_CONFIRM_TIMEOUT_MS);
            let kept = KeptWill { will, owner: entry.owner, publisher: claim.owner, claim: claim.epoch, due };
            self.kept.insert((entry.client_id.clone(), entry.epoch), kept);
            self.by_due.insert((due, entry.epoch), entry.client_id.clone());
        }
    }

    pub(crate) fn fence(&mut self, is_fenced: impl Fn(Owner) -> bool) {
        self.publishers.retain(|publisher| !is_fenced(*publisher));
        for (key, kept) in &mut self.kept {
            if is_fenced(kept.publisher) {
                make_due(&mut self.by_due, key, kept);
            }
        }
    }

    pub(crate) fn next_due(&self) -> Option<ClusterTime> {
        self.by_due.first_key_value().map(|((due, _), _)| *due)
    }

    /// Moves one unconfirmed will to the feed. Returns false if none is due.
    pub(crate) fn reissue_next(&mut self, timeline: &mut Timeline, has_record: impl Fn(&str) -> bool) -> bool {
        let Some(((client_id, epoch), kept)) = self.take_due(timeline.time) else { return false };
        let topic = kept.will.message.topic.clone();
        let qos = kept.will.message.qos;
        timeline.record(&client_id, (epoch, kept.owner), Transition::WillReissued(kept.will), None);

        if let Some(position) = timeline.feed.last
            && has_record(client_id.as_str())
        {
            self.reissued.entry(client_id).or_default().push(ReissuedWill { epoch, position, topic, qos });
        }

        true
    }

    fn take_due(&mut self, now: ClusterTime) -> Option<((ClientId, Epoch), KeptWill)> {
        let ((_, epoch), client_id) = self.by_due.first_entry().filter(|first| first.key().0 <= now)?.remove_entry();
        self.kept.remove_entry(&(client_id, epoch))
    }

    /// Returns the client's unconfirmed wills, oldest first.
    pub(crate) fn kept_of(&self, client_id: &ClientId) -> impl DoubleEndedIterator<Item = (Epoch, &KeptWill)> {
        let all = (client_id.clone(), Epoch(0))..=(client_id.clone(), Epoch(u64::MAX));
        self.kept.range(all).map(|((_, epoch), kept)| (*epoch, kept))
    }

    /// Lists the wills for the outcome of the client's latest claim. Only a retry finds reissued ones.
    pub(crate) fn list(&self, client_id: &ClientId, claim: Epoch) -> Vec<UnconfirmedWill> {
        let listed = |epoch, is_own, topic: &str| UnconfirmedWill { epoch, is_own, topic_hash: hash_of(topic) };
        let reissued = self.reissued.get(client_id).into_iter().flatten();
        self.kept_of(client_id)
            .map(|(epoch, kept)| listed(epoch, kept.claim == claim, &kept.will.message.topic))
            .chain(reissued.map(|will| listed(will.epoch, false, &will.topic)))
            .collect()
    }
}

fn make_due(by_due: &mut BTreeMap<(ClusterTime, Epoch), ClientId>, key: &(ClientId, Epoch), kept: &mut KeptWill) {
    by_due.remove(&(kept.due, key.1));
    kept.due = ClusterTime(0);
    by_due.insert((kept.due, key.1), key.0.clone());
}
