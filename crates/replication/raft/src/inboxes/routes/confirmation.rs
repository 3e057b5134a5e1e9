//! Records in an inbox group's log which of its routes all nodes know, so that a later SUBACK for such a route waits for
//! no node. The record stays true, because a node that registers later catches up before it acknowledges a message.

use super::progress::Progress;
use crate::groups::Groups;
use rollcall_contracts::mutants::Mutant;
use rollcall_inbox::InboxMaintenance;
use rollcall_types::{InboxGroup, LogIndex};
use std::time::Duration;
use tokio::time::sleep;

/// The minimum time between two confirmations of one group. Each costs a request to every node and a log entry.
const CONFIRMATION_INTERVAL: Duration = Duration::from_millis(250);

/// Confirms new routes whenever this node leads the group. Runs until the node stops.
pub(super) async fn run(groups: &Groups, group: InboxGroup, local_progress: &Progress, cluster_progress: &Progress) {
    let mut changes = local_progress.watch();
    loop {
        // A follower keeps checking too, because it may become the leader.
        while let Some((index, is_leader)) = unconfirmed(groups, group) {
            // The leader waits until all nodes have applied the routes up to `index`, and then logs that fact. The
            // `Mutant` switches are bugs that only tests turn on.
            if is_leader
                && !Mutant::InboxRoutesNeverConfirmed.is_on()
                && (Mutant::InboxRoutesConfirmedEarly.is_on() || cluster_progress.wait_for_index(index).await)
                && let Some(hosted) = groups.inbox_replica(group)
            {
                hosted.proposer.propose_maintenance(InboxMaintenance::RoutesConfirmed(index)).await;
            }

            sleep(CONFIRMATION_INTERVAL).await;
        }

        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the index that the local replica needs confirmed, and whether that replica is the leader.
fn unconfirmed(groups: &Groups, group: InboxGroup) -> Option<(LogIndex, bool)> {
    let hosted = groups.inbox_replica(group)?;
    let index = hosted.replica().read().state.state.routes_to_confirm()?;
    Some((index, hosted.handle().is_leader()))
}
