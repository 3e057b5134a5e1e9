//! Applies a plan. Policies come first, so that no imported user is ever subject to `default_policy`.

use super::{
    arguments::ConflictArguments,
    cluster::Cluster,
    prune::{check_all_users_known, check_deletions, prune},
    summary::Summary,
    users,
};
use crate::management::{Method, consent};
use rollcall_api_model::{GivenPolicyImport, ImportedPolicies, Policies, Resources};
use rollcall_client::http::encode_segment;
use rollcall_import::{Plan, Policy, PolicySet, Resource, mosquitto::is_earlier_import};
use rollcall_terminal::failure::Failure;
use serde_json::Value;

pub(super) fn count_valid(plan: &Plan, summary: &mut Summary) {
    summary.count("users", "valid", plan.users.len());
    summary.count("policies", "valid", plan.policies.as_ref().map_or(0, |set| set.policies.len()));
    plan.resources.iter().for_each(|resource| summary.count(resource.kind, "valid", 1));
}

pub(super) fn apply(
    cluster: &Cluster,
    plan: &Plan,
    conflicts: &ConflictArguments,
    summary: &mut Summary,
) -> Result<(), Failure> {
    let result = send_all(cluster, plan, conflicts, summary);
    summary.change_findings = cluster.findings().take();
    result
}

fn send_all(
    cluster: &Cluster,
    plan: &Plan,
    conflicts: &ConflictArguments,
    summary: &mut Summary,
) -> Result<(), Failure> {
    if conflicts.prune {
        check_all_users_known(plan, summary)?;
    }

    if conflicts.prune && !conflicts.discard_records && !cluster.dry_run {
        check_deletions(cluster, plan, &conflicts.consent())?;
    }

    let stored: Policies =
        cluster.get("policies")?.ok_or_else(|| Failure::new("the response is not a list of policies"))?;
    if let Some(set) = &plan.policies {
        let stored = known_policies(stored)?;
        let preview = send_policies(cluster, set, conflicts, true)?;
        check_conflicts(plan, set, &stored, &preview, conflicts, summary)?;

        let response = if cluster.dry_run {
            preview
        } else {
            consent::require(&preview.findings, &conflicts.consent())?;
            send_policies(cluster, set, conflicts, false)?
        };

        let result = ["created", "replaced"].into_iter().find(|result| response.result == *result);
        summary.count("policies", result.unwrap_or("unchanged"), set.policies.len());
        cluster.findings().add(response.findings);
    } else if let Some(user) = plan.users.first() {
        let at = rollcall_import::Location { line: None, ..user.at.clone() };
        let reason = "no access rules are imported, so the cluster's policies apply; see `rollcall policies list`";
        summary.report.differs(&at, reason);
    }

    if let Some(at) = plan.users.first().map(|user| &user.at).or(plan.policies.as_ref().map(|set| &set.at))
        && conflicts.replace
        && !conflicts.prune
    {
        let reason = "--replace deletes nothing: users and bridges that were removed from the files since an earlier \
                      import stay active, unless you add --prune";
        summary.report.differs(&rollcall_import::Location { line: None, ..at.clone() }, reason);
    }

    users::import(cluster, &plan.users, conflicts.replace, summary)?;
    let not_stored = put_resources(cluster, plan, conflicts, summary)?;
    if conflicts.prune { prune(cluster, plan, &not_stored, &conflicts.consent(), summary) } else { Ok(()) }
}

/// Fails on a value from a later release, because such a policy may grant the imported users anything.
fn known_policies(list: Policies) -> Result<Vec<Policy>, Failure> {
    let policies: Result<Vec<Policy>, String> = list.policies.into_iter().map(Policy::try_from).collect();
    policies.map_err(|why| {
        Failure::new(format!(
            "nothing was imported: a stored policy has the {why}; use the cluster's release of rollcall"
        ))
    })
}

fn send_policies(
    cluster: &Cluster,
    set: &PolicySet,
    conflicts: &ConflictArguments,
    dry_run: bool,
) -> Result<ImportedPolicies, Failure> {
    let policies = set.policies.iter().cloned().map(Into::into).collect();
    let replace = conflicts.replace;
    let body = GivenPolicyImport { prefix: set.prefix.to_owned(), policies, place: None, replace, dry_run };
    // The body has all findings, even those that do not fit into the header.
    cluster.unreported().send(Method::Post, &conflicts.consent().add_to("policies"), &body)
}

/// Fails if the stored policies could grant the imported users more than the files do.
fn check_conflicts(
    plan: &Plan,
    set: &PolicySet,
    stored: &[Policy],
    preview: &ImportedPolicies,
    conflicts: &ConflictArguments,
    summary: &mut Summary,
) -> Result<(), Failure> {
    if preview.result == "exists" {
        return Err(Failure::new(format!(
            "nothing was imported: the stored policies named {}* differ from those that {} and the other given files yield; use --replace to overwrite them",
            set.prefix, set.at
        )));
    }

    let place = preview.place;
    let wider = plan.wider_policies(stored, place).join(", ");
    if !wider.is_empty() && !conflicts.keep_policies {
        return Err(Failure::new(format!(
            "nothing was imported: these policies come first and may grant more than {} does: {wider}; remove them, \
             or use --keep-policies",
            set.at
        )));
    }

    if place > 0 {
        summary.report.differs(&set.at, format!("existing policies are evaluated before the imported ones: {place}"));
    }

    Ok(())
}

/// Returns the names of the resources that are not stored as planned.
fn put_resources(
    cluster: &Cluster,
    plan: &Plan,
    conflicts: &ConflictArguments,
    summary: &mut Summary,
) -> Result<Vec<String>, Failure> {
    let mut remaining = Vec::<String>::new();
    let mut not_stored = Vec::new();
    let replaces_earlier = conflicts.replace && conflicts.prune;
    for kind in ["sinks", "sources"].into_iter().filter(|_| !replaces_earlier && !plan.resources.is_empty()) {
        let items = cluster.get::<Resources>(kind)?.into_iter().flat_map(|list| list.items);
        remaining.extend(items.map(|item| item.name));
    }

    remaining.retain(|stored| plan.resources.iter().all(|planned| planned.name != *stored));
    for resource in &plan.resources {
        let Resource { at, kind, name, .. } = resource;
        let is_stored = match remaining.iter().find(|stored| is_earlier_import(stored, name)) {
            Some(stored) => {
                summary.count(kind, "kept", 1);
                let advice = "delete it once nothing is pending, and use --replace";
                summary.report.skipped(at, format!("{kind}/{name} would repeat the messages of {stored}; {advice}"));
                false
            }
            None => put_resource(cluster, resource, conflicts.replace, summary)?,
        };

        if !is_stored {
            not_stored.push(name.clone());
        }
    }

    Ok(not_stored)
}

/// Returns true if the resource is stored as planned.
fn put_resource(cluster: &Cluster, resource: &Resource, replace: bool, summary: &mut Summary) -> Result<bool, Failure> {
    let Resource { at, kind, name, body } = resource;
    let path = format!("{kind}/{}", encode_segment(name));
    let stored = cluster.get::<Value>(&path)?;
    match stored.as_ref().filter(|_| !replace) {
        Some(stored) if has_fields(stored, body) => {
            summary.count(kind, "unchanged", 1);
            Ok(true)
        }
        Some(_) => {
            summary.count(kind, "kept", 1);
            summary.report.skipped(at, format!("{kind}/{name} exists with other settings; use --replace"));
            Ok(false)
        }
        None => {
            let result = if stored.is_some() { "replaced" } else { "created" };
            let mut document = body.clone();
            if cluster.dry_run {
                document["dry_run"] = true.into();
            }

            let written = cluster.write(Method::Put, &path, &document)?;
            let is_stored = written.is_ok();
            summary.record(kind, at, result, written);
            Ok(is_stored)
        }
    }
}

/// Compares the fields of `wanted`, except for those with secrets, which the API does not return.
fn has_fields(stored: &Value, wanted: &Value) -> bool {
    let mut fields = wanted.as_object().into_iter().flatten();
    fields.all(|(name, value)| matches!(name.as_str(), "password" | "tls") || stored[name] == *value)
}
