//! The policy for a message whose target session has a full queue.

use serde::{Deserialize, Serialize};

/// The value of `limits.queue_full`. This enum is stored, so add variants only at the end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueuePolicy {
    /// The new message is dropped for this session.
    DropNewest,
    /// The oldest queued message is dropped to make space.
    DropOldest,
    /// The publisher gets an error instead of an acknowledgement.
    Reject,
    /// The publisher waits until the queue has room. Added in storage format 11.
    #[default]
    Wait,
}

impl QueuePolicy {
    /// Returns true if an acknowledged message can be dropped from a full queue.
    #[must_use]
    pub fn drops(self) -> bool {
        matches!(self, QueuePolicy::DropNewest | QueuePolicy::DropOldest)
    }
}
