//! The endpoints of the roll call and of the counts by label. All of them scan the devices.

mod csv;
mod rejections;
mod report;

use super::users;
use crate::{call::Call, clients::path_client_id, json_body};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rejections::Rejections;
use report::Findings;
use rollcall_api_model as api;
use rollcall_contracts::StatusError;
use rollcall_fleets::{RollCall, RollCallQuery, Roster};
use rollcall_http_gateway::{
    data_plane::fleets::restricted,
    error_response::Problem,
    request::parameters::{BadParameter, Parameters},
    response::{JSON, json, uncached_response},
};
use rollcall_types::ClientId;
use serde::Serialize;
use std::sync::Arc;

const LISTED_DEFAULT: u64 = 100;
const LISTED_MAX: u64 = 10_000;
const VALUES_MAX: u64 = 100_000;
/// A file is built in memory. Spreadsheets have about this many rows.
const EXPORTED_MAX: usize = 1_000_000;
const CSV: &str = "text/csv; charset=utf-8";

const BODY_ERROR: &str = "the body must be {\"client_ids\":[…]} with at least one id";
const TOO_MANY_ROWS_ERROR: &str =
    "a CSV file holds at most 1000000 rows; select a part with label and value, or read the JSON pages";
const QUOTED_ID_CHARS_MAX: usize = 256;

/// The query parameters of a roll call.
struct Options {
    label: Option<String>,
    value: Option<String>,
    after: Option<ClientId>,
    limit: usize,
    is_csv: bool,
}

impl Options {
    fn parse(call: &Call<'_>) -> Result<Self, Problem> {
        let parameters = Parameters::parse_known(
            call.query.as_deref(),
            &["label", "value", "after", "limit", "format"],
            "unknown query parameter; valid parameters are label, value, after, limit and format",
        )?;

        let label = label(&parameters)?;
        let value = parameters.get("value").map(str::to_owned);
        if value.is_some() && label.is_none() {
            return Err(BadParameter::Invalid("value needs the parameter label").into());
        }

        let after = parameters.get("after").map(ClientId::new).transpose();
        let after =
            after.map_err(|_| BadParameter::Invalid("after must be the value of next from the previous page"))?;
        let limit = parameters.number("limit", 1..=LISTED_MAX, "limit must be an integer from 1 to 10000")?;
        let is_csv = is_csv(&parameters)?;
        if is_csv && (after.is_some() || limit.is_some()) {
            return Err(BadParameter::Invalid("a CSV file lists all missing devices; omit after and limit").into());
        }

        let limit = if is_csv { EXPORTED_MAX } else { limit.unwrap_or(LISTED_DEFAULT) as usize };
        Ok(Options { label, value, after, limit, is_csv })
    }
}

fn label(parameters: &Parameters<'_>) -> Result<Option<String>, BadParameter> {
    match parameters.get("label") {
        Some("") => Err(BadParameter::Invalid("label must be the name of a label, such as site")),
        label => Ok(label.map(str::to_owned)),
    }
}

fn is_csv(parameters: &Parameters<'_>) -> Result<bool, BadParameter> {
    match parameters.get("format") {
        None | Some("json") => Ok(false),
        Some("csv") => Ok(true),
        Some(_) => Err(BadParameter::Invalid("format must be json or csv")),
    }
}

/// Reports which devices of a fleet are online, and lists the others.
#[utoipa::path(
    get,
    path = "/api/v1/fleets/{name}/roll-call",
    params(
        ("name" = String, Path, description = "the fleet's name", min_length = 1),
        ("label" = Option<String>, Query, description = "also count the devices for each value of this label"),
        ("value" = Option<String>, Query, description = "only devices whose `label` has this value; empty for those that lack it"),
        ("after" = Option<String>, Query, description = "the `next` value from the previous page"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 10000),
        ("format" = Option<String>, Query, description = "`csv` returns all missing devices, or with `label` alone its counts")
    ),
    responses((status = 200, description = "success", body = api::RollCall)),
)]
pub(crate) async fn of_fleet(call: &Call<'_>, name: &str) -> Result<Response<Bytes>, Problem> {
    let options = Options::parse(call)?;
    let mut findings = gather(call, fleet_roster(call, name)?, &options).await?;

    // Users have no labels.
    if options.value.is_none() {
        findings.users = users::never_connected(call, &[name]).await?.remove(name).unwrap_or_default();
    }

    respond(call, findings, options).await
}

/// Reports which of the listed devices are online, and lists the others. An unknown id has never connected.
#[utoipa::path(
    post,
    path = "/api/v1/roll-call",
    params(
        ("label" = Option<String>, Query, description = "also count the devices for each value of this label"),
        ("value" = Option<String>, Query, description = "only devices whose `label` has this value; empty for those that lack it"),
        ("after" = Option<String>, Query, description = "the `next` value from the previous page"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 10000),
        ("format" = Option<String>, Query, description = "`csv` returns all missing devices, or with `label` alone its counts")
    ),
    request_body = api::GivenRollCall,
    responses((status = 200, description = "success", body = api::RollCall)),
)]
pub(crate) async fn of_list(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let given: api::GivenRollCall = json_body::import_body(request, BODY_ERROR).await?;
    let options = Options::parse(call)?;
    if given.client_ids.is_empty() {
        return Err(Problem::bad_json(BODY_ERROR));
    }

    let mut client_ids = Vec::with_capacity(given.client_ids.len());
    for (position, text) in given.client_ids.iter().enumerate() {
        client_ids.push(path_client_id(call, text).map_err(|problem| problem.with_position(position))?);
    }
    client_ids.sort_unstable();
    client_ids.dedup();

    let within = call.restriction().fleets.as_deref().cloned();
    let findings = gather(call, Roster::Listed { client_ids, within }, &options).await?;

    // As in a batch query, a hidden device must look like one that does not exist, and never like an offline one.
    if let Some(hidden) = &findings.devices.first_hidden {
        let position = given.client_ids.iter().position(|text| text == hidden.as_str()).unwrap_or_default();
        let id: String = hidden.as_str().chars().take(QUOTED_ID_CHARS_MAX).collect();
        let detail = format!("the fleets of this credential have no device with the client id {id:?}");
        return Ok(Problem::NO_SUCH_CLIENT.with_position(position).response_with_detail(&detail));
    }

    respond(call, findings, options).await
}

/// Counts the devices of a fleet for each value of a label, lowest online share first.
#[utoipa::path(
    get,
    path = "/api/v1/fleets/{name}/label-counts",
    params(
        ("name" = String, Path, description = "the fleet's name", min_length = 1),
        ("label" = String, Query, description = "the name of a property of the device identities"),
        ("limit" = Option<u32>, Query, description = "the maximum number of values", minimum = 1, maximum = 100000)
    ),
    responses((status = 200, description = "success", body = api::LabelCounts)),
)]
pub(crate) async fn label_counts(call: &Call<'_>, name: &str) -> Result<Response<Bytes>, Problem> {
    let unknown = "unknown query parameter; valid parameters are label and limit";
    let parameters = Parameters::parse_known(call.query.as_deref(), &["label", "limit"], unknown)?;
    let label = label(&parameters)?.ok_or(BadParameter::Invalid("label is required, as in ?label=site"))?;
    let limit = parameters.number("limit", 1..=VALUES_MAX, "limit must be an integer from 1 to 100000")?;
    let limit = limit.unwrap_or(VALUES_MAX) as usize;

    let query = RollCallQuery { label: Some(label.clone()), ..RollCallQuery::new(fleet_roster(call, name)?) };
    let found = scan(call, query).await?;

    render(call, JSON, move || {
        let total = found.by_value.keys().filter(|value| !value.is_empty()).count() as u64;
        to_json(&api::LabelCounts { label, values: report::values(&found.by_value, limit), total })
    })
    .await
}

/// Lists the names of the labels that the devices of a fleet have.
#[utoipa::path(
    get,
    path = "/api/v1/fleets/{name}/labels",
    params(("name" = String, Path, description = "the fleet's name", min_length = 1)),
    responses((status = 200, description = "success", body = api::FleetLabels)),
)]
pub(crate) async fn labels(call: &Call<'_>, name: &str) -> Result<Response<Bytes>, Problem> {
    Parameters::parse_known(call.query.as_deref(), &[], "unknown query parameter; this call has no filters")?;

    let query = RollCallQuery { wants_label_names: true, ..RollCallQuery::new(fleet_roster(call, name)?) };
    let found = scan(call, query).await?;
    Ok(json(StatusCode::OK, &api::FleetLabels { labels: found.label_names.into_iter().collect() }))
}

fn fleet_roster(call: &Call<'_>, name: &str) -> Result<Roster, Problem> {
    restricted::require_fleet(call.restriction(), name)?;
    Ok(Roster::Fleet(name.to_owned()))
}

async fn scan(call: &Call<'_>, query: RollCallQuery) -> Result<RollCall, Problem> {
    let fleets = Arc::clone(&call.deps.fleets);
    Ok(call.worker.scan_fleets(async move { fleets.roll_call(query).await }).await??)
}

/// Reads the rejections first, so that the scan puts each device into exactly one category.
async fn gather(call: &Call<'_>, roster: Roster, options: &Options) -> Result<Findings, Problem> {
    let rejections = Rejections::read(call).await?;
    let query = RollCallQuery {
        label: options.label.clone(),
        value: options.value.clone(),
        rejected_at_ms: rejections.times(),
        list_after: options.after.clone(),
        // One more shows whether the list goes on.
        limit: options.limit + 1,
        ..RollCallQuery::new(roster)
    };

    Ok(Findings { devices: scan(call, query).await?, users: Vec::new(), rejections })
}

async fn respond(call: &Call<'_>, findings: Findings, options: Options) -> Result<Response<Bytes>, Problem> {
    let Options { label, value, limit, is_csv, .. } = options;
    if !is_csv {
        return render(call, JSON, move || to_json(&findings.report(limit))).await;
    }

    if let (Some(label), None) = (label, value) {
        let counts = findings.devices.by_value;
        return render(call, CSV, move || csv::of_values(&label, &report::values(&counts, usize::MAX))).await;
    }

    if findings.devices.missing.len() > limit {
        return Err(BadParameter::Invalid(TOO_MANY_ROWS_ERROR).into());
    }

    render(call, CSV, move || csv::of_missing(&findings.report(limit))).await
}

fn to_json(body: &impl Serialize) -> String {
    serde_json::to_string(body).unwrap_or_default()
}

/// Builds a body on another thread, because a large one would delay the status queries of this one.
async fn render(
    call: &Call<'_>,
    content_type: &'static str,
    build: impl FnOnce() -> String + Send + 'static,
) -> Result<Response<Bytes>, Problem> {
    let body = call.deps.runtime.spawn_blocking(build).await.map_err(|_| StatusError::NotReady)?;
    Ok(uncached_response(StatusCode::OK, content_type, Bytes::from(body)))
}
