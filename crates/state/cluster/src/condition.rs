//! Preconditions for changes to users, policies, resources and other managed objects.

use serde::{Deserialize, Serialize};

pub const CONDITION_TAGS_MAX: usize = 16;

/// The precondition of a change.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Condition {
    #[default]
    Always,
    /// The object must not exist.
    Absent,
    /// The object must exist.
    Present,
    /// The object must exist, and its version hash (like an ETag) must be one of these values.
    Tagged(Vec<u64>),
}

impl Condition {
    /// Evaluates the condition for an object with this tag. `None` means that the object does not exist.
    #[must_use]
    pub fn is_met_by(&self, tag: Option<u64>) -> bool {
        match self {
            Condition::Always => true,
            Condition::Absent => tag.is_none(),
            Condition::Present => tag.is_some(),
            Condition::Tagged(tags) => tag.is_some_and(|tag| tags.contains(&tag)),
        }
    }
}
