//! The ends of block rules and tokens while the wall clock jumps.

use crate::access::{Cluster, block};
use rollcall_cluster::{ClusterChange, ManagedChange};
use rollcall_test_stored_bytes::hold_in;
use rollcall_types::{ClusterTime, NodeId};

#[test]
fn an_end_keeps_the_distance_that_it_had_when_it_was_written() {
    let mut cluster = Cluster::new();
    cluster.apply(ClusterChange::FoundInboxes { asked: [NodeId(1)].into() });
    cluster.apply(ClusterChange::AdoptFormat { version: 9, asked: [NodeId(1)].into() });

    let before = block("before", Some(100_000));
    let during = block("during", Some(1_200_000));
    cluster.always(1, ManagedChange::PutBlockRule(Box::new(before.clone())));
    cluster.apply(ClusterChange::RealTime { ahead_ms: 1_000_000 });
    cluster.always(2, ManagedChange::PutBlockRule(Box::new(during.clone())));

    for ahead_ms in [5_000_000, -900, 0] {
        cluster.apply(ClusterChange::RealTime { ahead_ms });
        let deadlines = [&before, &during].map(|rule| cluster.state.deadline(rule.end()));
        assert_eq!(deadlines, [100_000, 200_000].map(|at| Some(ClusterTime(at))));
    }

    hold_in(9, "section-written-offsets", &[("the sections", cluster.state.sections())]);
    for (at, remaining) in [(90_000, 2), (100_000, 1), (200_000, 0)] {
        cluster.at = at;
        cluster.apply(ClusterChange::RealTime { ahead_ms: 0 });
        assert_eq!(cluster.state.access().block_rules().len(), remaining);
    }
    assert_eq!(cluster.state.sections().len(), 1, "the offsets of deleted rules are forgotten");
}
