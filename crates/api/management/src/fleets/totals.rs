//! The endpoint that counts the devices of all fleets together.

use crate::call::Call;
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::FleetTotals;
use rollcall_contracts::{FleetError, Fleets, Restriction};
use rollcall_http_gateway::{error_response::Problem, response::json};
use std::{collections::BTreeSet, sync::Arc};

/// Counts the devices that are in at least one fleet. A device in several fleets counts once.
#[utoipa::path(
    get,
    path = "/api/v1/fleet-totals",
    responses((status = 200, description = "success", body = FleetTotals)),
)]
pub(crate) async fn get(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let scan = count(Arc::clone(&call.deps.fleets), call.restriction().clone());
    let totals = call.worker.scan_fleets(scan).await??;
    Ok(json(StatusCode::OK, &totals))
}

async fn count(fleets: Arc<dyn Fleets>, restriction: Restriction) -> Result<FleetTotals, FleetError> {
    let mut names = BTreeSet::new();
    for (name, summary) in fleets.summaries().await?.fleets {
        if summary.counts.is_some() && restriction.allows_fleet(&name) {
            names.insert(name);
        }
    }

    let counts = fleets.count_union(&names).await?;
    Ok(FleetTotals {
        fleets: names.into_iter().collect(),
        devices: counts.total(),
        online: counts.online,
        offline: counts.offline,
        never_connected: counts.never_connected,
    })
}
