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

/// Tells the visibility check that the caller has not read which user the queried client belongs to.
const USER_NOT_KNOWN: Option<&str> = None;

const PARTITION: HeaderName = HeaderName::from_static("rollcall-partition");
const INDEX: HeaderName = HeaderName::from_static("rollcall-index");
const EPOCH: HeaderName = HeaderName::from_static("rollcall-epoch");
const NODE: HeaderName = HeaderName::from_static("rollcall-node");

/// Serves a status query. A plain query returns the current status. A long poll waits until the client has the
/// requested status or the timeout expires. For a long poll, this sets `is_long_poll`, so that `WorkerThread::respond`
/// records the response in separate metrics.
pub(crate) async fn handle(
    worker: &Worker,
    request: &mut Request,
    is_long_poll: &mut bool,
) -> Result<Response<Bytes>, Problem> {
    body::ignore(request).await?;
    let account = authentication::authenticate(&worker.deps, request).await?;

    let segment = status_segment(request.path()).unwrap_or_default();
    let client_id = decode_segment(segment, worker.client_id_bytes_max)?;

    // The path names the queried client. The optional `client_id` parameter is the caller's own client id, which the
    // policies may refer to.
    let query_string = request.uri().query();
    let caller_client_id = query_client_id(query_string, worker.client_id_bytes_max)?;
    let long_poll = parse_long_poll(query_string)?;
    authorize(worker, &account, caller_client_id.as_ref(), request)?;

    // A plain query joins the worker's next batch.
    let Some(LongPoll { online: awaited_online, timeout }) = long_poll else {
        charge_quota(worker)?;
        if is_limited(&worker.deps, &account, authentication::source_address(request)) {
            // This caller may see only some clients, and gets 404 for any other client. The check is boxed, so that
            // the future of an unrestricted query stays small.
            Box::pin(worker.visibility(&account, request).require(&client_id, USER_NOT_KNOWN)).await?;
        }

        let status = worker.batcher.status(client_id).await?;
        return Ok(status_response(worker, &status));
    };

    // A long poll joins no batch. It is charged to the quota directly, and its permit limits the number of long polls.
    *is_long_poll = true;
    let _permit = worker.long_poll_permits.try_acquire().ok_or_else(|| worker.request_metrics.reject_long_poll())?;
    worker.deps.admission.charge(1)?;
    Box::pin(worker.visibility(&account, request).require(&client_id, USER_NOT_KNOWN)).await?;

    let _waiting_gauge_guard = worker.request_metrics.track_long_poll();
    let future = pin!(worker.deps.queries.wait_for_status(client_id.clone(), awaited_online, timeout));
    let status = InRuntime { runtime: &worker.deps.runtime, future }.await?;

    // Authorize again, because credentials and policies may have changed during the long poll.
    let account = authentication::authenticate(&worker.deps, request).await?;
    worker.check_query_permission(&account, caller_client_id.as_ref(), request)?;
    Box::pin(worker.visibility(&account, request).require(&client_id, USER_NOT_KNOWN)).await?;

    Ok(status_response(worker, &status))
}

/// Checks the caller's permission to query. While the worker collects a batch of queries, the batch remembers the last
/// allowed caller, so that further queries of that caller skip the check.
fn authorize(
    worker: &Worker,
    account: &Arc<Account>,
    caller_client_id: Option<&ClientId>,
    request: &Request,
) -> Result<(), Problem> {
    let check = || worker.check_query_permission(account, caller_client_id, request);

    // The batch remembers a decision by user and address. If the caller has a client id of its own, the decision also
    // depends on that id, so it cannot be shared.
    let has_own_client_id = || caller_client_id.is_some() || authentication::certificate_client_id(request).is_some();
    match worker.batcher.admission() {
        Some(mut batch) if !has_own_client_id() => {
            // This version changes whenever the access rules do, which invalidates the remembered decision.
            let rules_version = worker.deps.admission.authentication_version();
            batch.authorize(account, authentication::source_address(request), rules_version, check)
        }
        _ => check(),
    }
}

/// Charges one query to the quota, through the batch if one is being collected.
fn charge_quota(worker: &Worker) -> Result<(), QuotaRefusal> {
    match worker.batcher.admission() {
        Some(mut batch) => batch.charge(&worker.deps.admission),
        None => worker.deps.admission.charge(1),
    }
}

/// Builds the response. The body says only whether the client is online; the details are in the headers.
fn status_response(worker: &Worker, status: &OnlineStatus) -> Response<Bytes> {
    let body = Bytes::from_static(if status.online { ONLINE } else { OFFLINE });
    let mut response = Response::with_body(StatusCode::OK, body);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));

    // These headers name the client's partition (its Raft group) and the log index at which the status was read.
    let [partition, index] = worker.position_headers.format(status.partition, status.index);
    headers.insert(PARTITION, partition);
    headers.insert(INDEX, index);

    // The epoch identifies one connection of the client id.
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
