//! Stores in snapshots the epoch at which each client's session began. These epochs follow the serialized partition
//! state in a separate section, so that a client record has the same encoding in every format version since 2.

use crate::{PartitionState, Record};
use rollcall_types::Epoch;
use serde::{Deserialize, Serialize};

/// [`Record::session`] of every record, in the order of client ids. Since format version 6.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SessionEpochs(Vec<Epoch>);

impl PartitionState {
    /// Returns the epoch at which each client's session began, for a snapshot, or `None` if all are 0. Scans all
    /// records.
    #[must_use]
    pub fn session_epochs(&self) -> Option<SessionEpochs> {
        let epochs: Vec<Epoch> = self.records.values().map(Record::session).collect();
        epochs.iter().any(|epoch| epoch.0 > 0).then_some(SessionEpochs(epochs))
    }

    /// Applies the session epochs from a snapshot. Returns `None` unless there is exactly one epoch per record.
    #[must_use]
    pub fn with_session_epochs(mut self, SessionEpochs(epochs): SessionEpochs) -> Option<PartitionState> {
        if epochs.len() != self.records.len() {
            return None;
        }
        let mut epochs = epochs.into_iter();
        self.records.for_each_mut(|_, record| record.session = epochs.next().unwrap_or_default());
        Some(self)
    }
}
