//! Keeps elections safe if an erased replica moves back to this node.
//!
//! A node that missed the move still counts the erased replica as a voter. With an empty log, the replica would vote
//! for that node, and the two outdated voters could form a majority. The replica therefore votes as if it still had its
//! last entry, and does not campaign until its new log has reached that entry.

use crate::groups::group::GroupHandle;
use openraft::{async_runtime::watch::WatchReceiver as _, raft::VoteRequest};
use rollcall_storage::TypeConfig;

impl GroupHandle {
    /// Rejects a candidate whose log is older than this replica's erased log.
    pub(super) fn check_candidate(&self, request: VoteRequest<TypeConfig>) -> Result<VoteRequest<TypeConfig>, String> {
        match self.last_erased {
            Some(last) if request.last_log_id < Some(last) => {
                Err(format!("the candidate lacks entry {last}, which this replica had before it was erased"))
            }
            _ => Ok(request),
        }
    }

    /// Returns false if this replica was erased and its new log has not yet reached the last erased entry.
    pub(super) fn may_campaign(&self) -> bool {
        self.last_erased.is_none() || self.raft.data_metrics().borrow_watched().last_log >= self.last_erased
    }
}
