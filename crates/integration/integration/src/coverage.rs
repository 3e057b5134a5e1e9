//! Stores when the connection history of one inbox group is being recorded, so that queries can tell the gaps.

use crate::{leader::GroupLeader, shared::CHECK_INTERVAL};
use rollcall_contracts::wall_clock;
use rollcall_inbox::{COVERAGE_HEARTBEAT_MS, CoverageChange, SpoolChange, SpoolId};
use tokio::time::sleep;

/// Leaves time for the next check and the commit.
const HEARTBEAT_INTERVAL_MS: u64 = COVERAGE_HEARTBEAT_MS - 500;

pub(crate) async fn run(leader: &GroupLeader) {
    loop {
        let (last_ms, was_recording) =
            leader.inspect(|spools| (spools.coverage().heartbeat_ms, spools.coverage().is_recording));
        let at_ms = wall_clock().unix_ms();
        let is_recording = records_connections(leader);
        let is_due =
            is_recording != was_recording || (is_recording && at_ms.abs_diff(last_ms) >= HEARTBEAT_INTERVAL_MS);

        // Without a quorum of the cluster group no node keeps its lease, so that is an outage too.
        if is_due && leader.node.catch_up.include_committed().await {
            leader.try_change(SpoolChange::Coverage(CoverageChange::Heartbeat { at_ms, is_recording })).await;
        }

        sleep(CHECK_INTERVAL).await;
    }
}

/// Marks the time since the last recorded event as unrecorded. Returns `None` if the outcome is unknown.
pub(crate) async fn report_missed_events(leader: &GroupLeader) -> Option<()> {
    let last_ms = leader.inspect(|spools| spools.latest_ms(&SpoolId::ConnectionHistory));
    if let Some(from_ms) = last_ms.filter(|_| records_connections(leader)) {
        leader
            .try_change(SpoolChange::Coverage(CoverageChange::Missed { from_ms, to_ms: wall_clock().unix_ms() }))
            .await?;
    }
    Some(())
}

fn records_connections(leader: &GroupLeader) -> bool {
    Option::as_ref(&leader.node.history.load()).is_some_and(|history| history.connections)
}
