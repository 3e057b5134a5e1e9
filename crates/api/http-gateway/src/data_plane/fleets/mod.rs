//! The queries about fleets and alerts. The management API uses the same code, after its own authorization.

pub(crate) mod client_list;
mod cursor;
mod parameters;
pub mod responses;
pub mod restricted;

use crate::{
    config::Dependencies,
    data_plane::context::Worker,
    error_response::Problem,
    in_runtime::InRuntime,
    request::{body, client_id_path::percent_decoded},
    response::json,
    route::{FleetView, fleet_path},
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use cursor::CursorScope;
use parameters::FleetRequest;
use rollcall_api_model::{AlertPage, FleetDevicePage};
use rollcall_contracts::{FleetError, Fleets, Restriction, StatusError};
use rollcall_fleets::{Alert, AlertQuery, DeviceQuery, Page};
use rollcall_types::ClientId;
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::task::JoinSet;

/// How long a list waits for earlier lists and searches.
const SCAN_QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a new event stream waits to learn whether its fleet exists.
const FLEET_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

const UNKNOWN_FLEET: Problem = Problem::new(StatusCode::NOT_FOUND, "unknown_fleet", "there is no fleet with this name");
const UNKNOWN_RULE: Problem =
    Problem::new(StatusCode::NOT_FOUND, "unknown_alert_rule", "no selected fleet has an alert rule with this name");
const COUNTING: Problem = Problem::unavailable(
    "fleet_not_ready",
    "the fleet was just created or changed, and its devices are still being counted; retry in a moment",
);

impl From<FleetError> for Problem {
    fn from(error: FleetError) -> Self {
        match error {
            FleetError::UnknownFleet => UNKNOWN_FLEET,
            FleetError::Backfilling => COUNTING,
            FleetError::Unavailable(error) => error.into(),
        }
    }
}

pub(crate) async fn handle(worker: &Worker, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    body::ignore(request).await?;
    let (view, segment) = fleet_path(request.path()).ok_or(Problem::NO_SUCH_ENDPOINT)?;
    let account = match view {
        FleetView::Alerts => worker.authorize_read_alerts(request).await?,
        _ => worker.authorize_read_all(request).await?,
    };

    let fleet = percent_decoded(segment, false).map_err(|_| UNKNOWN_FLEET)?;
    let parsed = FleetRequest::parse(view, &fleet, request.uri().query(), &["client_id"], worker.client_id_bytes_max)?;
    worker.deps.admission.charge(1)?;
    run_fleet_request(worker, &account.restriction, parsed).await
}

/// Fails only if the fleet is known not to exist, so that a slow cluster does not keep readers from their alerts.
pub(super) async fn reject_unknown_fleet(
    deps: &Dependencies,
    restriction: &Restriction,
    fleet: &str,
) -> Result<(), Problem> {
    restricted::require_fleet(restriction, fleet)?;
    let future = pin!(deps.fleets.summary(fleet));
    let read = InRuntime { runtime: &deps.runtime, future };
    let result = tokio::time::timeout(FLEET_CHECK_TIMEOUT, read).await;
    if matches!(result, Ok(Err(FleetError::UnknownFleet))) { Err(UNKNOWN_FLEET) } else { Ok(()) }
}

async fn run_fleet_request(
    worker: &Worker,
    restriction: &Restriction,
    request: FleetRequest,
) -> Result<Response<Bytes>, Problem> {
    let fleets = Arc::clone(&worker.deps.fleets);
    Ok(match request {
        FleetRequest::AllCounts => {
            let summaries = count_fleets(worker, restricted::summaries(&*fleets, restriction)).await?;
            json(StatusCode::OK, &responses::count_list(&summaries))
        }
        FleetRequest::Counts(name) => {
            restricted::require_fleet(restriction, &name)?;
            let summary = count_fleets(worker, fleets.summary(&name)).await?;
            json(StatusCode::OK, &responses::counts(&name, &summary).ok_or(COUNTING)?)
        }
        FleetRequest::Devices(query) => {
            restricted::require_fleet(restriction, &query.fleet)?;
            json(StatusCode::OK, &worker.scan_fleets(device_page(fleets, restriction.clone(), query)).await??)
        }
        FleetRequest::Alerts(query, client_id) => {
            json(StatusCode::OK, &worker.scan_fleets(alert_page(fleets, restriction.clone(), query, client_id)).await??)
        }
    })
}

/// Counts cost as little as a batch, and must not wait for slow lists.
async fn count_fleets<T>(worker: &Worker, read: impl Future<Output = Result<T, FleetError>>) -> Result<T, Problem> {
    let _permit = worker.batch_permits.try_acquire().ok_or(Problem::TOO_MANY_BATCHES)?;
    let future = pin!(read);
    let counted = InRuntime { runtime: &worker.deps.runtime, future }.await;
    counted.map_err(Problem::from)
}

impl Worker {
    /// Charges no quota. `fleet` is the name in the path, if the view has one.
    pub async fn fleets_for_management(
        &self,
        restriction: &Restriction,
        view: FleetView,
        fleet: &str,
        query: Option<&str>,
    ) -> Result<Response<Bytes>, Problem> {
        run_fleet_request(self, restriction, FleetRequest::parse(view, fleet, query, &[], self.client_id_bytes_max)?)
            .await
    }

    /// Runs a scan of all members on the node's runtime, so that it does not delay this thread's status queries.
    pub async fn scan_fleets<T: Send + 'static>(
        &self,
        scan: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Problem> {
        let _permit = self.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
        let slot = tokio::time::timeout(SCAN_QUEUE_TIMEOUT, self.search_slots.acquire()).await;
        let _slot = slot.map_err(|_| Problem::TOO_MANY_LISTS)?;
        let mut task = JoinSet::new();
        task.spawn_on(scan, &self.deps.runtime);
        task.join_next().await.and_then(Result::ok).ok_or(Problem::from(StatusError::NotReady))
    }
}

async fn device_page(
    fleets: Arc<dyn Fleets>,
    restriction: Restriction,
    query: DeviceQuery,
) -> Result<FleetDevicePage, Problem> {
    let scope = CursorScope::of_devices(&query);
    let page = fleets.devices(query).await?;
    let total = page.total();
    let cursor = page.next_cursor().map(|next| scope.encode(&next));
    let mut devices = page.into_items();
    restricted::recount_alerts(&*fleets, &restriction, &mut devices).await?;
    Ok(FleetDevicePage { devices: devices.iter().map(responses::device).collect(), total, cursor })
}

async fn alert_page(
    fleets: Arc<dyn Fleets>,
    restriction: Restriction,
    query: AlertQuery,
    client_id: Option<ClientId>,
) -> Result<AlertPage, Problem> {
    let summaries = restricted::summaries(&*fleets, &restriction).await?;
    let rules = responses::rule_totals(&summaries, &query);

    // A misspelled name must not look like a healthy fleet.
    if query.fleet.as_ref().is_some_and(|fleet| !summaries.fleets.contains_key(fleet)) {
        return Err(UNKNOWN_FLEET);
    }

    if query.rule.is_some() && rules.is_empty() {
        return Err(UNKNOWN_RULE);
    }

    let scope = CursorScope::of_alerts(&query, client_id.as_ref());
    let page = match &client_id {
        Some(client_id) => {
            select_alerts(restricted::of_client(&*fleets, &restriction, client_id).await?.alerts, &query)
        }
        None => restricted::alerts(&*fleets, &restriction, &summaries, query).await?,
    };

    let total = page.total();
    let cursor = page.next_cursor().map(|next| scope.encode(&next));
    Ok(AlertPage { alerts: page.into_items().iter().map(responses::alert).collect(), rules, total, cursor })
}

/// Applies a query to the alerts of one device, and sorts them newest first.
fn select_alerts(alerts: Vec<Alert>, query: &AlertQuery) -> Page<Alert> {
    let mut page = Page::new(query.after.clone(), query.limit);
    for alert in alerts {
        if query.fleet.as_ref().is_none_or(|fleet| *fleet == alert.rule.fleet)
            && query.rule.as_ref().is_none_or(|rule| *rule == alert.rule.name)
            && query.muted.is_none_or(|muted| muted == alert.muted)
        {
            let rank = (u128::from(u64::MAX - alert.id.raised_at_ms) << 64) | u128::from(alert.id.number);
            page.offer(rank, "", || alert);
        }
    }

    page
}
