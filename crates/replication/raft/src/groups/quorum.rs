//! Decides whether a set of voters is a quorum, including in joint configurations.

use rollcall_types::NodeId;
use std::collections::BTreeSet;

/// Returns true if `confirmed` contains a majority of each voter set.
pub(crate) fn is_quorum(voter_sets: &[BTreeSet<NodeId>], confirmed: &BTreeSet<NodeId>) -> bool {
    is_quorum_by(voter_sets, |voter| confirmed.contains(voter))
}

pub(crate) fn is_quorum_by<T>(voter_sets: &[BTreeSet<T>], has_confirmed: impl Fn(&T) -> bool) -> bool {
    !voter_sets.is_empty()
        && voter_sets.iter().all(|set| set.iter().filter(|voter| has_confirmed(voter)).count() * 2 > set.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn a_quorum_is_a_majority_of_every_half_of_the_configuration() {
        assert!(!is_quorum(&[], &nodes(&[1])));
        assert!(is_quorum(&[nodes(&[1])], &nodes(&[1])));
        assert!(!is_quorum(&[nodes(&[1, 2])], &nodes(&[1])));
        assert!(is_quorum(&[nodes(&[1, 2, 3])], &nodes(&[1, 3])));

        // A learner or a stranger counts for nothing.
        assert!(!is_quorum(&[nodes(&[1, 2, 3])], &nodes(&[1, 4])));
        assert!(!is_quorum(&[nodes(&[1, 2, 3]), nodes(&[3, 4, 5])], &nodes(&[1, 3])));
        assert!(is_quorum(&[nodes(&[1, 2, 3]), nodes(&[3, 4, 5])], &nodes(&[1, 3, 4])));
    }
}
