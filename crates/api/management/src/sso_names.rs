//! Keeps stored users from matching the policies of people who sign in. Earlier releases accept the prefix in a user
//! name, so it is reserved only for new users, and only while a provider exists.

use rollcall_api_model::{ChangeAction, ManifestPlan};
use rollcall_cluster::ClusterState;
use rollcall_http_gateway::error_response::Problem;
use rollcall_manifest::{USERS, finding};
use rollcall_resources::{ResourceKind as _, sso::SsoProviderKind};

pub(crate) const PREFIX: &str = "sso:";
pub(crate) const PROVIDERS: &str = SsoProviderKind::PATH;
const REASON: &str = "a new user's name must not start with sso: while an identity provider exists";
const RESERVED: Problem = Problem::invalid("invalid_user", REASON);

pub(crate) fn reject_reserved(state: &ClusterState, name: &str) -> Result<(), Problem> {
    let is_reserved = name.starts_with(PREFIX) && state.resources().count(PROVIDERS) > 0 && state.user(name).is_none();
    if is_reserved { Err(RESERVED) } else { Ok(()) }
}

/// Adds an error for each user that [`reject_reserved`] would reject. Users are created after the providers change.
pub(crate) fn reject_planned(state: &ClusterState, report: &mut ManifestPlan) {
    let ManifestPlan { changes, errors, .. } = report;
    let count = |action: ChangeAction| {
        changes.iter().filter(|one| one.target.section == PROVIDERS && one.action == action).count()
    };
    if state.resources().count(PROVIDERS) + count(ChangeAction::Create) > count(ChangeAction::Delete) {
        let created = changes.iter().filter(|one| one.target.section == USERS && one.action == ChangeAction::Create);
        let reserved = created.filter(|one| one.target.name.starts_with(PREFIX));
        errors.extend(reserved.map(|one| finding(USERS, &one.target.name, "", REASON)));
    }
}

pub(crate) fn users_with_prefix(state: &ClusterState) -> impl Iterator<Item = &String> {
    state.users().range(PREFIX.to_owned()..).map(|(name, _)| name).take_while(|name| name.starts_with(PREFIX))
}
