//! Restores retained messages from a backup into a partition of a new cluster. Messages keep their original expiry
//! time.

use crate::{RetainedState, state::Kept};
use rollcall_types::ClusterTime;
use serde::{Deserialize, Serialize};

/// A retained message from a backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestoredMessage {
    key: Box<str>,
    kept: Box<Kept>,
}

impl RetainedState {
    /// Returns the messages to restore into another cluster. The batch numbers of the nodes are dropped, because they
    /// mean nothing there.
    pub fn into_restored(self) -> impl Iterator<Item = RestoredMessage> {
        self.topics.into_iter().map(|(key, kept)| RestoredMessage { key, kept })
    }

    /// Stores messages from a backup, except those that have expired by `at`. Limits are not checked, because the
    /// messages were already accepted once.
    pub fn restore(&mut self, at: ClusterTime, messages: Vec<RestoredMessage>) {
        for RestoredMessage { key, kept } in messages {
            if !kept.is_over(at) {
                self.put(key, kept);
            }
        }
    }
}
