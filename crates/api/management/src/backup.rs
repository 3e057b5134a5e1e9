//! Endpoints to download a backup and to restore one into a new cluster. Both stream the file and never hold it in
//! memory.

use crate::{call::Call, caller::Caller, condition, download};
use actix_http::{
    Method, Payload, Request, Response, StatusCode,
    header::{CONTENT_DISPOSITION, HeaderValue},
};
use actix_web::rt::time::timeout;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::StreamExt as _;
use rollcall_api_model::{Backup, Restored};
use rollcall_cluster::AuditAction;
use rollcall_contracts::{
    Account, AccountOrigin, BackupError, ChunkStream, RestoreError, RestoreOptions, Role, StreamTruncated,
};
use rollcall_http_gateway::{
    body::Body,
    data_plane::worker::{Worker, into_buffered},
    error_response::Problem,
    in_runtime::InRuntime,
    request::{
        authentication::source_address,
        bearer::has_token,
        body,
        parameters::{BadParameter, Parameters},
    },
    response::{json, uncached_response},
};
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::sync::mpsc;

const CONTENT_TYPE: &str = "application/octet-stream";
/// Sets the file name that a browser uses for the download.
const DOWNLOAD_DISPOSITION: HeaderValue = HeaderValue::from_static("attachment; filename=\"rollcall.backup\"");
/// Maximum number of file chunks buffered between the socket and the backup or restore task.
const BUFFERED_CHUNKS_MAX: usize = 4;
/// Timeout for the next chunk of an upload.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to keep discarding a rejected upload, so that the client can read the error response.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(30);
/// Names the backup token in the audit log. No user name has a colon.
const TOKEN_CALLER: &str = "token:backup";
const ID_DIGITS: usize = 32;

/// Returns the caller if the request has `auth.backup_token`. No other code knows that token, so it is valid only on
/// the routes with the flag `BackupToken`.
pub(super) fn token_caller(worker: &Worker, request: &Request) -> Option<Result<Caller, Problem>> {
    if !has_token(request, worker.backup_token.as_deref()?) {
        return None;
    }

    let account = Account { origin: AccountOrigin::ApiToken, ..Account::new(TOKEN_CALLER, Role::Client) };
    Some(Caller::from_account(&worker.deps, Arc::new(account), source_address(request)))
}

fn download_response(status: StatusCode) -> Response<Bytes> {
    let mut response = uncached_response(status, CONTENT_TYPE, Bytes::new());
    response.headers_mut().insert(CONTENT_DISPOSITION, DOWNLOAD_DISPOSITION);
    response
}

/// Downloads a consistent backup of the whole cluster. It includes the stored password hashes, token hashes and keys.
#[utoipa::path(
    get,
    path = "/api/v1/backup",
    responses((
        status = 200,
        description = "the backup file; if the backup fails partway, the connection is aborted",
        body = Backup,
        content_type = "application/octet-stream",
    )),
)]
pub(super) async fn take(call: &Call<'_>, request: &mut Request) -> Result<Response<Body>, Problem> {
    body::ignore(request).await?;
    if request.method() == Method::HEAD {
        return Ok(into_buffered(download_response(StatusCode::OK)));
    }

    call.record_audit(AuditAction::TakeBackup, "", "").await.map_err(|problem| match problem {
        Problem::NO_QUORUM => Problem::from(BackupError::Unavailable),
        other => other,
    })?;

    let future = pin!(call.deps.backups.create_backup());
    let mut pieces = InRuntime { runtime: &call.deps.runtime, future }.await?;
    let (sender, receiver) = mpsc::channel(BUFFERED_CHUNKS_MAX);

    // The task exits when the file is complete or the response is dropped.
    let _task = call.deps.runtime.spawn(async move {
        while let Some(piece) = pieces.next().await
            && sender.send(piece).await.is_ok()
        {}
    });

    // The backup token comes from the node's configuration, so it cannot be revoked while the node runs.
    let body = match token_caller(call.worker, request) {
        Some(_) => Body::File(receiver),
        None => download::while_authorized(call, call.transfer_reader(request), receiver),
    };

    Ok(download_response(StatusCode::OK).set_body(body))
}

/// Reports that a backup is verified and stored, which resets the metric for the age of the last backup.
#[utoipa::path(
    post,
    path = "/api/v1/backup/{id}/confirm",
    params(("id" = String, Path, description = "the backup's id", pattern = "^[0-9a-fA-F]{32}$")),
    responses((status = 204, description = "success")),
)]
pub(super) async fn confirm(call: &Call<'_>, request: &mut Request, id: &str) -> Result<Response<Bytes>, Problem> {
    body::ignore(request).await?;
    if id.len() != ID_DIGITS || !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(BadParameter::Invalid("the id of a backup has 32 hexadecimal digits").into());
    }
    call.record_audit(AuditAction::ConfirmBackup, id, "").await?;
    Ok(condition::no_content())
}

/// Restores a backup into a new cluster, which must have no clients, retained messages or users of its own. No node
/// serves clients until the restore completes. To resume an interrupted restore, send the same file again.
#[utoipa::path(
    post,
    path = "/api/v1/backup",
    params(("disable_integrations" = Option<bool>, Query, description = "restores all sinks and sources as disabled")),
    request_body(content = Backup, content_type = "application/octet-stream"),
    responses((status = 200, description = "restored; the users from the backup apply from now on", body = Restored)),
)]
pub(super) async fn restore(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let mut payload = request.take_payload();
    let options = match restore_options(call.query.as_deref()) {
        Ok(options) => options,
        Err(error) => {
            discard_upload(&mut payload).await;
            return Err(error.into());
        }
    };

    let (sender, receiver) = mpsc::channel(BUFFERED_CHUNKS_MAX);
    let backups = Arc::clone(&call.deps.backups);
    let by = call.caller.name().to_owned();
    let source = call.caller.source().to_owned();
    let restoring = call
        .deps
        .runtime
        .spawn(async move { backups.restore(Box::new(UploadStream(receiver)), options, &by, &source).await });

    forward_upload(&mut payload, sender).await;
    let done = restoring.await.map_err(|_| Problem::from(RestoreError::Unavailable))?;
    let restored = match done {
        Ok(restored) => restored,
        Err(error) => {
            discard_upload(&mut payload).await;
            return Err(error.into());
        }
    };

    let rollcall_contracts::RestoreSummary {
        backup,
        cluster,
        accounts,
        clients,
        messages,
        sessions,
        queued_messages,
        device_identities,
        warnings,
    } = restored;

    Ok(json(
        StatusCode::OK,
        &Restored {
            backup,
            cluster,
            accounts,
            clients,
            messages,
            sessions,
            queued_messages,
            device_identities,
            warnings,
        },
    ))
}

/// Other parameters are ignored, unless they look like a misspelling of the option.
fn restore_options(query: Option<&str>) -> Result<RestoreOptions, BadParameter> {
    let invalid = BadParameter::Invalid("the only query parameter is disable_integrations, which is true or false");
    let is_similar = |name: &str| name.contains("disable") || name.contains("integration");
    let parameters = Parameters::parse_with(query, &["disable_integrations"], is_similar).map_err(|_| invalid)?;
    let value = parameters.get("disable_integrations").unwrap_or("false");
    Ok(RestoreOptions { disable_integrations: value.parse().map_err(|_| invalid)? })
}

async fn discard_upload(payload: &mut Payload) {
    let discarded = async { while let Some(Ok(_)) = payload.next().await {} };
    let _rest = timeout(DISCARD_TIMEOUT, discarded).await;
}

/// Forwards the request body to the restore task until the body ends or fails, or the task stops reading.
async fn forward_upload(payload: &mut Payload, pieces: mpsc::Sender<Result<Bytes, StreamTruncated>>) {
    loop {
        match timeout(CHUNK_TIMEOUT, payload.next()).await {
            Ok(Some(Ok(piece))) => {
                if pieces.send(Ok(piece)).await.is_err() {
                    return;
                }
            }
            Ok(None) => return,
            Ok(Some(Err(_))) | Err(_) => {
                let _sent = pieces.send(Err(StreamTruncated)).await;
                return;
            }
        }
    }
}

/// An uploaded backup file. The stream ends without an error if its sender is dropped; the file format itself marks a
/// complete file.
struct UploadStream(mpsc::Receiver<Result<Bytes, StreamTruncated>>);

#[async_trait]
impl ChunkStream for UploadStream {
    async fn next(&mut self) -> Option<Result<Bytes, StreamTruncated>> {
        self.0.recv().await
    }
}
