//! A backup of the cluster as a file, and a file that a new cluster takes over. Neither is ever held whole.

use super::{Call, asker::Asker};
use crate::{
    body::Body,
    data_plane::worker::{Worker, whole},
    error_response::Problem,
    in_runtime::InRuntime,
    request::body,
    response::{json, page},
};
use actix_http::{
    Method, Payload, Request, Response, StatusCode,
    header::{CONTENT_DISPOSITION, HeaderValue},
};
use actix_web::rt::time::timeout;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::StreamExt as _;
use rollcall_cluster::Deed;
use rollcall_contracts::{FilePieces, PiecesCut, RestoreError};
use serde::Serialize;
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::sync::mpsc;
use utoipa::ToSchema;

const CONTENT_TYPE: &str = "application/octet-stream";
/// What a browser saves it as.
const SAVED_AS: HeaderValue = HeaderValue::from_static("attachment; filename=\"rollcall.backup\"");
/// Pieces made and not taken by the socket, or arrived and not taken over.
const PIECES_WAITING_MAX: usize = 4;
/// Longest wait for the next piece of a file that is sent here.
const PIECE_WITHIN: Duration = Duration::from_secs(30);
/// Longest time for which the rest of a file that is refused is read and forgotten, so that its sender hears why.
const FORGET_WITHIN: Duration = Duration::from_secs(30);

/// The file. Its form is told in `docs/operating/back-up.md`.
#[derive(ToSchema)]
#[schema(value_type = String, format = Binary)]
#[allow(dead_code, reason = "its schema is all that is wanted of it")]
struct Backup(Vec<u8>);

#[derive(Serialize, ToSchema)]
struct Restored {
    /// The backup's number.
    backup: String,
    /// Name of the cluster it is of.
    cluster: String,
    /// Users, policies, rules, tokens, keys, certificates and records of changes.
    accounts: u64,
    /// Clients that are known now, all offline.
    clients: u64,
    /// Retained messages.
    messages: u64,
    /// Persistent sessions that had not expired.
    sessions: u64,
    /// Queued messages that had not expired, once for each session.
    queued_messages: u64,
}

pub(super) async fn answer(
    worker: &Worker,
    asker: Asker,
    request: &mut Request,
    method: &Method,
) -> Result<Response<Body>, Problem> {
    let call = Call { worker, parts: &worker.parts, asker, query: None };
    if *method == Method::POST {
        return restore(&call, request).await.map(whole);
    }
    let headers_only = *request.method() == Method::HEAD;
    body::ignore(request).await?;
    if headers_only {
        return Ok(whole(file(StatusCode::OK)));
    }
    take(&call).await
}

fn file(status: StatusCode) -> Response<Bytes> {
    let mut response = page(status, CONTENT_TYPE, Bytes::new());
    response.headers_mut().insert(CONTENT_DISPOSITION, SAVED_AS);
    response
}

/// A consistent backup of the whole cluster, secrets included: what of passwords, tokens and keys is stored.
#[utoipa::path(
    get,
    path = "/api/v1/backup",
    responses((
        status = 200,
        description = "the file; where it cannot be ended the connection breaks off",
        body = Backup,
        content_type = "application/octet-stream",
    )),
)]
pub(super) async fn take(call: &Call<'_>) -> Result<Response<Body>, Problem> {
    call.note(Deed::TakeBackup, "", "").await?;
    let future = pin!(call.parts.backups.take());
    let mut pieces = InRuntime { runtime: &call.parts.runtime, future }.await?;
    let (sender, receiver) = mpsc::channel(PIECES_WAITING_MAX);
    // Ends with the file, or with the response.
    let _task = call.parts.runtime.spawn(async move {
        while let Some(piece) = pieces.next().await
            && sender.send(piece).await.is_ok()
        {}
    });
    Ok(file(StatusCode::OK).map_body(|_, _| Body::File(receiver)))
}

/// Takes a backup over. The cluster must be new: without clients, retained messages or accounts of its own. Nobody serves
/// until it is done; where it breaks off, the same file goes on where it was.
#[utoipa::path(
    post,
    path = "/api/v1/backup",
    request_body(content = Backup, content_type = "application/octet-stream"),
    responses((status = 200, description = "done: the accounts are those of the backup from now on", body = Restored)),
)]
pub(super) async fn restore(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let mut payload = request.take_payload();
    let (sender, receiver) = mpsc::channel(PIECES_WAITING_MAX);
    let backups = Arc::clone(&call.parts.backups);
    let (by, source) = (call.asker.name().to_owned(), call.asker.source().to_owned());
    let restoring =
        call.parts.runtime.spawn(async move { backups.restore(Box::new(Arriving(receiver)), &by, &source).await });
    send_on(&mut payload, sender).await;
    let done = restoring.await.map_err(|_| Problem::from(RestoreError::Unavailable))?;
    let restored = match done {
        Ok(restored) => restored,
        Err(error) => {
            let forgotten = async { while let Some(Ok(_)) = payload.next().await {} };
            let _rest = timeout(FORGET_WITHIN, forgotten).await;
            return Err(error.into());
        }
    };
    let rollcall_contracts::Restored { backup, cluster, accounts, clients, messages, sessions, queued_messages } =
        restored;
    Ok(json(StatusCode::OK, &Restored { backup, cluster, accounts, clients, messages, sessions, queued_messages }))
}

/// Hands on what arrives, until it ends, breaks off, or nobody wants more of it.
async fn send_on(payload: &mut Payload, pieces: mpsc::Sender<Result<Bytes, PiecesCut>>) {
    loop {
        match timeout(PIECE_WITHIN, payload.next()).await {
            Ok(Some(Ok(piece))) => {
                if pieces.send(Ok(piece)).await.is_err() {
                    return;
                }
            }
            Ok(None) => return,
            Ok(Some(Err(_))) | Err(_) => {
                let _sent = pieces.send(Err(PiecesCut)).await;
                return;
            }
        }
    }
}

/// A file on its way here. It ends without a word when its sender is gone; a whole one says so itself.
struct Arriving(mpsc::Receiver<Result<Bytes, PiecesCut>>);

#[async_trait]
impl FilePieces for Arriving {
    async fn next(&mut self) -> Option<Result<Bytes, PiecesCut>> {
        self.0.recv().await
    }
}
