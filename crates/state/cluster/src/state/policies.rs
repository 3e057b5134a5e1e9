//! Changes the stored list of policies, which may end with a [`Policy::end_of_list`] marker.

use crate::{
    ClusterOutcome, ClusterRefusal, Policy, PolicyImport, PolicyImportPlan, PolicyImportResult, PolicySet,
    state::{ChangeResult, limit_reached},
};

/// Returns the policies without the end marker.
pub(super) fn listed(stored: &[Policy]) -> &[Policy] {
    match stored.split_last() {
        Some((last, others)) if last.is_end_marker() => others,
        _ => stored,
    }
}

pub(super) fn put(stored: &mut Vec<Policy>, max: usize, policy: Policy) -> ChangeResult {
    let listed = listed(stored);
    match stored.iter().position(|present| present.name == policy.name) {
        Some(place) if stored[place] == policy => return Ok(ClusterOutcome::Unchanged),
        Some(place) => stored[place] = policy,
        None if policy.is_end_marker() => stored.push(policy),
        None if listed.len() >= max => return Err(limit_reached(max)),
        None => stored.insert(Policy::position_for_new(listed), policy),
    }

    Ok(ClusterOutcome::Done)
}

pub(super) fn delete(stored: &mut Vec<Policy>, name: &str) -> ChangeResult {
    let place = position_of(stored, name)?;
    stored.remove(place);
    Ok(ClusterOutcome::Done)
}

pub(super) fn move_to(stored: &mut Vec<Policy>, name: &str, to: u32) -> ChangeResult {
    let place = position_of(stored, name)?;
    let last = listed(stored).len() - 1;
    let to = usize::try_from(to).unwrap_or(last).min(last);
    if place == to {
        return Ok(ClusterOutcome::Unchanged);
    }

    let policy = stored.remove(place);
    stored.insert(to, policy);
    Ok(ClusterOutcome::Done)
}

fn position_of(stored: &[Policy], name: &str) -> Result<usize, ClusterRefusal> {
    listed(stored).iter().position(|policy| policy.name == name).ok_or(ClusterRefusal::UnknownPolicy)
}

pub(super) fn merged(stored: &[Policy], max: usize, set: &PolicySet) -> Result<Vec<Policy>, ClusterRefusal> {
    if set.first_misnamed().is_some() {
        return Err(ClusterRefusal::ConditionFailed);
    }

    let mut merged = set.merge_into(listed(stored));
    if merged.len() > max {
        return Err(limit_reached(max));
    }

    merged.extend(stored.last().filter(|last| last.is_end_marker()).cloned());
    Ok(merged)
}

pub(super) fn replace(stored: &mut Vec<Policy>, max: usize, policies: Vec<Policy>) -> ChangeResult {
    let mut set = PolicySet { policies, position: None };
    if set.first_misnamed().is_some() {
        return Err(ClusterRefusal::ConditionFailed);
    }

    if set.policies.len() > max {
        return Err(limit_reached(max));
    }

    set.policies.push(Policy::end_of_list());
    Ok(store(stored, set.policies))
}

pub(super) fn store(stored: &mut Vec<Policy>, policies: Vec<Policy>) -> ClusterOutcome {
    if policies == *stored {
        return ClusterOutcome::Unchanged;
    }
    *stored = policies;
    ClusterOutcome::Done
}

pub(super) fn import(stored: &mut Vec<Policy>, import: PolicyImport, plan: PolicyImportPlan) -> ChangeResult {
    let PolicyImportPlan { result, position } = plan;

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
    if stored.is_empty() {
        stored.push(Policy::default_policy());
    }

    if !stored.last().is_some_and(Policy::is_end_marker) {
        stored.push(Policy::end_of_list());
    }

    stored.retain(|policy| !import.covers(policy));
    stored.splice(position..position, import.policies);
    Ok(ClusterOutcome::Done)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterState, ManagedChange, POLICIES_MAX};

    fn list(names: &str) -> Vec<Policy> {
        names.split_whitespace().map(|name| Policy { name: name.into(), ..Policy::default_policy() }).collect()
    }

    fn state(names: &str) -> ClusterState {
        ClusterState { policies: Policy::initial_list(list(names)), ..ClusterState::default() }
    }

    #[test]
    fn a_set_keeps_its_order_and_storing_it_again_changes_nothing() {
        for (stored, given, position, expected) in [
            ("allow default_policy", "deny allow", None, "deny allow default_policy"),
            ("a other b", "b a", None, "b other a"),
            ("a other b rest", "a new b last", None, "a other new b rest last"),
            ("a default_policy", "a default_policy new", None, "a new default_policy"),
            ("x a y", "new a", Some(0), "new a x y"),
            ("a x", "a", Some(9), "x a"),
            ("a", "", None, "a"),
        ] {
            let set = PolicySet { policies: list(given), position };
            for before in [stored, expected] {
                assert_eq!(
                    merged(&state(before).policies, POLICIES_MAX, &set),
                    Ok(state(expected).policies),
                    "{given} into {before}"
                );
            }
        }
    }

    #[test]
    fn a_set_of_one_policy_equals_a_put() {
        for stored in ["a b", "a default_policy", "default_policy a"] {
            for policy in list("a new default_policy") {
                let mut state = state(stored);
                let policy = Policy { qos: vec![1], ..policy };
                let predicted = merged(
                    &state.policies,
                    POLICIES_MAX,
                    &PolicySet { policies: vec![policy.clone()], position: None },
                );

                assert_eq!(put(&mut state.policies, POLICIES_MAX, policy), Ok(ClusterOutcome::Done));
                assert_eq!(predicted, Ok(state.policies));
            }
        }
    }

    #[test]
    fn a_set_needs_unique_names() {
        let set = |names| PolicySet { policies: list(names), position: None };
        assert_eq!(merged(&state("a").policies, POLICIES_MAX, &set("b b")), Err(ClusterRefusal::ConditionFailed));
        assert_eq!(state("a").apply_managed_change(ManagedChange::SetPolicies(set("b c"))), Ok(ClusterOutcome::Done));
    }
}
