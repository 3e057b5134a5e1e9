//! Stores a set of policies in one step, so that no request is authorized against a part of it.

use crate::{ClusterOutcome, ClusterRefusal, ClusterState, IMPORT_FORMAT, Policy, state::limit_reached};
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

    fn covers(&self, policy: &Policy) -> bool {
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

impl ClusterState {
    /// Returns what [`crate::ManagedChange::ImportPolicies`] would do.
    pub fn plan_policy_import(&self, import: &PolicyImport) -> Result<PolicyImportPlan, ClusterRefusal> {
        self.ensure_format_adopted(IMPORT_FORMAT)?;
        let listed = self.policies();
        let stored = || listed.iter().filter(|policy| import.covers(policy));
        let others = listed.len() - stored().count();
        let stored_at = listed.iter().position(|policy| import.covers(policy));
        let default_policy = Policy::default_policy();
        let position = (import.position.map(|position| position as usize))
            .or(stored_at)
            .or_else(|| listed.iter().position(|policy| *policy == default_policy))
            .map_or(others, |position| position.min(others));
        let is_same = stored().eq(&import.policies) && stored_at.is_none_or(|stored_at| stored_at == position);
        let result = match stored_at {
            _ if is_same => return Ok(PolicyImportPlan { result: PolicyImportResult::Unchanged, position }),
            None => PolicyImportResult::Created,
            Some(_) if import.replace => PolicyImportResult::Replaced,
            Some(position) => return Ok(PolicyImportPlan { result: PolicyImportResult::Exists, position }),
        };
        if others + import.policies.len() > self.policies_max() {
            return Err(limit_reached(self.policies_max()));
        }
        Ok(PolicyImportPlan { result, position })
    }

    pub(crate) fn import_policies(&mut self, import: PolicyImport) -> Result<ClusterOutcome, ClusterRefusal> {
        let PolicyImportPlan { result, position } = self.plan_policy_import(&import)?;
        // Policy names must stay unique, and an empty prefix would cover the end marker.
        if import.prefix.is_empty() || import.first_misnamed().is_some() {
            return Err(ClusterRefusal::ConditionFailed);
        }
        match result {
            PolicyImportResult::Unchanged => return Ok(ClusterOutcome::Unchanged),
            PolicyImportResult::Exists => return Err(ClusterRefusal::ConditionFailed),
            PolicyImportResult::Created | PolicyImportResult::Replaced => {}
        }
        // An empty list without the end marker implies the default policy. The import must neither drop that policy nor
        // bring it back.
        if self.policies.is_empty() {
            self.policies.push(Policy::default_policy());
        }
        if !self.policies.last().is_some_and(Policy::is_end_marker) {
            self.policies.push(Policy::end_of_list());
        }
        self.policies.retain(|policy| !import.covers(policy));
        self.policies.splice(position..position, import.policies);
        Ok(self.bump_access_revision())
    }
}
