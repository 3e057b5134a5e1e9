//! What a claim's owner must know about the client's earlier connections if it does not read the whole feed.

use crate::{Feed, FeedEntry, RevokedClaim};
use rollcall_search::SortedList;
use rollcall_types::{ClientId, ClusterTime, FeedPosition, NodeId, Owner, QoS};
use serde::{Deserialize, Serialize};
use std::ops::Bound;

/// A will is recent for this long after it became due.
pub const RECENT_WILL_MS: u64 = 60_000;
/// The maximum number of one client's wills that a claim examines.
const WILLS_SCANNED_MAX: usize = 256;
/// These two limits keep the outcomes of a full batch within the size of one reply.
const WILLS_LISTED_MAX: usize = 16;
const TOPIC_BYTES_MAX: usize = 2048;

/// The effects of a client's earlier connections that other nodes may not have processed yet. Since format version 8.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ClaimHistory {
    /// The recently revoked claims whose owners are not fenced, including the one that this claim replaced.
    pub revoked: Vec<RevokedClaim>,
    /// The recent wills, and the last older one that was delivered from the feed; newest first. Each also stands for the
    /// earlier wills with the same topic, QoS and publisher.
    pub wills: Vec<PreviousWill>,
    /// Set if wills up to this position may be missing from the list, because of its limits or those of the feed.
    pub unlisted_through: Option<FeedPosition>,
    /// The incarnations that may have cached the client's previous location.
    pub watchers: Vec<Owner>,
}

/// A due will of an earlier connection.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PreviousWill {
    pub position: FeedPosition,
    pub topic: String,
    pub qos: QoS,
    /// The node that publishes the will, because its claim triggered it. `None` if each node delivers it from the feed.
    pub publisher: Option<NodeId>,
    /// True if the will became due at most [`RECENT_WILL_MS`] before the claim, or the shared subscriptions lack it.
    pub is_recent: bool,
}

/// The positions of the wills in the feed, by client. Each lookup first updates the index from the feed, so it is not
/// persisted, and costs nothing in a cluster that never uses it.
#[derive(Clone, Debug, Default)]
pub(crate) struct WillIndex {
    by_client: SortedList<(ClientId, FeedPosition)>,
    /// Sorted by position.
    oldest_first: SortedList<(ClientId, FeedPosition)>,
    indexed_through: Option<FeedPosition>,
}

/// Any two values compare equal, so that this derived index does not affect comparisons of partition states.
impl PartialEq for WillIndex {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for WillIndex {}

impl WillIndex {
    fn update(&mut self, feed: &Feed) {
        while let Some(oldest) = self.oldest_first.first()
            && Some(oldest.1) <= feed.last_dropped
        {
            self.by_client.remove(oldest);
            self.oldest_first.pop_first();
        }

        for entry in feed.kept_after(self.indexed_through) {
            if entry.transition.will().is_some() {
                self.by_client.insert((entry.client_id.clone(), entry.position));
                self.oldest_first.push((entry.client_id.clone(), entry.position));
            }
        }

        self.indexed_through = feed.last;
    }

    /// Returns [`ClaimHistory::wills`] and [`ClaimHistory::unlisted_through`].
    pub(crate) fn lookup(
        &mut self,
        feed: &Feed,
        client_id: &ClientId,
        claimed_at: ClusterTime,
    ) -> (Vec<PreviousWill>, Option<FeedPosition>) {
        self.update(feed);

        let end = self.by_client.seek(Bound::Excluded(client_id), |(known, _), wanted| Ord::cmp(known, wanted));
        let of_client = self.by_client.iter_before(end).take_while(|(known, _)| known == client_id);
        let newest_first = of_client.filter_map(|(_, position)| will_at(feed, *position, claimed_at));
        let mut wills = Vec::<PreviousWill>::new();

        let mut topic_bytes = 0;
        for (scanned, will) in newest_first.enumerate() {
            if scanned == WILLS_SCANNED_MAX {
                return (wills, will.is_recent.then_some(will.position));
            }

            let is_recent = will.is_recent;
            if !is_recent && will.publisher.is_some() {
                continue;
            }

            if !wills.iter().any(|one| (&one.topic, one.qos, one.publisher) == (&will.topic, will.qos, will.publisher))
            {
                topic_bytes += will.topic.len();
                if wills.len() == WILLS_LISTED_MAX || topic_bytes > TOPIC_BYTES_MAX {
                    return (wills, Some(will.position));
                }
                wills.push(will);
            }

            if !is_recent {
                return (wills, None);
            }
        }

        let may_have_evicted = feed.entries.first().is_none_or(|oldest| is_recent(oldest, claimed_at));
        (wills, feed.last_dropped.filter(|_| may_have_evicted))
    }
}

fn is_recent(entry: &FeedEntry, claimed_at: ClusterTime) -> bool {
    claimed_at.since(entry.at) <= RECENT_WILL_MS
}

fn will_at(feed: &Feed, position: FeedPosition, claimed_at: ClusterTime) -> Option<PreviousWill> {
    let at = feed.entries.search_by(|entry| entry.position.cmp(&position)).ok()?;
    let mut following = feed.entries.iter_from(at);
    let entry = following.next()?;
    let will = entry.transition.will()?;
    let trigger = following.next().filter(|next| next.triggered_will(entry));
    Some(PreviousWill {
        position,
        topic: will.message.topic.clone(),
        qos: will.message.qos,
        publisher: trigger.map(|claim| claim.owner.node),
        is_recent: is_recent(entry, claimed_at),
    })
}
