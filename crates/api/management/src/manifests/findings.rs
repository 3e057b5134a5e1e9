//! Checks all changes of a plan together.

use crate::{
    call::Call,
    check::{self, ChangeSet, lockout, resources::RECORDS_DISCARDED},
};
use rollcall_api_model::{ChangeAction, ChangeFinding, GivenManifest};
use rollcall_cluster::{ClusterState, ResourceKey, Role};
use rollcall_http_gateway::error_response::Problem;
use rollcall_manifest::{POLICIES, Plan, USERS, finding};
use serde::Deserialize as _;
use std::time::Duration;

pub(super) async fn check(
    call: &Call<'_>,
    plan: &mut Plan,
    given: &GivenManifest,
    timeout: Duration,
) -> Result<(), Problem> {
    // Findings relate entries to each other, so they would be wrong while some are invalid.
    if plan.report.errors.is_empty() {
        let changes = call.read_state(|state| change_set(state, plan, given))?;
        let deletes_users = changes.deletes_users();
        let mut report = check::run(call.worker, changes, timeout).await;

        // Otherwise a sink is deleted only after it has delivered its records, and a user with queues is not deleted.
        let unconfirmed = report.findings.extract_if(.., |one| !given.discard_records && one.code == RECORDS_DISCARDED);
        for ChangeFinding { section, name, message, .. } in unconfirmed.filter(|one| one.section == USERS) {
            plan.report.errors.push(finding(
                &section,
                &name,
                "",
                format!("{message}; to allow that, add --discard-records"),
            ));
        }

        let is_unchecked = |one: &ChangeFinding| one.code == check::NOT_CHECKED && ["", USERS].contains(&&*one.section);
        if deletes_users && !given.discard_records && report.findings.iter().any(is_unchecked) {
            let message = "the queues of the users to remove could not be counted; retry, or add --discard-records";
            plan.report.errors.push(finding(USERS, "", "", message));
        }

        call.review.set_report(report);
    }

    Ok(())
}

/// `apply` sends several requests, so it must fail before the first one if a later one would be rejected.
pub(super) fn reject_lockout(call: &Call<'_>, plan: &mut Plan, given: &GivenManifest) -> Result<(), Problem> {
    if !plan.report.errors.is_empty() {
        return Ok(());
    }

    let now = call.deps.access.now();
    if call.read_state(|state| lockout::removes_last_admin(state, &change_set(state, plan, given), now))? {
        plan.report.errors.push(finding(USERS, "", "", Problem::LAST_ADMIN.detail()));
    }

    Ok(())
}

fn change_set(state: &ClusterState, plan: &Plan, given: &GivenManifest) -> ChangeSet {
    let mut set = ChangeSet::new(state);
    let mut has_policies = plan.policies.is_some();
    for entry in &given.manifest.entries {
        match entry.section.as_str() {
            POLICIES => has_policies = true,
            USERS => {
                let role = entry.fields.get("role").and_then(|role| Role::deserialize(role).ok());
                set.set_user(state, &entry.name, Some(role.unwrap_or_default()));
            }
            kind => set.include_resource(ResourceKey::new(kind, &entry.name)),
        }
    }

    if has_policies {
        set.replace_policies(state, plan.policies.as_ref().map(|(_, list)| &list[..]));
    }

    for (_, change) in plan.batches.iter().chain([&plan.sink_removal]).flat_map(|batch| &batch.0) {
        set.change_resource(change.clone());
    }

    let deleted = plan.report.changes.iter().filter(|change| change.action == ChangeAction::Delete);
    deleted.filter(|one| one.target.section == USERS).for_each(|user| set.set_user(state, &user.target.name, None));
    set
}
