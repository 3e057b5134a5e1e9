//! Periodic maintenance by a partition's leader. The leader copies missing fences from the cluster state to the
//! partition, enlarges the feed for the resulting disconnects, fires due wills, and deletes expired records.
//!
//! Each of these commands is idempotent and may be delayed, so a new leader simply starts over.

use crate::{
    config::{
        FEED_EXTRA_RETENTION_MS, FEED_SPARE_CAPACITY, MAINTENANCE_BATCH, MAINTENANCE_INTERVAL, RESTORED_WILLS_WAIT_MS,
    },
    groups::{
        Groups,
        hosted::HostedPartition,
        proposer::ProposeResult,
        violations::{ClusterInvariantChecker, PartitionInvariantChecker},
    },
    metrics::{APPLIED_INDEX, MEMBERS, Metrics, RAFT_LEADER},
};
use rollcall_contracts::mutants::Mutant;
use rollcall_presence::{MaintenanceStep, PartitionState};
use rollcall_storage::next_tick;
use rollcall_types::{ClusterTime, GroupId, Owner, formats};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The gauges for a group's leadership and applied index on this node.
pub(crate) struct GroupGauges {
    leader: metrics::Gauge,
    applied: metrics::Gauge,
}

impl GroupGauges {
    pub(crate) fn new(group: GroupId) -> Self {
        let label = group.to_string();
        GroupGauges {
            leader: metrics::gauge!(RAFT_LEADER, "group" => label.clone()),
            applied: metrics::gauge!(APPLIED_INDEX, "group" => label),
        }
    }

    pub(crate) fn set(&self, leads: bool, applied: u64) {
        self.leader.set(if leads { 1.0 } else { 0.0 });
        #[allow(clippy::cast_precision_loss)]
        self.applied.set(applied as f64);
    }
}

/// Updates the cluster group's metrics and checks its invariants, until stopped. The controller performs all other
/// maintenance of that group.
pub(crate) async fn watch_cluster_group(groups: Arc<Groups>, stop: CancellationToken) {
    let gauges = GroupGauges::new(GroupId::CLUSTER);
    let group = groups.cluster();
    let mut changes = group.replica.watch();
    let mut promises = ClusterInvariantChecker::default();
    loop {
        changes.borrow_and_update();
        groups.refresh_restore_flag();
        groups.refresh_scale_out();
        gauges.set(group.handle.leads_majority(), group.replica.position().index);
        count_members(&groups);

        promises.check(&group.replica.read(), &group.handle.violations);
        group.handle.check_commit_progress();
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            _ = changes.changed() => {}
            () = next_tick(MAINTENANCE_INTERVAL) => {}
        }
    }
}

/// Updates the member gauges. Every node reports them, so a member that can no longer be scraped still appears as down.
/// Without a quorum, the replica still has the last leases, so the counts are unknown.
fn count_members(groups: &Groups) {
    let is_known = groups.has_cluster_quorum();
    let down = groups.down_members().len();
    let alive = groups.cluster().replica.read().state.alive_incarnations().count();

    for (state, count) in [("alive", alive), ("down", down)] {
        #[allow(clippy::cast_precision_loss)] // at most 255
        metrics::gauge!(MEMBERS, "state" => state).set(if is_known { count as f64 } else { f64::NAN });
    }
}

/// Runs the maintenance of one partition until stopped.
pub(crate) async fn run(groups: Arc<Groups>, hosted: Arc<HostedPartition>, metrics: Metrics, stop: CancellationToken) {
    let group = &hosted.group;
    let gauges = GroupGauges::new(group.handle.id);
    let mut cluster = groups.cluster().replica.watch();
    let mut promises = PartitionInvariantChecker::new(&group.replica.read());
    loop {
        // A change of the cluster state may retire a node, so it triggers an immediate check.
        let is_periodic = tokio::select! {
            biased;
            () = stop.cancelled() => return gauges.set(false, group.replica.position().index),
            _ = cluster.changed() => false,
            () = next_tick(MAINTENANCE_INTERVAL) => true,
        };

        let leads = group.handle.is_leader();
        gauges.set(group.handle.leads_majority(), group.replica.position().index);
        promises.check(&group.replica.read(), &group.handle.violations);
        group.handle.check_commit_progress();

        if !leads {
            continue;
        }

        let format = groups.cluster().replica.read().state.format_version_in_use();
        let (steps, expired) = {
            let applied = group.replica.read();
            let fences = missing_fences(&groups, &applied.state.presence);

            // A restore adds the records of dead devices before the fleets that keep them.
            let is_restoring = groups.cluster().replica.read().state.is_restoring();
            let keep_ms = if is_restoring { u64::MAX } else { groups.config().offline_record_keep_ms };
            let now = group.replica.now();

            // The feed limit is changed before fences are applied, so that the feed can hold the disconnects that they
            // cause.
            let bound = feed_limit_step(&applied.state.presence, &fences, groups.config().feed_entries_max, now);
            let mut steps: Vec<MaintenanceStep> = bound.into_iter().chain(fences).collect();
            if is_periodic && !applied.state.presence.owed_wills().is_active() && format >= formats::OWED_WILLS {
                steps.push(MaintenanceStep::KeepOwedWills);
            }

            steps.extend(due_steps(&applied.state.presence, now, keep_ms, are_wills_deferred(&groups, now)));

            // Any log entry, even an empty one, removes expired retained messages.
            let expired = applied.state.retained.next_expiry().is_some_and(|due| due <= group.replica.now());
            (steps, expired)
        };

        if steps.is_empty() && !expired {
            continue;
        }

        let fences = steps.iter().filter(|s| matches!(s, MaintenanceStep::Fence { .. })).count();
        if let ProposeResult::Outcomes(_) = hosted.proposer.propose_maintenance(steps).await {
            metrics.fences.increment(fences as u64);
        }
    }
}

fn missing_fences(groups: &Groups, state: &PartitionState) -> Vec<MaintenanceStep> {
    if Mutant::FencesForgotten.is_on() {
        return Vec::new();
    }

    let cluster = groups.cluster().replica.read();
    cluster
        .state
        .fences()
        .filter(|(node, up_to)| state.fenced_up_to(*node).is_none_or(|fenced| fenced < *up_to))
        .map(|(node, up_to)| MaintenanceStep::Fence { node, up_to })
        .collect()
}

/// Returns a command that changes the feed's entry limit, if one is needed. Fencing a dead node disconnects all of its
/// clients in one log entry. If there are many, the feed is enlarged to hold them in addition to its existing entries,
/// until readers have had time to catch up. The limit never exceeds `wanted` plus the clients of one such failure, the
/// alerts in the feed and a small reserve.
fn feed_limit_step(
    state: &PartitionState,
    fences: &[MaintenanceStep],
    wanted: u32,
    now: ClusterTime,
) -> Option<MaintenanceStep> {
    let lost = if fences.is_empty() { 0 } else { count_fenced_clients(state, fences) };
    let feed = state.feed();
    let bound_to = |entries_max| Some(MaintenanceStep::BoundFeed { entries_max });
    let alerts = if lost == 0 { 0 } else { state.alerts_in_feed() };
    let room = wanted.saturating_add(lost).saturating_add(alerts).saturating_add(FEED_SPARE_CAPACITY);

    // Enlarge the feed only if the disconnects would fill more than half of it. Otherwise enough older entries remain
    // for readers that lag.
    if lost > wanted / 2 && room > feed.entries_max() {
        return bound_to(room);
    }

    let settled = || feed.newest_evicted_by_limit(wanted).is_none_or(|made| now.since(made) > FEED_EXTRA_RETENTION_MS);
    let is_wide = feed.entries_max() > wanted && fences.is_empty() && settled();
    if feed.entries_max() < wanted || is_wide { bound_to(wanted) } else { None }
}

/// Counts the clients that these fences take offline. Scans all records.
fn count_fenced_clients(state: &PartitionState, fences: &[MaintenanceStep]) -> u32 {
    let ends = |owner: Owner| {
        let dead = |fence: &MaintenanceStep| matches!(fence, MaintenanceStep::Fence { node, up_to } if *node == owner.node && owner.incarnation <= *up_to);
        fences.iter().any(dead)
    };

    u32::try_from(state.online_count_of(ends)).unwrap_or(u32::MAX)
}

/// Returns true during a restore and shortly after it, when no subscriber could receive a will.
fn are_wills_deferred(groups: &Groups, now: ClusterTime) -> bool {
    let cluster = groups.cluster().replica.read();
    let Some(restore) = cluster.state.restore() else { return false };
    restore.completed_at().is_none_or(|at| now < at.plus_ms(RESTORED_WILLS_WAIT_MS))
}

fn due_steps(state: &PartitionState, now: ClusterTime, keep_ms: u64, wills_wait: bool) -> Vec<MaintenanceStep> {
    let mut steps = Vec::new();
    if state.next_will_due().is_some_and(|due| due <= now) && !wills_wait && !Mutant::WillsForgotten.is_on() {
        steps.push(MaintenanceStep::FireWills { limit: MAINTENANCE_BATCH });
    }

    if state.oldest_offline().is_some_and(|since| since.plus_ms(keep_ms) <= now) {
        steps.push(MaintenanceStep::Forget { keep_ms, limit: MAINTENANCE_BATCH });
    }

    steps
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::writes::encoded_size::minimal_claim;
    use rollcall_presence::{Batch, Operation, PartitionCommand, PartitionLimits, Transition};
    use rollcall_types::{ClientId, DisconnectReason, Incarnation, LogIndex, NodeId, OperationNumber, PartitionId};

    const WANTED: u32 = 100;

    fn step(state: &mut PartitionState, at: u64, housekeeping: Vec<MaintenanceStep>) {
        let index = LogIndex(state.applied_index().0 + 1);
        state.apply(index, PartitionCommand { at: ClusterTime(at), batches: Vec::new(), housekeeping });
    }

    fn connect(state: &mut PartitionState, node: u64, clients: u64) {
        let owner = Owner { node: NodeId(node), incarnation: Incarnation(1) };
        let operations = (0..clients).map(|number| {
            let client_id = ClientId::new(&format!("{node}-{number}")).unwrap();
            Operation::Claim(Box::new(rollcall_presence::ClaimDetails { client_id, ..minimal_claim() }))
        });

        let batches = vec![Batch { owner, first: OperationNumber(1), operations: operations.collect() }];
        let index = LogIndex(state.applied_index().0 + 1);
        state.apply(index, PartitionCommand { at: ClusterTime(1000), batches, housekeeping: Vec::new() });
    }

    #[test]
    fn a_caught_up_reader_sees_every_disconnect_of_a_dead_node() {
        let limits = PartitionLimits { feed_entries_max: WANTED, feed_age_ms_max: u64::MAX };
        let mut state = PartitionState::new(PartitionId(0), limits);
        connect(&mut state, 1, 1000);
        connect(&mut state, 2, 10);

        let read_up_to = state.feed().last_position();
        let fence = vec![MaintenanceStep::Fence { node: NodeId(1), up_to: Incarnation(1) }];
        let bound = feed_limit_step(&state, &fence, WANTED, state.time()).unwrap();
        step(&mut state, 2000, [vec![bound], fence.clone()].concat());

        // What comes right behind takes no room from it.
        let few = vec![MaintenanceStep::Fence { node: NodeId(2), up_to: Incarnation(1) }];
        assert_eq!(feed_limit_step(&state, &few, WANTED, state.time()), None, "enough for so few");

        step(&mut state, 2001, few);

        let feed_entries = state.feed().after(read_up_to, usize::MAX).unwrap();
        assert_eq!(feed_entries.len(), 1010);
        assert!(
            feed_entries.iter().all(|entry| entry.transition == Transition::Disconnected(DisconnectReason::NodeLost))
        );

        // Its readers have time; then it is as long as wanted again.
        let later = |ms| ClusterTime(2001 + ms);
        assert_eq!(feed_limit_step(&state, &[], WANTED, later(FEED_EXTRA_RETENTION_MS - 1)), None);
        let bound = feed_limit_step(&state, &[], WANTED, later(FEED_EXTRA_RETENTION_MS + 1)).unwrap();
        step(&mut state, 3000, vec![bound]);
        assert_eq!(state.feed().len(), 100);
        assert_eq!(feed_limit_step(&state, &[], WANTED, later(FEED_EXTRA_RETENTION_MS * 2)), None);
        // The leader's new bound is applied.
        assert_eq!(feed_limit_step(&state, &[], 200, later(0)), Some(MaintenanceStep::BoundFeed { entries_max: 200 }));
    }
}
