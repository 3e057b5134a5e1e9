//! Imports and exports device identities as JSON Lines. Both stream the data, and each writes one audit record.

use super::{
    FULL, INVALID,
    effects::{self, Changes, with_retries},
    harm::Tally,
    json::{into_change, new_client_id, with_keys},
    plan,
};
use crate::{call::Call, check::Report, consent::ConsentParameter, detailed_problem::DetailedProblem, download};
use actix_http::{Payload, Request, Response, StatusCode};
use actix_web::rt::time::timeout;
use bytes::Bytes;
use futures_util::StreamExt as _;
use rollcall_api_model as api;
use rollcall_cluster::AuditAction;
use rollcall_contracts::{DeviceIdentities, StreamTruncated};
use rollcall_http_gateway::{
    body::Body,
    error_response::Problem,
    events::access::{AccessLost, StreamReader},
    request::body::{self, strip_bom},
    response::{JSON_LINES, json, uncached_response},
};
use rollcall_identities::{IdentityChange, IdentityOutcome, IdentityPageQuery, KeyUpdate, Precondition};
use rollcall_resources::decode_json;
use rollcall_types::{ClientId, PartitionId};
use std::{sync::Arc, time::Duration};
use tokio::sync::mpsc;

const LINE_BYTES_MAX: usize = 64 << 10;
/// An import commits its lines when it has read this many, or [`BATCH_BYTES_MAX`].
const BATCH_LINES_MAX: usize = 4000;
const BATCH_BYTES_MAX: usize = 4 << 20;
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to keep discarding a rejected upload, so that the client can read the error response.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(30);
const EXPORT_PAGE_SIZE: u32 = 2000;
const BUFFERED_PAGES_MAX: usize = 2;

pub(super) struct Import<'a> {
    call: &'a Call<'a>,
    reader: StreamReader,
    totals: api::Imported,
    batch: Vec<(ClientId, IdentityChange)>,
    batch_bytes: usize,
    line_number: u64,
    tally: Tally,
}

/// Creates or updates the identities in the body. It stops at the first invalid line; the lines before it are imported.
#[utoipa::path(
    post,
    path = "/api/v1/device-identities",
    params(ConsentParameter),
    request_body(content = api::IdentityLines, content_type = "application/x-ndjson"),
    responses((status = 200, description = "success", body = api::Imported)),
)]
pub(crate) async fn import(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let mut import = Import::new(call, request);
    let mut payload = request.take_payload();

    let Err(problem) = import.run(&mut payload).await else {
        call.review.set_report(Report { findings: import.tally.findings(), ..Report::default() });
        return Ok(json(StatusCode::OK, &import.totals));
    };

    let _rest = timeout(DISCARD_TIMEOUT, async { while let Some(Ok(_)) = payload.next().await {} }).await;
    if call.review.is_dry_run() {
        return Ok(problem.followed_by("nothing was imported").response());
    }

    // A batch that timed out may have been applied.
    let bound = if problem.is_server_error() { "at least " } else { "" };
    let api::Imported { created, updated, unchanged, .. } = import.totals;
    let count = created + updated + unchanged;

    let progress = format!("{bound}{count} identities were imported before that, and importing them again is safe");
    Ok(problem.followed_by(&progress).response())
}

impl<'a> Import<'a> {
    pub(super) fn new(call: &'a Call<'a>, request: &Request) -> Self {
        Import {
            call,
            reader: call.transfer_reader(request),
            totals: api::Imported::default(),
            batch: Vec::new(),
            batch_bytes: 0,
            line_number: 0,
            tally: Tally::default(),
        }
    }

    /// Commits changes that the caller has read and audited.
    pub(super) async fn commit_batch(&mut self, batch: Vec<(ClientId, IdentityChange)>) -> Result<(), DetailedProblem> {
        self.batch = batch;
        self.commit().await
    }

    pub(super) fn into_totals(self) -> api::Imported {
        self.totals
    }

    async fn run(&mut self, payload: &mut Payload) -> Result<(), DetailedProblem> {
        let _permit = self.call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
        if !self.call.review.is_dry_run() {
            self.call.record_audit(AuditAction::ImportDeviceIdentities, "", "").await?;
        }

        let mut line = Vec::new();
        while let Some(chunk) = timeout(CHUNK_TIMEOUT, payload.next()).await.map_err(|_| Problem::BODY_TOO_SLOW)? {
            for piece in chunk.map_err(|_| Problem::BAD_BODY)?.split_inclusive(|byte| *byte == b'\n') {
                line.extend_from_slice(piece);
                if piece.ends_with(b"\n") || line.len() > LINE_BYTES_MAX {
                    self.add_line(&line).await?;
                    line.clear();
                }
            }
        }

        self.add_line(&line).await?;
        self.commit().await
    }

    async fn add_line(&mut self, line: &[u8]) -> Result<(), DetailedProblem> {
        self.line_number += 1;
        match parse_line(line, self.call.worker.client_id_bytes_max) {
            Ok(change) => self.batch.extend(change),
            Err(problem) => {
                self.commit().await?;
                return Err(DetailedProblem::new(INVALID, format!("line {}: {problem}", self.line_number)));
            }
        }

        self.batch_bytes += line.len();
        if self.batch.len() >= BATCH_LINES_MAX || self.batch_bytes >= BATCH_BYTES_MAX {
            self.commit().await?;
        }

        Ok(())
    }

    async fn commit(&mut self) -> Result<(), DetailedProblem> {
        if let Err(AccessLost::Denied(problem) | AccessLost::Unverified(problem)) = self.reader.check_access().await {
            return Err(problem.into());
        }

        let mut batch = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;

        // The changes before the first conflict are applied, like the lines before an invalid one.
        let mut planned = plan::of(self.call, &batch).await?;
        let valid = planned.iter().take_while(|planned| planned.conflict.is_none()).count();
        let conflict = planned.drain(valid..).next().and_then(|planned| planned.conflict);
        batch.truncate(valid);

        self.call.review.spend(&plan::findings(&batch, &planned))?;
        for ((client_id, _), planned) in batch.iter().zip(&planned) {
            self.tally.add(client_id, &planned.effects);
        }

        if !self.call.review.is_dry_run() {
            self.apply(&batch, planned.iter().map(|planned| planned.outcome)).await?;
        }

        conflict.map_or(Ok(()), |conflict| Err(DetailedProblem::new(INVALID, conflict)))
    }

    async fn apply(
        &mut self,
        batch: &Changes,
        planned: impl Iterator<Item = IdentityOutcome>,
    ) -> Result<(), DetailedProblem> {
        let call = self.call;
        let attempt = || call.in_runtime(call.deps.identities.change(batch.to_vec()));
        let (mut outcomes, is_retry) = with_retries(attempt).await.map_err(Problem::from)?;

        // A failed attempt may have been applied, so only the plan shows what a retried batch has changed.
        if is_retry {
            outcomes.iter_mut().zip(planned).for_each(|(outcome, planned)| *outcome = outcome.after_retry(planned));
        }

        let count = |wanted| outcomes.iter().filter(|outcome| **outcome == wanted).count() as u64;
        self.totals.created += count(IdentityOutcome::Created);
        self.totals.updated += count(IdentityOutcome::Updated);
        self.totals.unchanged += count(IdentityOutcome::Unchanged);

        effects::disconnect_excluded(call, batch, &outcomes).await?;
        effects::disconnect_replaced_keys(call, batch, &outcomes).await?;

        if let Some(at) = outcomes.iter().position(|outcome| *outcome == IdentityOutcome::TooManyProperties) {
            return Err(DetailedProblem::new(INVALID, plan::too_many_labels(&batch[at].0)));
        }

        if count(IdentityOutcome::Full) > 0 { Err(FULL.into()) } else { Ok(()) }
    }
}

/// Returns `None` for an empty line. The error never quotes a key.
fn parse_line(line: &[u8], client_id_bytes_max: usize) -> Result<Option<(ClientId, IdentityChange)>, String> {
    if line.len() > LINE_BYTES_MAX {
        return Err(format!("longer than {LINE_BYTES_MAX} bytes"));
    }

    let line = strip_bom(line).trim_ascii();
    if line.is_empty() {
        return Ok(None);
    }

    let given: api::GivenIdentity = serde_json::from_slice(line).map_err(|_| match serde_json::from_slice(line) {
        Ok(value) => {
            decode_json::<api::GivenIdentity>(&value).err().map_or("a field is repeated".into(), |e| e.to_string())
        }
        Err(error) => format!("invalid JSON at column {}; each line must be one JSON object", error.column()),
    })?;
    let client_id = new_client_id(given.client_id.as_deref().unwrap_or_default(), client_id_bytes_max)?;
    Ok(Some((client_id, into_change(given, Precondition::None, KeyUpdate::Initial)?)))
}

/// Downloads all device identities with their keys, in the format that an import accepts.
#[utoipa::path(
    get,
    path = "/api/v1/device-keys",
    responses((
        status = 200,
        description = "one identity per line; if the export fails partway, the connection is aborted",
        body = api::IdentityLines,
        content_type = "application/x-ndjson",
    )),
)]
pub(crate) async fn export(call: &Call<'_>, request: &mut Request) -> Result<Response<Body>, Problem> {
    body::ignore(request).await?;
    call.record_audit(AuditAction::ReadDeviceKeys, "", "all identities").await?;
    let (sender, receiver) = mpsc::channel(BUFFERED_PAGES_MAX);
    // The task exits when the export is complete or the response is dropped.
    let _task = call.deps.runtime.spawn(send_pages(Arc::clone(&call.deps.identities), sender));
    let body = download::while_authorized(call, call.transfer_reader(request), receiver);

    Ok(uncached_response(StatusCode::OK, JSON_LINES, Bytes::new()).set_body(body))
}

async fn send_pages(store: Arc<dyn DeviceIdentities>, sender: mpsc::Sender<Result<Bytes, StreamTruncated>>) {
    for partition in (0..store.partitions()).map(PartitionId) {
        let mut after = Some(String::new());
        while let Some(from) = after.take() {
            let query = IdentityPageQuery { after: from, limit: EXPORT_PAGE_SIZE, ..IdentityPageQuery::default() };
            let Ok(page) = store.page(partition, query).await else {
                return drop(sender.send(Err(StreamTruncated)).await);
            };

            after = page.identities.last().filter(|_| page.has_more).map(|(last, _)| last.as_str().to_owned());
            let mut lines = Vec::new();
            for (client_id, identity) in page.identities {
                lines.extend(serde_json::to_vec(&with_keys(&client_id, identity)).unwrap_or_default());
                lines.push(b'\n');
            }

            // An empty chunk would end a chunked response.
            if !lines.is_empty() && sender.send(Ok(lines.into())).await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_test_fuzzing::{Target, run, shape};

    const KEY: &str = "c2VjcmV0LXNlY3JldC1zZWNyZXQ=";

    #[test]
    fn fuzzed_import_lines_are_identities_or_errors_that_hide_the_key() {
        let line = format!(
            r#"{{"client_id":"a","primary_key":"{KEY}","enabled":true,"properties":[{{"name":"n","value":"v"}}]}}"#
        );
        assert!(matches!(parse_line(line.as_bytes(), 23), Ok(Some(_))));

        let target =
            Target { name: "fuzzed_import_lines", examples: &[line.into_bytes()], bytes_max: 300, cases: 20_000 };
        run(target, |input| match parse_line(input, 23) {
            // A field name is quoted, and a mutation can turn the key into one.
            Err(error) if error.contains(KEY) && !error.contains("unknown") => Err(error),
            Err(error) => Ok(shape(error.split(':').next().map(str::len))),
            Ok(change) => Ok(shape(change.map(|(client_id, _)| client_id.as_str().len()))),
        });
    }
}
