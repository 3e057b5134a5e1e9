//! The endpoint that retires devices.

use crate::{
    call::Call, check::Report, clients::path_client_id, condition, consent::ConsentParameter,
    detailed_problem::DetailedProblem, json_body,
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use futures_util::future::try_join_all;
use rollcall_api_model::{ChangeFinding, GivenRetirement, RetiredDevices};
use rollcall_cluster::AuditAction;
use rollcall_fleets::{DeviceQuery, Retirement};
use rollcall_http_gateway::{error_response::Problem, response::json};
use rollcall_types::ClientId;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const CLIENT_IDS_MAX: usize = 1000;
const LOOKUPS_IN_FLIGHT_MAX: usize = 32;
/// Outlasts an election and the lease of a failed node.
const RETRY_PERIOD: Duration = Duration::from_secs(12);
const RETRY_DELAY: Duration = Duration::from_millis(200);
const BODY_ERROR: &str =
    "the body must be either {\"client_ids\":[…]} with 1 to 1000 ids, or {\"offline_for_s\":86400}";
const INTERRUPTED_ERROR: &str =
    "not all partitions confirmed in time; some devices may be retired, and a retry is safe";

/// Removes devices that are not online from all their fleets and clears their alerts, until they connect again.
#[utoipa::path(
    post,
    path = "/api/v1/fleets/{name}/retire",
    params(("name" = String, Path, description = "the fleet's name", min_length = 1), ConsentParameter),
    request_body = GivenRetirement,
    responses((status = 200, description = "success", body = RetiredDevices)),
)]
pub(crate) async fn post(
    call: &Call<'_>,
    request: &mut Request,
    name: &str,
) -> Result<Response<Bytes>, DetailedProblem> {
    let given: GivenRetirement = json_body::import_body(request, BODY_ERROR).await?;
    let (devices, detail) = select(call, &given)?;

    // Keeps unknown fleets out of the audit log. A fleet also proves that all members can store the record.
    retry(call, || call.deps.fleets.summary(name)).await?;

    let selected = count(call, name, &devices).await?;
    let noun = if selected == 1 { "device" } else { "devices" };
    let findings = vec![
        ChangeFinding::note("devices_retired", "fleets", name, format!("this selects {selected} {noun}"))
            .with_count(selected),
    ];

    call.review.spend(&findings)?;
    if call.review.is_dry_run() {
        call.review.set_report(Report { findings, ..Report::default() });
        return Ok(condition::no_content());
    }

    retry(call, || call.record_audit(AuditAction::RetireDevices, name, &detail)).await?;

    let outcome = match devices {
        Retirement::Listed(client_ids) => retire_listed(call, name, client_ids).await,
        Retirement::OfflineForMs(ms) => retire_offline(call, name, ms, selected).await,
    };
    let result: RetiredDevices = outcome.map_err(|_| Problem::not_applied(true).with_detail(INTERRUPTED_ERROR))?;
    Ok(json(StatusCode::OK, &result))
}

async fn retire_listed(call: &Call<'_>, name: &str, mut ids: Vec<ClientId>) -> Result<RetiredDevices, Problem> {
    ids.sort_unstable();
    ids.dedup();

    let fleets = &call.deps.fleets;
    let mut result = RetiredDevices::default();
    let retired = retry(call, || fleets.retire(name, Retirement::Listed(ids.clone()))).await?;
    if retired == ids.len() as u64 {
        return Ok(RetiredDevices { retired, ..result });
    }

    for chunk in ids.chunks(LOOKUPS_IN_FLIGHT_MAX) {
        let states = retry(call, || try_join_all(chunk.iter().map(|id| fleets.of_client(id)))).await?;
        for (id, state) in chunk.iter().zip(states) {
            if state.is_retired {
                result.retired += 1;
            } else if state.fleets.iter().any(|fleet| fleet == name) {
                result.online.push(id.as_str().to_owned());
            } else {
                result.not_members.push(id.as_str().to_owned());
            }
        }
    }

    Ok(result)
}

async fn count(call: &Call<'_>, name: &str, devices: &Retirement) -> Result<u64, Problem> {
    let offline_for_ms = match devices {
        Retirement::Listed(client_ids) => return Ok(client_ids.len() as u64),
        Retirement::OfflineForMs(ms) => Some(*ms),
    };

    let query = DeviceQuery { fleet: name.to_owned(), offline_for_ms, limit: 1, ..DeviceQuery::default() };
    Ok(retry(call, || call.deps.fleets.devices(query.clone())).await?.total())
}

/// Reports the `selected` devices if an attempt is interrupted, because that does not say how many it has retired.
async fn retire_offline(call: &Call<'_>, name: &str, ms: u64, selected: u64) -> Result<RetiredDevices, Problem> {
    let fleets = &call.deps.fleets;
    let attempt = || fleets.retire(name, Retirement::OfflineForMs(ms));
    let retired = match call.in_runtime(attempt()).await {
        Ok(retired) => retired,
        Err(_) => retry(call, attempt).await?.max(selected),
    };

    Ok(RetiredDevices { retired, ..RetiredDevices::default() })
}

/// Repeats a step while the cluster is unavailable.
pub(crate) async fn retry<T, E: Into<Problem>, F: Future<Output = Result<T, E>>>(
    call: &Call<'_>,
    step: impl Fn() -> F,
) -> Result<T, Problem> {
    let deadline = Instant::now() + RETRY_PERIOD;
    loop {
        match call.in_runtime(step()).await.map_err(Into::<Problem>::into) {
            Err(problem) if problem.status == StatusCode::SERVICE_UNAVAILABLE && Instant::now() < deadline => {
                sleep(RETRY_DELAY).await;
            }
            result => return result,
        }
    }
}

/// Returns the selection, and its description for the audit log.
fn select(call: &Call<'_>, given: &GivenRetirement) -> Result<(Retirement, String), Problem> {
    match (given.client_ids.len(), given.offline_for_s) {
        (0, Some(seconds)) => {
            Ok((Retirement::OfflineForMs(u64::from(seconds) * 1000), format!("offline_for_s={seconds}")))
        }
        (count @ 1..=CLIENT_IDS_MAX, None) => {
            let texts = given.client_ids.iter().enumerate();
            let ids = texts.map(|(at, text)| path_client_id(call, text).map_err(|problem| problem.with_position(at)));
            let detail = format!("{count} listed: {}", given.client_ids.join(", "));
            Ok((Retirement::Listed(ids.collect::<Result<Vec<_>, Problem>>()?), detail))
        }
        _ => Err(Problem::bad_json(BODY_ERROR)),
    }
}
