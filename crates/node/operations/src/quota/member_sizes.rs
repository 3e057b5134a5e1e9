//! Learns the memory and disk of all members, so that every leader derives the same default limits.
//!
//! A size is constant while its process runs. Each member is therefore queried once per incarnation, and an idle
//! cluster sends nothing.

use crate::peers::Peers;
use futures_util::future::join_all;
use parking_lot::Mutex;
use rollcall_contracts::NodeStatus;
use rollcall_proto::Kind;
use rollcall_quota::{INBOX_BYTES_DEFAULT_MIN, Limits, RetainedSize, default_inbox_bytes};
use rollcall_raft::Replication;
use rollcall_storage::next_tick;
use rollcall_types::{Incarnation, NodeId, NodeSize};
use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc, time::Duration};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

type Members = BTreeMap<NodeId, Incarnation>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Smallest {
    /// Fits in this node and in every member that has responded.
    size: NodeSize,
    /// Whether every member has responded.
    is_complete: bool,
}

/// The last response of each other member. One that is down keeps it, because it must hold the data when it returns.
#[derive(Default)]
struct Reports(BTreeMap<NodeId, (Incarnation, NodeSize)>);

impl Reports {
    fn is_current(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.0.get(&node).is_some_and(|(reported, _)| *reported == incarnation)
    }

    fn smallest(&self, own: NodeSize, others: &Members) -> Smallest {
        let mut smallest = Smallest { size: own, is_complete: true };
        for node in others.keys() {
            match self.0.get(node) {
                Some((_, size)) => smallest.size = smallest.size.common_with(*size),
                None => smallest.is_complete = false,
            }
        }

        smallest
    }
}

#[derive(Debug)]
pub struct MemberSizes {
    own: NodeSize,
    smallest: Mutex<Smallest>,
}

impl MemberSizes {
    #[must_use]
    pub fn new(own: NodeSize) -> Self {
        MemberSizes { own, smallest: Mutex::new(Smallest { size: own, is_complete: false }) }
    }

    pub(crate) fn own(&self) -> NodeSize {
        self.own
    }

    /// Returns the size that fits in all members that have responded.
    #[must_use]
    pub fn smallest(&self) -> NodeSize {
        self.smallest.lock().size
    }

    /// Returns the possible defaults of `limits.inbox_bytes`. A member that has not responded can have any size.
    #[must_use]
    pub fn default_inbox_bytes(&self) -> RangeInclusive<u64> {
        let Smallest { size, is_complete } = *self.smallest.lock();
        let highest = default_inbox_bytes(size);
        let lowest = if is_complete { highest } else { highest.min(INBOX_BYTES_DEFAULT_MIN) };

        lowest..=highest
    }

    /// Returns the cluster's limits on retained messages. The capped defaults for this node's own size are the minimum,
    /// so that a small or unknown member rejects no message that was accepted before.
    #[must_use]
    pub fn retained_size(&self, limits: &Limits, partitions: u16) -> RetainedSize {
        let minimum = RetainedSize::of_cluster(limits, partitions, self.own, true);
        let common = RetainedSize::of_cluster(limits, partitions, self.smallest(), false);

        RetainedSize { messages: common.messages.max(minimum.messages), bytes: common.bytes.max(minimum.bytes) }
    }

    /// Follows the members until the future is dropped.
    pub async fn run(self: Arc<Self>, replication: Arc<Replication>) {
        let groups = replication.groups();
        groups.until_serving_format().await;

        let peers = Peers(Arc::clone(&replication));
        let mut reports = Reports::default();
        loop {
            let others = other_members(&replication);
            reports.0.retain(|node, _| others.contains_key(node));

            let mut queries = Vec::new();
            for (&node, &incarnation) in &others {
                if !reports.is_current(node, incarnation) {
                    queries.push(query_size(&peers, node, incarnation));
                }
            }
            reports.0.extend(join_all(queries).await.into_iter().flatten());

            if self.replace(reports.smallest(self.own, &others)) {
                groups.config().defaults_changed.send_replace(());
            }

            next_tick(CHECK_INTERVAL).await;
        }
    }

    /// Returns true if the value has changed.
    fn replace(&self, smallest: Smallest) -> bool {
        let mut current = self.smallest.lock();
        std::mem::replace(&mut *current, smallest) != smallest
    }
}

fn other_members(replication: &Replication) -> Members {
    let groups = replication.groups();

    let mut others = Members::new();
    for (node, member) in groups.cluster().replica().read().state.members() {
        if *node != groups.me() {
            others.insert(*node, member.incarnation);
        }
    }

    others
}

async fn query_size(
    peers: &Peers,
    node: NodeId,
    incarnation: Incarnation,
) -> Option<(NodeId, (Incarnation, NodeSize))> {
    let status = peers.query::<NodeStatus>(node, Kind::NodeStatus).await?;
    Some((node, (incarnation, status.size?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_memory(gib: u64) -> NodeSize {
        NodeSize::new(Some(gib << 30), Some(1 << 40), None, 0)
    }

    fn with_disk(gib: u64) -> NodeSize {
        NodeSize::new(Some(1 << 30), Some(gib << 30), None, 0)
    }

    /// Returns the range of defaults in GiB, on a node with 112 GiB of disk.
    fn defaults(reports: &Reports, others: &[u64]) -> [u64; 2] {
        let others: Members = others.iter().map(|node| (NodeId(*node), Incarnation(2))).collect();
        let sizes = MemberSizes::new(with_disk(112));
        sizes.replace(reports.smallest(sizes.own(), &others));

        let range = sizes.default_inbox_bytes();
        [*range.start() >> 30, *range.end() >> 30]
    }

    #[test]
    fn the_default_is_certain_once_every_member_has_responded() {
        let reports = Reports(BTreeMap::from([(NodeId(2), (Incarnation(2), with_disk(56)))]));

        assert_eq!(defaults(&reports, &[]), [28, 28]);
        assert_eq!(defaults(&reports, &[2]), [14, 14]);
        assert_eq!(defaults(&reports, &[2, 3]), [4, 14]);
    }

    #[test]
    fn a_small_member_does_not_lower_the_retained_default_below_that_of_0_5_0() {
        let sizes = MemberSizes::new(with_memory(32));

        for (smallest_gib, mib) in [(2, 1536_u64), (12, 2048)] {
            sizes.replace(Smallest { size: with_memory(smallest_gib), is_complete: true });

            let expected = RetainedSize { messages: mib << 12, bytes: mib << 20 };
            assert_eq!(sizes.retained_size(&Limits::default(), 6), expected);
        }
    }

    #[test]
    fn a_restarted_member_keeps_its_size_until_it_responds_again() {
        let reports = Reports(BTreeMap::from([(NodeId(2), (Incarnation(1), with_disk(1)))]));

        assert!(reports.is_current(NodeId(2), Incarnation(1)));
        assert!(!reports.is_current(NodeId(2), Incarnation(2)));
        assert_eq!(defaults(&reports, &[2]), [4, 4]);
    }
}
