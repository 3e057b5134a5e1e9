//! Checks and creates the fleet of an import.

use super::request::INVALID_SHEET;
use crate::{
    call::Call,
    detailed_problem::DetailedProblem,
    resources::operations::{ResourceError, ResourceOperations},
};
use rollcall_cluster::{ClusterRefusal, Condition, ResourceKey};
use rollcall_fleets::{FLEETS_MAX, Selector};
use rollcall_http_gateway::error_response::Problem;
use rollcall_import::sheet::{FLEET_LABEL, Row, RowProblems};
use rollcall_resources::{DynResourceKind, FleetKind, ResourceKind as _, ResourceSnapshot, validate_resource_name};
use serde_json::json;

/// Reports a fleet that cannot be created, and the rows that an existing one does not select.
pub(super) fn check(
    call: &Call<'_>,
    name: &str,
    rows: &[Row],
    errors: &mut RowProblems,
    warnings: &mut RowProblems,
) -> Result<(), Problem> {
    if let Err(invalid) = validate_resource_name(name) {
        errors.add_for_file(format!("the fleet's name {name:?} {}", invalid.problem));
        return Ok(());
    }

    let fleets = ResourceSnapshot::new(call.read_state(|state| state.resources().clone())?).compiled::<FleetKind>();
    let Some(fleet) = fleets.iter().find(|fleet| fleet.name == name) else {
        if fleets.len() >= FLEETS_MAX {
            errors.add_for_file(format!("the limit of {FLEETS_MAX} fleets is reached; delete one first"));
        }
        return Ok(());
    };

    for row in rows.iter().filter(|row| !selects(&fleet.selector, row)) {
        warnings.add(row.number, format!("the fleet {name:?} exists and keeps its selector, which does not match"));
    }

    Ok(())
}

fn selects(selector: &Selector, row: &Row) -> bool {
    let labels = row.identity.properties.as_deref().unwrap_or_default();
    let has_label =
        |(name, value): &(String, String)| labels.iter().any(|one| one.name == *name && one.value == *value);
    selector.properties.iter().all(has_label)
        && selector.matches_client(row.client_id(), row.identity.username.as_deref())
}

pub(super) async fn create_if_absent(call: &Call<'_>, name: &str) -> Result<(), DetailedProblem> {
    let key = ResourceKey::new(FleetKind::PATH, name);
    if call.read_state(|state| state.resources().get(&key).is_some())? {
        return Ok(());
    }

    // A review would warn that the fleet has no devices yet.
    let kind = DynResourceKind::find(FleetKind::PATH).ok_or(INVALID_SHEET)?;
    let fleets = ResourceOperations { review: None, ..ResourceOperations::new(call, kind) };

    let body = json!({"properties": {FLEET_LABEL: name}});
    match call.in_runtime(fleets.put(name, body, Condition::Absent, None)).await {
        Ok(_) | Err(ResourceError::Refused(ClusterRefusal::ConditionFailed)) => Ok(()),
        Err(error) => Err(DetailedProblem::of(error, kind, name)),
    }
}
