//! A set of policies that is stored in one step, so that no request is authorized against a part of it.

use crate::Policy;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The complete set of policies whose names start with `prefix`, in evaluation order.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PolicyImport {
    pub prefix: String,
    pub policies: Vec<Policy>,
    /// The number of other policies that precede the set. By default, a stored set keeps the position of its first
    /// policy, and a new one goes before [`Policy::default_policy`] or at the end.
    pub position: Option<u32>,
    /// Replaces a stored set that differs.
    pub replace: bool,
}

impl PolicyImport {
    /// Returns the index of the first policy whose name lacks the prefix or repeats an earlier name.
    #[must_use]
    pub fn first_misnamed(&self) -> Option<usize> {
        let mut names = BTreeSet::new();
        self.policies.iter().position(|policy| !self.covers(policy) || !names.insert(&policy.name))
    }

    pub(crate) fn covers(&self, policy: &Policy) -> bool {
        policy.name.starts_with(&self.prefix)
    }
}

/// What an import does with a set of policies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PolicyImportResult {
    Created,
    Replaced,
    Unchanged,
    /// The stored set differs and is kept.
    Exists,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PolicyImportPlan {
    pub result: PolicyImportResult,
    /// The number of policies that precede the set after the import.
    pub position: usize,
}
