//! Checks all changes of a plan together.

use crate::{
    call::Call,
    check::{ChangeSet, lockout},
};
use rollcall_api_model::{ChangeAction, GivenManifest, RECORDS_DISCARDED};
use rollcall_cluster::{ClusterState, ResourceKey, Role};
use rollcall_http_gateway::error_response::Problem;
use rollcall_manifest::{POLICIES, Plan, USERS, finding};
use serde::Deserialize as _;

pub(super) async fn check(
    call: &Call<'_>,
    plan: &Plan,
    given: &GivenManifest,
    is_preview: bool,
) -> Result<(), Problem> {
    // Findings relate entries to each other, so they would be wrong while some are invalid.
    if plan.report.errors.is_empty() {
        let mut changes = call.read_state(|state| change_set(state, plan, given))?;
        changes.awaits_delivery = !call.review.consent().accepts(RECORDS_DISCARDED);
        call.review.check_all(changes, is_preview).await;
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
