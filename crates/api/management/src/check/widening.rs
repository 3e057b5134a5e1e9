//! Rejects a change of policies that gives confined clients the default policy, unless the caller confirms it.
//!
//! Such a change looks like a revocation, but opens every topic.

use super::ChangeSet;
use actix_http::StatusCode;
use rollcall_cluster::{ClusterState, ManagedChange};
use rollcall_http_gateway::error_response::Problem;

const CONFIRMATION: &str = "widen=true";
const WIDENS_ACCESS: Problem = Problem::new(
    StatusCode::CONFLICT,
    "widens_access",
    "nothing was changed: clients that an allow policy confines would get default_policy, which allows every topic. \
     To take their access away, give that policy the effect deny and no resources, or remove default_policy. To give \
     them every topic, add --widen (in the API, ?widen=true)",
);

pub(crate) fn ensure_confirmed(
    state: &ClusterState,
    change: &ManagedChange,
    query: Option<&str>,
) -> Result<(), Problem> {
    if query.is_some_and(|query| query.split('&').any(|pair| pair == CONFIRMATION)) {
        return Ok(());
    }

    let changes = ChangeSet::of(state, change);
    if changes.is_some_and(|changes| !changes.lifted_confinements().is_empty()) { Err(WIDENS_ACCESS) } else { Ok(()) }
}
