//! The epochs with which the records' sessions began, as a snapshot stores them: behind the state, so that a record has
//! the same bytes in every format since 2.

use crate::{PartitionState, Record};
use rollcall_types::Epoch;
use serde::{Deserialize, Serialize};

/// [`Record::session`] of every record, in the order of client ids. Since format version 6.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SessionEpochs(Vec<Epoch>);

impl PartitionState {
    /// What must be stored behind the state; `None` while all are 0. One pass over all records.
    #[must_use]
    pub fn session_epochs(&self) -> Option<SessionEpochs> {
        let epochs: Vec<Epoch> = self.records.values().map(Record::session).collect();
        epochs.iter().any(|epoch| epoch.0 > 0).then_some(SessionEpochs(epochs))
    }

    /// The state with what was stored behind it; `None` unless there is one epoch for each record.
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
