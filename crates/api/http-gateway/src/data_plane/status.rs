//! `GET /client-id/{id}/status`: returns whether a client is online.

use crate::{
    data_plane::{
        context::Worker,
        wait::{LongPoll, parse_long_poll},
    },
    error_response::Problem,
    in_runtime::InRuntime,
    request::{
        authentication, body, client_id_path::decode_segment, parameters::query_client_id, visibility::is_limited,
    },
    route::status_segment,
};
use actix_http::{
    Request, Response, StatusCode,
    header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue},
};
use bytes::Bytes;
use rollcall_contracts::{Account, OnlineStatus, QuotaRefusal};
use rollcall_types::ClientId;
use std::{pin::pin, sync::Arc};

const ONLINE: &[u8] = br#"{"online":true}"#;
const OFFLINE: &[u8] = br#"{"online":false}"#;

const PARTITION: HeaderName = HeaderName::from_static("rollcall-partition");
const INDEX: HeaderName = HeaderName::from_static("rollcall-index");
const EPOCH: HeaderName = HeaderName::from_static("rollcall-epoch");
const NODE: HeaderName = HeaderName::from_static("rollcall-node");

/// Serves a status query. Sets `is_long_poll` if the request is a long poll, which has its own metrics.
pub(crate) async fn handle(
    worker: &Worker,
    request: &mut Request,
    is_long_poll: &mut bool,
) -> Result<Response<Bytes>, Problem> {
    body::ignore(request).await?;
    let account = authentication::authenticate(&worker.deps, request).await?;

    let segment = status_segment(request.path()).unwrap_or_default();
    let client_id = decode_segment(segment, worker.client_id_bytes_max)?;
    let query = request.uri().query();
    // The optional `client_id` parameter is the caller's own client id, which the policies may refer to.
    let connecting_as = query_client_id(query, worker.client_id_bytes_max)?;
    let long_poll = parse_long_poll(query)?;
    authorize(worker, &account, connecting_as.as_ref(), request)?;

    // A plain query joins the worker's next batch.
    let Some(LongPoll { online, timeout }) = long_poll else {
        charge(worker)?;
        if is_limited(&worker.deps, &account) {
            // This caller may see only some clients, so check that the queried client is one of them. The check is
            // boxed, so that the future of an unrestricted query stays small.
            Box::pin(worker.visibility(&account, request).require(&client_id, None)).await?;
        }

        let status = worker.batcher.status(client_id).await?;
        return Ok(status_response(worker, &status));
    };

    // A long poll is admitted by itself, and holds a permit while it waits.
    *is_long_poll = true;
    let _permit = worker.long_poll_permits.try_acquire().ok_or_else(|| worker.request_metrics.reject_long_poll())?;
    worker.deps.admission.charge(1)?;
    Box::pin(worker.visibility(&account, request).require(&client_id, None)).await?;

    let _waiting = worker.request_metrics.track_long_poll();
    let future = pin!(worker.deps.queries.wait_for_status(client_id.clone(), online, timeout));
    let status = InRuntime { runtime: &worker.deps.runtime, future }.await?;

    // Authorize again, because credentials and policies may have changed during the long poll.
    let account = authentication::authenticate(&worker.deps, request).await?;
    worker.check_query_permission(&account, connecting_as.as_ref(), request)?;
    Box::pin(worker.visibility(&account, request).require(&client_id, None)).await?;

    Ok(status_response(worker, &status))
}

/// Checks the caller's permission to query. The queries of one batch share the decision where they can.
fn authorize(
    worker: &Worker,
    account: &Arc<Account>,
    connecting_as: Option<&ClientId>,
    request: &Request,
) -> Result<(), Problem> {
    let check = || worker.check_query_permission(account, connecting_as, request);
    match worker.batcher.admission() {
        // The batch remembers a decision by user and address. If the caller has a client id of its own, the decision
        // also depends on that id, so it cannot be shared.
        Some(mut batch) if connecting_as.is_none() && authentication::certificate_client_id(request).is_none() => {
            let version = worker.deps.admission.authentication_version();
            batch.authorize(account, authentication::source_address(request), version, check)
        }
        _ => check(),
    }
}

/// Charges one query to the quota, through the batch if one is being collected.
fn charge(worker: &Worker) -> Result<(), QuotaRefusal> {
    match worker.batcher.admission() {
        Some(mut batch) => batch.charge(&worker.deps.admission),
        None => worker.deps.admission.charge(1),
    }
}

fn status_response(worker: &Worker, status: &OnlineStatus) -> Response<Bytes> {
    let body = Bytes::from_static(if status.online { ONLINE } else { OFFLINE });
    let mut response = Response::with_body(StatusCode::OK, body);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    let [partition, index] = worker.position_headers.format(status.partition, status.index);
    headers.insert(PARTITION, partition);
    headers.insert(INDEX, index);
    if let Some(epoch) = status.epoch {
        headers.insert(EPOCH, HeaderValue::from(epoch.0));
    }

    // A node name that is not a valid header value is omitted rather than altered.
    if status.online
        && let Some(node) = &status.node
        && let Ok(name) = HeaderValue::from_bytes(node.0.as_bytes())
    {
        headers.insert(NODE, name);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_api_model as api;

    #[test]
    fn the_precomputed_bodies_equal_the_model() {
        for (online, body) in [(true, ONLINE), (false, OFFLINE)] {
            assert_eq!(serde_json::to_vec(&api::OnlineStatus { online }).unwrap(), body);
        }
    }
}
