//! The endpoint that disconnects clients in batches.

use crate::{call::Call, clients::path_client_id, json_body::import_body};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use rollcall_api_model::{GivenKicks, Kicks};
use rollcall_cluster::AuditAction;
use rollcall_contracts::{ClientControl, ControlError};
use rollcall_http_gateway::{error_response::Problem, response::json};
use rollcall_types::ClientId;
use std::{collections::BTreeSet, time::Duration};

const CLIENTS_MAX: usize = 1_000;
const CONCURRENCY: usize = 128;
/// The clients that remain after this time are reported as unconfirmed.
const BATCH_TIMEOUT: Duration = Duration::from_secs(12);
const BODY_ERROR: &str = "the body must be {\"client_ids\":[\"…\"]} with 1 to 1000 ids, and may have delete_session";

/// Disconnects several clients, and optionally deletes their sessions, with one audit record.
#[utoipa::path(
    post,
    path = "/api/v1/client-kicks",
    request_body = GivenKicks,
    responses((status = 200, description = "success", body = Kicks)),
)]
pub(crate) async fn kick(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let GivenKicks { client_ids, delete_session } = import_body(request, BODY_ERROR).await?;
    if !(1..=CLIENTS_MAX).contains(&client_ids.len()) {
        return Err(Problem::bad_json(BODY_ERROR));
    }

    let mut ids = BTreeSet::new();
    for (position, text) in client_ids.iter().enumerate() {
        ids.insert(path_client_id(call, text).map_err(|problem| problem.with_position(position))?);
    }

    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let action = if delete_session { AuditAction::DeleteSession } else { AuditAction::KickClient };
    call.record_audit(action, &client_ids.join(", "), &format!("batch of {}", ids.len())).await?;
    Ok(json(StatusCode::OK, &call.in_runtime(kick_all(&*call.deps.clients, ids, delete_session)).await))
}

async fn kick_all(clients: &dyn ClientControl, mut pending: BTreeSet<ClientId>, delete_session: bool) -> Kicks {
    let kick_one = |id: ClientId| async move {
        let result = clients.kick(&id, delete_session).await;
        (id, result)
    };

    let mut results = stream::iter(pending.clone()).map(kick_one).buffer_unordered(CONCURRENCY);
    let deadline = tokio::time::Instant::now() + BATCH_TIMEOUT;
    let mut kicked = 0;
    let mut skipped = 0;
    while let Ok(Some((id, result))) = tokio::time::timeout_at(deadline, results.next()).await {
        match result {
            Ok(()) => kicked += 1,
            Err(ControlError::NotConnected) => skipped += 1,
            Err(_) => continue,
        }
        pending.remove(&id);
    }

    Kicks { kicked, skipped, unconfirmed: pending.iter().map(|id| id.as_str().to_owned()).collect() }
}
