//! Skips the partitions that have no retained message for a new subscription. A message that is stored in one of them
//! later reaches the subscriber through normal routing.

use rollcall_contracts::{RetainedPosition, RetainedStore};
use rollcall_types::PartitionId;

/// The partitions that a subscription must read.
pub(super) enum Candidates {
    NotProbed,
    All,
    Only(Vec<PartitionId>),
}

impl Candidates {
    /// Moves `position` forward to a partition that may have a match. Returns false if none is left.
    pub(super) async fn seek(
        &mut self,
        store: &dyn RetainedStore,
        filter: &str,
        position: &mut RetainedPosition,
    ) -> bool {
        if matches!(self, Candidates::NotProbed) {
            *self = store.candidate_partitions(filter).await.map_or(Candidates::All, Candidates::Only);
        }

        let Candidates::Only(partitions) = self else { return true };
        let Some(&partition) = partitions.iter().find(|partition| **partition >= position.partition) else {
            return false;
        };

        if partition != position.partition {
            *position = RetainedPosition { partition, within: None };
        }

        true
    }
}
