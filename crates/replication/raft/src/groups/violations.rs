//! Monitors the invariants of each group's state on this node. A violation is counted, logged once, and makes the node
//! not ready.
//!
//! The invariants are defined in `presence::invariants` and `cluster::invariants`.

use crate::{
    metrics::INVARIANT_VIOLATIONS,
    replica::{AppliedState, partition::Partition},
};
use parking_lot::Mutex;
use rollcall_cluster::{ClusterState, invariants as cluster_invariants};
use rollcall_presence::invariants::{self as partition_invariants, InvariantCheckpoint, check_incremental};
use rollcall_types::GroupId;
use std::collections::BTreeSet;

/// The invariants that one group has violated.
pub(crate) struct Violations {
    group: GroupId,
    violated: Mutex<BTreeSet<&'static str>>,
}

impl Violations {
    pub(crate) fn new(group: GroupId) -> Self {
        // The counters start at zero, so that an alert can distinguish "no violations" from "not checked".
        let partition = partition_invariants::ALL.iter().map(|(name, _)| *name);
        for name in partition.chain(cluster_invariants::ALL) {
            count_violations(name, 0);
        }
        Violations { group, violated: Mutex::default() }
    }

    /// Counts a violation, and logs an error for the first violation of each invariant. The detail may identify a
    /// client, so it is logged only at debug level.
    fn record(&self, invariant: &'static str, detail: &str) {
        count_violations(invariant, 1);
        if self.violated.lock().insert(invariant) {
            tracing::error!(group = %self.group, invariant, "an invariant is violated");
        }
        tracing::debug!(group = %self.group, invariant, detail, "invariant violation details");
    }

    /// Describes the violations for the readiness check. Returns `None` if all invariants hold.
    pub(crate) fn describe(&self) -> Option<String> {
        let broken = self.violated.lock();
        let names: Vec<&str> = broken.iter().copied().collect();
        match names.as_slice() {
            [] => None,
            [name] => Some(format!("the invariant {name} is violated")),
            names => Some(format!("the invariants {} are violated", names.join(", "))),
        }
    }
}

fn count_violations(invariant: &'static str, violations: u64) {
    metrics::counter!(INVARIANT_VIOLATIONS, "invariant" => invariant).increment(violations);
}

/// Checks a partition's invariants. The checks restart after a snapshot or a backup is restored, because the new state
/// does not derive from the previous one.
pub(crate) struct PartitionInvariantChecker {
    watch: InvariantCheckpoint,
    restore_marker: (u64, Option<u32>),
}

/// Returns a value that changes whenever a snapshot or a part of a backup is restored.
fn restore_marker(applied: &AppliedState<Partition>) -> (u64, Option<u32>) {
    (applied.restore_count(), applied.state.restore_progress.map(|progress| progress.next_part_number()))
}

impl PartitionInvariantChecker {
    /// Starts checking from the given state.
    pub(crate) fn new(applied: &AppliedState<Partition>) -> Self {
        PartitionInvariantChecker {
            watch: InvariantCheckpoint::new(&applied.state.presence),
            restore_marker: restore_marker(applied),
        }
    }

    /// Checks the changes since the previous call.
    pub(crate) fn check(&mut self, applied: &AppliedState<Partition>, violations: &Violations) {
        if self.restore_marker != restore_marker(applied) {
            *self = PartitionInvariantChecker::new(applied);
        }
        if let Err(violation) = check_incremental(&mut self.watch, &applied.state.presence) {
            violations.record(violation.name, &violation.detail);
        }
    }
}

/// Like [`PartitionInvariantChecker`], for the cluster group.
#[derive(Default)]
pub(crate) struct ClusterInvariantChecker {
    watch: cluster_invariants::InvariantChecker,
    restore_count: u64,
}

impl ClusterInvariantChecker {
    /// Checks the state and the transition to it, if a command was applied since the previous call.
    pub(crate) fn check(&mut self, applied: &AppliedState<ClusterState>, violations: &Violations) {
        if self.restore_count != applied.restore_count() {
            *self = ClusterInvariantChecker {
                restore_count: applied.restore_count(),
                ..ClusterInvariantChecker::default()
            };
        }

        for violation in self.watch.check(&applied.state) {
            violations.record(violation.invariant, &violation.detail);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;
    use metrics_exporter_prometheus::PrometheusBuilder;
    use rollcall_cluster::{ClusterChange, ClusterCommand};
    use rollcall_presence::{Batch, ClaimDetails, Operation, PartitionCommand, PartitionLimits};
    use rollcall_types::{
        ClientId, ClusterTime, Incarnation, LogIndex, NodeId, OperationNumber, Owner, PartitionId, Protocol,
    };

    /// A partition after this many claims.
    fn partition(claims: u64) -> Partition {
        let mut state =
            Partition::new(PartitionId(0), PartitionLimits { feed_entries_max: 100, feed_age_ms_max: 60_000 });
        let operation = Operation::Claim(Box::new(ClaimDetails {
            client_id: ClientId::new("secret-client").unwrap(),
            username: String::new(),
            protocol: Protocol::V5,
            clean_start: true,
            keep_alive_s: 0,
            session_expiry_s: 0,
            peer: String::new(),
            bind_account: false,
            will: None,
        }));

        for number in 1..=claims {
            let owner = Owner { node: NodeId(1), incarnation: Incarnation(1) };
            let batch = Batch { owner, first: OperationNumber(number), operations: vec![operation.clone()] };
            let at = ClusterTime(number);
            let command = PartitionCommand { at, batches: vec![batch], housekeeping: Vec::new() };
            state.presence.apply(LogIndex(number), command);
        }

        state
    }

    /// A cluster group after this many commands, all of which are refused.
    fn cluster(commands: u64) -> ClusterState {
        let mut state = ClusterState::default();
        for index in 1..=commands {
            let change = ClusterChange::Leave { node: NodeId(1) };
            state.apply(LogIndex(index), ClusterCommand { at: ClusterTime(index), change });
        }
        state
    }

    #[test]
    fn an_invariant_violation_is_counted_by_name_and_logged_without_client_data() {
        let recorder = PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&recorder, || {
            let counted = |name: &str, times: u64| {
                let line = format!("{INVARIANT_VIOLATIONS}{{invariant=\"{name}\"}} {times}");
                assert!(
                    recorder.handle().render().lines().any(|found| found == line),
                    "{}",
                    recorder.handle().render()
                );
            };

            let violations = Violations::new(GroupId(3));
            counted("one_owner_per_client", 0);
            counted("positions_only_grow", 0);

            let mut watch = PartitionInvariantChecker::new(&AppliedState::of(partition(2), 0));
            watch.check(&AppliedState::of(partition(3), 0), &violations);
            assert_eq!(violations.describe(), None);

            // The log cannot run backwards.
            watch.check(&AppliedState::of(partition(1), 0), &violations);
            watch.check(&AppliedState::of(partition(1), 0), &violations);
            counted("epochs_only_grow", 1);
            assert_eq!(violations.describe().as_deref(), Some("the invariant epochs_only_grow is violated"));

            let mut watch = ClusterInvariantChecker::default();
            watch.check(&AppliedState::of(cluster(2), 0), &violations);
            watch.check(&AppliedState::of(cluster(3), 0), &violations);
            watch.check(&AppliedState::of(cluster(1), 0), &violations);
            watch.check(&AppliedState::of(cluster(1), 0), &violations);
            counted("positions_only_grow", 1);
            let sentence = "the invariants epochs_only_grow, positions_only_grow are violated";
            assert_eq!(violations.describe().as_deref(), Some(sentence));
        });
    }

    #[test]
    fn a_state_that_came_with_a_snapshot_is_no_violation() {
        let violations = Violations::new(GroupId(3));
        let mut watch = PartitionInvariantChecker::new(&AppliedState::of(partition(1), 0));
        watch.check(&AppliedState::of(partition(70), 1), &violations);
        watch.check(&AppliedState::of(partition(2), 2), &violations);

        let mut watch = ClusterInvariantChecker::default();
        watch.check(&AppliedState::of(cluster(9), 0), &violations);
        watch.check(&AppliedState::of(cluster(2), 1), &violations);
        assert_eq!(violations.describe(), None);

        // And watched from there on.
        watch.check(&AppliedState::of(cluster(1), 1), &violations);
        assert!(violations.describe().is_some());
    }
}
