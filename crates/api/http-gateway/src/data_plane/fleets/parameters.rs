//! Parses the query strings of the fleet and alert queries.

use super::{
    cursor::CursorScope,
    responses::{STATES, state_name},
};
use crate::{
    error_response::Problem,
    request::parameters::{BadParameter, Parameters, query_client_id},
    route::FleetView,
};
use rollcall_fleets::{AlertQuery, DeviceOrder, DeviceQuery, DeviceState, PAGE_ITEMS_MAX};
use rollcall_types::ClientId;

const LIMIT_DEFAULT: u64 = 100;

pub(super) enum FleetRequest {
    AllCounts,
    Counts(String),
    Devices(DeviceQuery),
    Alerts(AlertQuery, Option<ClientId>),
}

impl FleetRequest {
    /// `handled` names the parameters that the caller has already used.
    pub(super) fn parse(
        view: FleetView,
        fleet: &str,
        query: Option<&str>,
        handled: &[&str],
        client_id_bytes_max: usize,
    ) -> Result<Self, Problem> {
        let (known, unknown_error) = known_parameters(view);
        let parsed = Parameters::parse_with(query, known, |name| !handled.contains(&name));
        let parameters = parsed.map_err(|error| match error {
            BadParameter::Unknown => BadParameter::Invalid(unknown_error),
            other => other,
        })?;

        Ok(match view {
            FleetView::AllCounts => FleetRequest::AllCounts,
            FleetView::Counts => FleetRequest::Counts(fleet.to_owned()),
            FleetView::Devices | FleetView::Flapping => FleetRequest::Devices(device_query(view, fleet, &parameters)?),
            FleetView::Alerts => {
                let client_id = query_client_id(query, client_id_bytes_max)?;
                FleetRequest::Alerts(alert_query(&parameters, client_id.as_ref())?, client_id)
            }
        })
    }
}

/// Returns the names, and the error detail for any other name.
fn known_parameters(view: FleetView) -> (&'static [&'static str], &'static str) {
    match view {
        FleetView::AllCounts | FleetView::Counts => (&[], "unknown query parameter; this call has no filters"),
        FleetView::Devices => (
            &["state", "offline_for_s", "search", "sort", "limit", "cursor"],
            "unknown query parameter; valid parameters are state, offline_for_s, search, sort, limit and cursor",
        ),
        FleetView::Flapping => {
            (&["search", "limit", "cursor"], "unknown query parameter; valid parameters are search, limit and cursor")
        }
        FleetView::Alerts => (
            &["fleet", "rule", "client_id", "muted", "limit", "cursor"],
            "unknown query parameter; valid parameters are fleet, rule, client_id, muted, limit and cursor",
        ),
    }
}

fn device_query(view: FleetView, fleet: &str, parameters: &Parameters<'_>) -> Result<DeviceQuery, Problem> {
    let offline_for_s = parameters.number(
        "offline_for_s",
        0..=u64::from(u32::MAX),
        "offline_for_s must be a whole number of seconds",
    )?;

    let state = parameters.get("state").map(parse_state).transpose()?.or(offline_for_s.map(|_| DeviceState::Offline));
    let is_offline = state == Some(DeviceState::Offline);
    if offline_for_s.is_some() && !is_offline {
        return Err(BadParameter::Invalid("offline_for_s selects offline devices; omit state").into());
    }

    let order = match parameters.get("sort") {
        None if view == FleetView::Flapping => DeviceOrder::MostDisconnects,
        None if is_offline => DeviceOrder::Oldest,
        None | Some("client_id") => DeviceOrder::ClientId,
        Some("since") => DeviceOrder::Oldest,
        Some(_) => return Err(BadParameter::Invalid("sort must be client_id or since").into()),
    };

    let query = DeviceQuery {
        fleet: fleet.to_owned(),
        state,
        offline_for_ms: offline_for_s.map(|seconds| seconds * 1000),
        search: parameters.get("search").unwrap_or_default().to_owned(),
        order,
        after: None,
        limit: limit(parameters)?,
    };

    let after = parameters.get("cursor").map(|text| CursorScope::of_devices(&query).decode(text)).transpose()?;
    Ok(DeviceQuery { after, ..query })
}

fn parse_state(name: &str) -> Result<DeviceState, BadParameter> {
    let state = STATES.into_iter().find(|state| state_name(*state) == name);
    state.ok_or(BadParameter::Invalid("state must be online, offline or never_connected"))
}

fn alert_query(parameters: &Parameters<'_>, client_id: Option<&ClientId>) -> Result<AlertQuery, Problem> {
    let muted = parameters.get("muted").map(str::parse::<bool>).transpose();
    let query = AlertQuery {
        fleet: parameters.get("fleet").map(str::to_owned),
        rule: parameters.get("rule").map(str::to_owned),
        muted: muted.map_err(|_| BadParameter::Invalid("muted must be true or false"))?,
        after: None,
        limit: limit(parameters)?,
    };

    let after =
        parameters.get("cursor").map(|text| CursorScope::of_alerts(&query, client_id).decode(text)).transpose()?;
    Ok(AlertQuery { after, ..query })
}

fn limit(parameters: &Parameters<'_>) -> Result<usize, BadParameter> {
    let limit = parameters.number("limit", 1..=PAGE_ITEMS_MAX as u64, "limit must be an integer from 1 to 1000")?;
    Ok(limit.unwrap_or(LIMIT_DEFAULT) as usize)
}
