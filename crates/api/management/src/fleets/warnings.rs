//! Warns about the parts of a stored fleet or mute that match none of the fleet's members, and about unstable client ids.

use crate::{
    call::Call,
    check::{
        self,
        devices::{of_missing_member, of_patterns, of_unmatched},
        unstable_ids,
    },
};
use rollcall_api_model::ChangeFinding;
use rollcall_fleets::{Pattern, Selector};
use rollcall_types::ClientId;
use serde_json::{Map, Value};
use std::time::Duration;

/// The write has already succeeded, so the response must arrive before the caller's timeout.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);

/// `is_written` is true if this request has stored the fleet, and so has already checked its client ids.
pub(crate) async fn of_fleet(call: &Call<'_>, name: &str, is_written: bool) -> Vec<ChangeFinding> {
    let mut warnings = of_client_ids(call, name, is_written).await;
    match unmatched(call, name, None).await {
        Some(rest) => warnings.extend(of_unmatched(&rest)),
        None => warnings.push(not_checked("fleet")),
    }

    // Both checks may have failed.
    warnings.dedup();
    warnings
}

async fn of_client_ids(call: &Call<'_>, name: &str, is_written: bool) -> Vec<ChangeFinding> {
    // The warnings name clients that are not members.
    if call.restriction().fleets.is_some() {
        return Vec::new();
    }

    let findings =
        if is_written { call.review.findings().to_vec() } else { check::of_fleet_client_ids(call.worker, name).await };

    let mut warnings = Vec::new();
    for finding in findings {
        if unstable_ids::CODES.contains(&finding.code.as_str()) {
            warnings.push(finding.in_field("fleet"));
        } else if !is_written {
            warnings.push(not_checked("fleet"));
        }
    }

    warnings
}

pub(crate) async fn of_mute(call: &Call<'_>, mute: &Map<String, Value>) -> Option<ChangeFinding> {
    let [fleet, client_id, pattern] =
        ["fleet", "client_id", "client_id_pattern"].map(|field| mute.get(field).and_then(Value::as_str));
    let fleet = fleet?;
    if let Some(client_id) = client_id {
        let Some(is_member) = has_member(call, fleet, client_id).await else { return Some(not_checked("mute")) };
        return (!is_member).then(|| of_missing_member(client_id));
    }

    let selector = Selector { client_ids: vec![Pattern::parse(pattern?).ok()?], ..Selector::default() };
    let Some(rest) = unmatched(call, fleet, Some(selector)).await else { return Some(not_checked("mute")) };
    of_patterns("client_id_pattern", &rest.client_ids)
}

async fn has_member(call: &Call<'_>, fleet: &str, client_id: &str) -> Option<bool> {
    let Ok(client_id) = ClientId::new(client_id) else { return Some(false) };
    let read = call.in_runtime(call.deps.fleets.of_client(&client_id));
    let found = tokio::time::timeout(CHECK_TIMEOUT, read).await.ok()?.ok()?;
    Some(found.fleets.iter().any(|name| name == fleet))
}

fn not_checked(kind: &str) -> ChangeFinding {
    let message = format!("it could not be checked against the devices yet; show the {kind} again in a moment");
    ChangeFinding::warning(check::NOT_CHECKED, "", "", message).in_field(kind)
}

async fn unmatched(call: &Call<'_>, name: &str, selector: Option<Selector>) -> Option<Selector> {
    let fleets = call.deps.fleets.clone();
    let name = name.to_owned();
    let scan = call.worker.scan_fleets(async move { fleets.unmatched(&name, selector).await.ok() });
    tokio::time::timeout(CHECK_TIMEOUT, scan).await.ok()?.ok().flatten()
}
