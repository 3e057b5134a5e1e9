//! Plans the new policy list.

use super::{
    report::{Side, deletion, diff, field_with, finding, invalid, over_limit},
    section::Section,
};
use crate::{
    fields::POLICIES,
    snapshot::{Snapshot, policy_fields, target},
};
use rollcall_api_model::{ChangeFinding, GivenPolicy, ManifestEntry, ManifestPlan};
use rollcall_cluster::{MOSQUITTO_VARIABLE_HINT, POLICIES_MAX_FORMAT_7, Policy, PolicyError, PolicySet};
use rollcall_resources::{InvalidResource, decode_json};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The list is one log entry. This is its size as JSON.
const LIST_BYTES_MAX: usize = 4 << 20;

/// Returns the new list if it differs from the stored one.
pub(super) fn plan(snapshot: &Snapshot, section: &Section<'_>, report: &mut ManifestPlan) -> Option<Vec<Policy>> {
    let validated = section.entries.iter().filter_map(|entry| {
        validate(entry, &snapshot.policies).map_err(|error| report.errors.push(invalid(entry, error))).ok()
    });
    let given: Vec<Policy> = validated.collect();
    if !section.is_present || given.len() < section.entries.len() {
        return None;
    }

    let list = if section.prune { given } else { merge(given, &snapshot.policies, section) };
    if let Some(error) = over_limit(POLICIES, list.len(), POLICIES_MAX_FORMAT_7) {
        report.errors.push(error);
        return None;
    }

    warn_of_unlisted_default(&list, section, report);
    if list == snapshot.policies {
        return None;
    }

    if json!(list).to_string().len() > LIST_BYTES_MAX {
        report.errors.push(finding(POLICIES, "", "", format!("the list is larger than {LIST_BYTES_MAX} bytes")));
    }

    describe(snapshot, &list, section, report);
    Some(list)
}

fn validate(entry: &ManifestEntry, stored: &[Policy]) -> Result<Policy, InvalidResource> {
    let given: GivenPolicy = decode_json(&Value::Object(entry.fields.clone()))?;
    let policy = Policy { name: entry.name.clone(), ..given.into() };
    policy.validate().map_err(|error| {
        let field = match &error {
            PolicyError::UnknownVariable(value) | PolicyError::MisplacedWildcard(value) => field_with(entry, value),
            PolicyError::InvalidAddress(_) => "ip".to_owned(),
            PolicyError::NoAction => "actions".to_owned(),
            PolicyError::TooManyResources => "resources".to_owned(),
            PolicyError::InvalidQos(_) | PolicyError::NoQos => "qos".to_owned(),
            PolicyError::PatternLength => field_with(entry, ""),
            _ => String::new(),
        };

        InvalidResource::new(field, error)
    })?;

    match policy.pattern_with_mosquitto_variable().filter(|_| !stored.contains(&policy)) {
        Some(pattern) => Err(InvalidResource::new(field_with(entry, pattern), MOSQUITTO_VARIABLE_HINT)),
        None => Ok(policy),
    }
}

/// Keeps the unlisted policies where they are, and the listed ones in the order of the file.
fn merge(policies: Vec<Policy>, stored: &[Policy], section: &Section<'_>) -> Vec<Policy> {
    let set = PolicySet { policies, position: None };
    let mut list = set.merge_into(stored);
    // A merge keeps the default policy last, even if the file has it elsewhere.
    for (slot, policy) in list.iter_mut().filter(|policy| section.lists(&policy.name)).zip(set.policies) {
        *slot = policy;
    }
    list
}

fn warn_of_unlisted_default(list: &[Policy], section: &Section<'_>, report: &mut ManifestPlan) {
    let default = Policy::default_policy();
    if !section.lists(&default.name) && list.contains(&default) {
        let message = "it is not in the file, but stays and allows every topic to clients that no allow policy names; --prune deletes it";
        report.warnings.push(ChangeFinding::warning("allows_all_topics", POLICIES, &default.name, message));
    }
}

fn describe(snapshot: &Snapshot, list: &[Policy], section: &Section<'_>, report: &mut ManifestPlan) {
    let target = |policy: &Policy| target(POLICIES, &policy.name, Some(snapshot.policies_tag));
    let old_index: BTreeMap<_, _> = snapshot.policies.iter().map(|policy| &policy.name).zip(0_usize..).collect();
    let references: BTreeMap<_, _> = section.entries.iter().map(|entry| (&entry.name, &entry.references[..])).collect();
    let unmoved = longest_increasing(list.iter().filter_map(|policy| old_index.get(&policy.name).copied()));
    for (index, policy) in list.iter().enumerate() {
        let old = old_index.get(&policy.name).copied();
        let side = |policies: &[Policy], index: usize| {
            let mut fields = policy_fields(&policies[index]);
            if old.is_none_or(|old| !unmoved.contains(&old)) {
                let previous = policies[..index].last().map(|previous| format!(", after {}", previous.name));
                fields.insert("position".to_owned(), json!(format!("{index}{}", previous.unwrap_or_default())));
            }
            Side::public(&fields)
        };

        let references = references.get(&policy.name).copied().unwrap_or_default();
        let before = old.map(|old| side(&snapshot.policies, old));
        report.changes.extend(diff(target(policy), before, side(list, index), references));
    }

    report.changes.extend(snapshot.policies.iter().filter(|one| section.prunes(&one.name)).map(target).map(deletion));
}

/// Returns a longest increasing subsequence, so that moving one policy is shown as one change.
fn longest_increasing(values: impl Iterator<Item = usize>) -> BTreeSet<usize> {
    let mut tails = Vec::new();
    let mut previous = BTreeMap::new();
    for value in values {
        let length = tails.partition_point(|tail| *tail < value);
        previous.extend(tails[..length].last().map(|tail| (value, *tail)));
        match tails.get_mut(length) {
            Some(tail) => *tail = value,
            None => tails.push(value),
        }
    }

    std::iter::successors(tails.last().copied(), |value| previous.get(value).copied()).collect()
}
