//! Detects a leader that lacks entries which this node has applied.
//!
//! Raft prevents this unless a majority of the replicas lose acknowledged writes, for example when their disks are
//! rolled back. That majority then elects a leader and writes a second history. This node can neither follow that
//! leader nor serve reads from its own state.

use rollcall_storage::LogId;

/// Returns true if the two entries cannot be in the same log, given that terms never decrease along a log.
pub(super) fn contradicts(applied: LogId, of_leader: LogId) -> bool {
    let term = of_leader.leader_id.term;
    let applied_term = applied.leader_id.term;
    (of_leader.index <= applied.index && term > applied_term)
        || (of_leader.index >= applied.index && term < applied_term)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_storage::CommittedLeaderId;

    #[test]
    fn only_an_entry_that_cannot_share_a_log_with_the_applied_one_contradicts_it() {
        let id = |term, index| LogId::new(CommittedLeaderId::new(term), index);
        for (term, index) in [(2, 9), (3, 9), (3, 10), (3, 11), (4, 11)] {
            assert!(!contradicts(id(3, 10), id(term, index)), "{term}.{index}");
        }
        for (term, index) in [(4, 9), (4, 10), (2, 10), (2, 11)] {
            assert!(contradicts(id(3, 10), id(term, index)), "{term}.{index}");
        }
    }
}
