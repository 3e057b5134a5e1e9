//! Changes that add, replace and order several policies in one step.

use crate::{ManagedChange, Policy};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Policies to store in this order. The policies that it does not name stay.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PolicySet {
    pub policies: Vec<Policy>,
    /// The number of other policies that precede the set. By default, the policies that are already stored share the
    /// positions that they have. A new policy goes directly before the next of them, or else at the end. If
    /// [`Policy::default_policy`] is last, it stays last.
    pub position: Option<u32>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PolicyChange {
    Set(PolicySet),
    Delete { name: String },
    Move { name: String, to: u32 },
}

impl PolicySet {
    /// Returns the index of the first policy whose name is empty or repeats an earlier name.
    #[must_use]
    pub fn first_misnamed(&self) -> Option<usize> {
        let mut names = BTreeSet::from([""]);
        self.policies.iter().position(|policy| !names.insert(&policy.name))
    }

    /// Returns the list that results from storing this set.
    #[must_use]
    pub fn merge_into(&self, listed: &[Policy]) -> Vec<Policy> {
        let given = names(&self.policies);
        if let Some(position) = self.position {
            let mut merged: Vec<_> = listed.iter().filter(|one| !given.contains(&*one.name)).cloned().collect();
            let position = merged.len().min(position as usize);
            merged.splice(position..position, self.policies.iter().cloned());
            return merged;
        }

        // The fallbacks match every request, so they stay last unless the set edits them.
        let (others, fallbacks) = listed.split_at(Policy::position_for_new(listed));
        let (last, edited): (Vec<_>, Vec<_>) =
            fallbacks.iter().partition(|one| !given.contains(&*one.name) || self.policies.contains(one));

        let stored = names(listed);
        let mut remaining = self.policies.iter().filter(|one| !last.contains(one));
        let mut merged = Vec::new();
        for present in others.iter().chain(edited) {
            if !given.contains(&*present.name) {
                merged.push(present);
                continue;
            }

            for policy in remaining.by_ref() {
                merged.push(policy);
                if stored.contains(&*policy.name) {
                    break;
                }
            }
        }

        merged.into_iter().chain(remaining).chain(last.iter().copied()).cloned().collect()
    }
}

fn names(policies: &[Policy]) -> BTreeSet<&str> {
    policies.iter().map(|policy| policy.name.as_str()).collect()
}

impl From<PolicyChange> for ManagedChange {
    fn from(change: PolicyChange) -> Self {
        match change {
            PolicyChange::Set(set) => match (set.policies.as_slice(), set.position) {
                // This command has the same effect, and every format can store it.
                ([only], None) => ManagedChange::PutPolicy(Box::new(only.clone())),
                _ => ManagedChange::SetPolicies(set),
            },
            PolicyChange::Delete { name } => ManagedChange::DeletePolicy { name },
            PolicyChange::Move { name, to } => ManagedChange::MovePolicy { name, to },
        }
    }
}
