//! Endpoints for certificate revocation lists.

use crate::{call::Call, condition, json_body::with_cause};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_cluster::{Condition, ManagedChange, RevocationList, RevocationListUpdate};
use rollcall_http_gateway::{error_response::Problem, request::body, response::json};
use rollcall_tls::{ListReach, verify_revocation_list};

const TOO_LARGE: Problem =
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "body_too_large", "the revocation list is larger than 16 MiB");
const LIMITS: &str = "a cluster holds at most 256 revocation lists with 500 000 serials in total; remove a list first";
const INVALID: Problem = Problem::invalid("invalid_revocation_list", "this list was not imported");
/// A list from the future would make correct lists look older until its date.
const CLOCK_SKEW_S: u64 = 300;

fn view(call: &Call<'_>, list: &RevocationList) -> api::RevocationList {
    api::RevocationList {
        id: list.id.clone(),
        issuer: list.issuer_name.clone(),
        number: list.number.clone(),
        serials: list.serials.count() as u64,
        this_update: list.this_update_s,
        next_update: list.next_update_s,
        stale: list.is_stale(call.deps.access.wall_time().unix_ms() / 1000),
    }
}

/// Lists the revocation lists.
#[utoipa::path(
    get,
    path = "/api/v1/revocation-lists",
    responses((status = 200, description = "success", body = api::RevocationLists)),
)]
pub(crate) fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let stored = call.read_state(|state| state.revocation_lists().clone())?;
    let revocation_lists = stored.iter().map(|list| view(call, list)).collect();
    Ok(json(StatusCode::OK, &api::RevocationLists { revocation_lists }))
}

/// Returns one revocation list, without its serials.
#[utoipa::path(
    get,
    path = "/api/v1/revocation-lists/{id}",
    params(("id" = String, Path, description = "the id of the revocation list", min_length = 1)),
    responses((status = 200, description = "success", body = api::RevocationList)),
)]
pub(crate) fn get(call: &Call<'_>, id: &str) -> Result<Response<Bytes>, Problem> {
    let stored = call.read_state(|state| state.revocation_lists().get(id).cloned())?;
    Ok(json(StatusCode::OK, &view(call, &stored.ok_or(Problem::NO_SUCH_REVOCATION_LIST)?)))
}

/// Imports a revocation list in place of its issuer's older one, and closes the connections that it revokes.
#[utoipa::path(
    post,
    path = "/api/v1/revocation-lists",
    request_body(content = api::RevocationListFile, content_type = "application/octet-stream"),
    responses((status = 200, description = "replaced or unchanged", body = api::RevocationList), (status = 201, description = "created", body = api::RevocationList)),
)]
pub(crate) async fn import(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let file = body::read(request, api::REVOCATION_LIST_BYTES_MAX, TOO_LARGE).await?;

    // The issuer may just have been registered through another node.
    call.in_runtime(call.deps.access.catch_up()).await.map_err(|_| Problem::NO_QUORUM)?;

    let mut authorities = call.deps.access.listener_trust().authorities;
    call.read_state(|state| {
        authorities.extend(state.access().authorities().values().map(|authority| authority.der.clone()));
    })?;

    let verified = call.deps.runtime.spawn_blocking(move || verify(&file, &authorities)).await;
    let list = verified.map_err(|_| INVALID)?.map_err(|cause| with_cause(request, INVALID, &cause))?;
    let early_s = list.this_update_s.saturating_sub(call.deps.access.wall_time().unix_ms() / 1000);
    if early_s > CLOCK_SKEW_S {
        let cause = format!("the list is dated {early_s} s in the future; check the clocks of the CA and the node");
        return Err(with_cause(request, INVALID, &cause));
    }

    let stored = call.read_state(|state| state.revocation_lists().get(&list.id).cloned())?;
    match submit(call, RevocationListUpdate::new(&list, stored.as_ref())).await {
        // The stored list has changed meanwhile. A whole list does not depend on it.
        Err(problem) if problem.status == StatusCode::PRECONDITION_FAILED => {
            submit(call, RevocationListUpdate::new(&list, None)).await?;
        }
        result => result?,
    }

    Ok(json(if stored.is_some() { StatusCode::OK } else { StatusCode::CREATED }, &view(call, &list)))
}

/// Also rejects a list that would miss devices of its CA, because they do not send the certificate of its signer.
fn verify(file: &[u8], authorities: &[Vec<u8>]) -> Result<RevocationList, String> {
    let list = verify_revocation_list(file, authorities).map_err(|error| error.to_string())?;

    if ListReach::new(&list, authorities).needs_signer() {
        return Err(format!(
            "it would miss devices that do not send its signer's certificate; first register the CA {:?}, as INACTIVE \
             if it should admit no device",
            list.issuer_name
        ));
    }

    Ok(list)
}

async fn submit(call: &Call<'_>, update: RevocationListUpdate) -> Result<(), Problem> {
    let result = call.submit_change(Condition::Always, ManagedChange::PutRevocationList(Box::new(update))).await;
    result.map_err(|problem| if problem == Problem::LIMIT_REACHED { problem.with_detail(LIMITS) } else { problem })
}

/// Deletes a revocation list. Its certificates are accepted again.
#[utoipa::path(
    delete,
    path = "/api/v1/revocation-lists/{id}",
    params(("id" = String, Path, description = "the id of the revocation list", min_length = 1)),
    responses((status = 204, description = "success")),
)]
pub(crate) async fn delete(call: &Call<'_>, id: String) -> Result<Response<Bytes>, Problem> {
    call.submit_change(Condition::Always, ManagedChange::DeleteRevocationList { id }).await?;
    Ok(condition::no_content())
}
