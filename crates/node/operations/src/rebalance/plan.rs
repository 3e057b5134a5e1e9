//! Decides each step of a rebalance from the nodes' connection counts.
//!
//! The load balancer chooses where a client reconnects, so a rebalance can only disconnect clients of the fuller nodes
//! and observe the result. It terminates because each connection that existed at the start is closed at most once.

use rollcall_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// Connections are even if every node is within this share of the mean.
const TOLERANCE_PERCENT: usize = 5;
/// A rebalance ends after this many reconnects per node that brought no progress. A random load balancer sends one of
/// them per node to an emptier node, so this does not happen by accident.
const FUTILE_RECONNECTS_PER_NODE: usize = 20;

pub(super) type Counts = BTreeMap<NodeId, usize>;

/// What became of the clients that were disconnected so far.
#[derive(Clone, Copy, Default)]
pub(super) struct Outcomes {
    pub(super) pending: usize,
    pub(super) reconnected: usize,
    pub(super) timed_out: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error(
        "clients do not reconnect to the emptier nodes; check that the load balancer includes those nodes and is not sticky, and that they have free capacity"
    )]
    NoProgress,
    #[error("most disconnected clients have not reconnected; check the denials and the clients' reconnect delay")]
    ClientsMissing,
    #[error(
        "the remaining clients subscribe with clean sessions and could miss messages; include clean sessions to move them"
    )]
    CleanSessions,
    #[error(
        "every client of the fuller nodes has reconnected once; rebalance again if the remaining difference matters"
    )]
    AllTried,
    #[error("a node started or stopped serving; rebalance again when the cluster is stable")]
    NodesChanged,
    #[error("a node did not respond; rebalance again when the cluster is stable")]
    NoResponse,
    #[error("another rebalance is running")]
    Superseded,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// Each of `donors` disconnects this many clients, and refers them to `receivers`.
    Shed {
        donors: Counts,
        receivers: Vec<NodeId>,
    },
    Wait,
    End(Result<(), Obstacle>),
}

pub(super) struct Planner {
    initial: Counts,
    /// The nodes that have no more clients to disconnect.
    exhausted: BTreeSet<NodeId>,
    has_skipped_clients: bool,
    lowest_deficit: usize,
    settled_at_last_progress: usize,
}

impl Planner {
    pub(super) fn new(initial: Counts) -> Self {
        Planner {
            initial,
            exhausted: BTreeSet::new(),
            has_skipped_clients: false,
            lowest_deficit: usize::MAX,
            settled_at_last_progress: 0,
        }
    }

    pub(super) fn mark_exhausted(&mut self, node: NodeId, has_skipped_clients: bool) {
        self.exhausted.insert(node);
        self.has_skipped_clients |= has_skipped_clients;
    }

    /// Plans at most `limit` disconnects.
    pub(super) fn next(&mut self, counts: &Counts, outcomes: Outcomes, limit: usize) -> Step {
        let end = |result| if outcomes.pending > 0 { Step::Wait } else { Step::End(result) };
        let total = counts.values().sum::<usize>() + outcomes.pending;
        let settled = outcomes.reconnected + outcomes.timed_out;

        // A client that reconnects with a new id times out, but is still part of the total.
        let missing = outcomes.timed_out.min(self.initial.values().sum::<usize>().saturating_sub(total));
        if missing * 2 > settled {
            return Step::End(Err(Obstacle::ClientsMissing));
        }

        let mean = total.div_ceil(counts.len().max(1));
        let tolerance = (mean * TOLERANCE_PERCENT / 100).max(1);
        let mut excess: Counts =
            counts.iter().filter(|(_, count)| **count > mean).map(|(node, count)| (*node, count - mean)).collect();
        if excess.is_empty() || counts.values().all(|count| count.abs_diff(mean) <= tolerance) {
            return end(Ok(()));
        }

        if self.is_stalled(counts, settled) {
            return end(Err(Obstacle::NoProgress));
        }

        excess.retain(|node, _| !self.exhausted.contains(node));
        if excess.is_empty() {
            return end(Err(if self.has_skipped_clients { Obstacle::CleanSessions } else { Obstacle::AllTried }));
        }

        let mut receivers: Vec<_> = counts.iter().filter(|(_, count)| **count < mean).collect();
        receivers.sort_by_key(|(_, count)| **count);
        Step::Shed {
            donors: take_from_fullest(excess, limit),
            receivers: receivers.into_iter().map(|(node, _)| *node).collect(),
        }
    }

    /// Progress means that the nodes that started below the mean come closer to it.
    fn is_stalled(&mut self, counts: &Counts, settled: usize) -> bool {
        let mean = self.initial.values().sum::<usize>().div_ceil(self.initial.len().max(1));
        let emptier = counts.iter().filter(|(node, _)| self.initial.get(node).is_some_and(|count| *count < mean));
        let deficit = emptier.map(|(_, count)| mean.saturating_sub(*count)).sum();
        if deficit < self.lowest_deficit {
            self.lowest_deficit = deficit;
            self.settled_at_last_progress = settled;
        }

        settled - self.settled_at_last_progress >= FUTILE_RECONNECTS_PER_NODE * counts.len()
    }
}

fn take_from_fullest(mut excess: Counts, limit: usize) -> Counts {
    let mut taken = Counts::new();
    for _ in 0..limit.min(excess.values().sum()) {
        if let Some((node, left)) = excess.iter_mut().max_by_key(|(_, left)| **left) {
            *left -= 1;
            *taken.entry(*node).or_default() += 1;
        }
    }

    taken
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    const UNEVEN: &[usize] = &[1260, 10, 725];

    fn counts(list: &[usize]) -> Counts {
        (0..).map(NodeId).zip(list.iter().copied()).collect()
    }

    /// `route` maps a client's former node and its Server Reference to its next node. Returns the result, the number
    /// of disconnects and the lowest count.
    fn run(
        start: &[usize],
        mut route: impl FnMut(NodeId, NodeId) -> Option<NodeId>,
    ) -> (Result<(), Obstacle>, usize, usize) {
        let mut planner = Planner::new(counts(start));
        let mut now = counts(start);
        let mut untried = counts(start);
        let mut outcomes = Outcomes::default();
        loop {
            let (donors, receivers) = match planner.next(&now, outcomes, 100) {
                Step::Shed { donors, receivers } => (donors, receivers),
                Step::Wait => panic!("no client is pending"),
                Step::End(result) => {
                    return (result, outcomes.reconnected + outcomes.timed_out, now.into_values().min().unwrap());
                }
            };
            assert!((1..=100).contains(&donors.values().sum::<usize>()));

            for (node, wanted) in donors {
                if wanted > untried[&node] {
                    planner.mark_exhausted(node, false);
                }

                for _ in 0..wanted.min(untried[&node]) {
                    *untried.get_mut(&node).unwrap() -= 1;
                    *now.get_mut(&node).unwrap() -= 1;

                    if let Some(next) = route(node, receivers[0]) {
                        *now.get_mut(&next).unwrap() += 1;
                        outcomes.reconnected += 1;
                    } else {
                        outcomes.timed_out += 1;
                    }
                }
            }
        }
    }

    #[test]
    fn only_the_excess_moves_if_clients_go_to_the_emptiest_node() {
        assert_eq!(run(UNEVEN, |_, emptiest| Some(emptiest)), (Ok(()), 655, 665));
    }

    #[test]
    fn a_random_load_balancer_evens_out_the_nodes() {
        for seed in 0..50 {
            let mut random = StdRng::seed_from_u64(seed);
            let (result, _, lowest) = run(UNEVEN, |_, _| Some(NodeId(random.random_range(0..3))));
            assert!(matches!(result, Ok(()) | Err(Obstacle::AllTried)) && lowest > 580, "{seed}: {result:?} {lowest}");
        }
    }

    #[test]
    fn a_rebalance_ends_early_if_disconnecting_does_not_help() {
        assert_eq!(run(UNEVEN, |former, _| Some(former)), (Err(Obstacle::NoProgress), 100, 10));
        assert_eq!(run(UNEVEN, |former, _| Some(NodeId(2 - former.0))), (Err(Obstacle::NoProgress), 100, 10));
        assert_eq!(run(UNEVEN, |_, _| None), (Err(Obstacle::ClientsMissing), 100, 10));
    }

    #[test]
    fn even_clusters_are_left_alone() {
        for start in [&[][..], &[9], &[0, 0], &[1, 0, 0], &[1040, 1000, 960]] {
            assert_eq!(Planner::new(counts(start)).next(&counts(start), Outcomes::default(), 100), Step::End(Ok(())));
        }
    }

    #[test]
    fn reconnecting_clients_count_toward_the_mean() {
        let outcomes = Outcomes { pending: 50, ..Outcomes::default() };
        assert_eq!(Planner::new(counts(&[100, 0])).next(&counts(&[50, 0]), outcomes, 100), Step::Wait);
    }
}
