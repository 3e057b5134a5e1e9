//! Replicas that stand at the same position have the same state, however they came there: entry by entry, or
//! from a snapshot.

use super::Verdict;
use rollcall_presence::PartitionState;
use rollcall_types::NodeId;

const NAME: &str = "replicas_agree";
/// How often replicas are compared.
pub(crate) const EVERY_MS: u64 = 500;

/// A replica that has applied everything has the state that the log makes.
pub(crate) fn of_replica(node: NodeId, state: &PartitionState, truth: &PartitionState) -> Verdict {
    if state.applied_index() != truth.applied_index() || state == truth {
        return Ok(());
    }
    Err((
        NAME,
        format!("node {node} differs from the log at {} of partition {}", state.applied_index(), state.partition()),
    ))
}
