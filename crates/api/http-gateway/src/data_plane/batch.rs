//! `POST /client-ids/status`: queries the status of many clients. The batch succeeds or fails as a whole.

use crate::{
    data_plane::context::Worker,
    error_response::Problem,
    in_runtime::InRuntime,
    request::{body, client_id_path::parse_client_id},
    response::{JSON, uncached_response},
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_contracts::{OnlineStatus, QuotaRefusal};
use rollcall_types::ClientId;
use serde::{Deserialize, Serialize};
use std::{borrow::Cow, collections::BTreeMap, pin::pin};

pub(crate) const BATCH_IDS_MAX: usize = 1000;
pub(crate) const BATCH_BODY_BYTES_MAX: usize = 1 << 20;

/// Typical size of one JSON result without its client id. Used to preallocate the response.
const RESULT_OVERHEAD_BYTES: usize = 112;

/// The error detail for a batch that is too large for the quota, so that retrying it unchanged cannot succeed.
const BATCH_EXCEEDS_QUOTA_ERROR: &str =
    "the batch has more client ids than this node's share of the quota allows per second; send smaller batches";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BatchRequest<'a> {
    #[serde(borrow)]
    client_ids: Vec<JsonString<'a>>,
}

/// A JSON string, borrowed from the request body unless it contains escapes.
#[derive(Deserialize)]
struct JsonString<'a>(#[serde(borrow)] Cow<'a, str>);

pub(crate) async fn handle(worker: &Worker, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let account = body::drain_on_error(worker.authorize(request).await, request).await?;
    let _permit = worker.batch_permits.try_acquire().ok_or(Problem::TOO_MANY_BATCHES)?;

    let body = body::read(request, BATCH_BODY_BYTES_MAX, Problem::BATCH_TOO_LARGE).await?;
    let batch = parse_request(&body)?;
    let client_ids = parse_client_ids(&batch, worker.client_id_bytes_max)?;

    charge(worker, client_ids.len())?;
    worker.visibility(&account, request).require_all(&client_ids).await?;

    let future = pin!(worker.deps.queries.statuses(client_ids));
    let statuses = InRuntime { runtime: &worker.deps.runtime, future }.await?;
    if statuses.len() != batch.client_ids.len() {
        // Results are matched to client ids by position, so they are unusable if the counts differ.
        return Err(Problem::from(rollcall_contracts::StatusError::NoQuorum));
    }

    Ok(batch_response(&batch.client_ids, &statuses))
}

/// Charges one query for each client id to the quota.
fn charge(worker: &Worker, id_count: usize) -> Result<(), Problem> {
    let cost = u32::try_from(id_count).unwrap_or(u32::MAX);
    worker.deps.admission.charge(cost).map_err(|refusal| match refusal {
        QuotaRefusal::OverQuota { .. } if cost > worker.deps.admission.max_single_charge() => {
            Problem::from(refusal).with_detail(BATCH_EXCEEDS_QUOTA_ERROR)
        }
        refusal => Problem::from(refusal),
    })
}

/// Parses the body as JSON regardless of `Content-Type`, because `curl -d` and many libraries label every body as a
/// form.
fn parse_request(body: &[u8]) -> Result<BatchRequest<'_>, Problem> {
    // Validate UTF-8 once for the whole body, instead of once per client id.
    let text = std::str::from_utf8(body::strip_bom(body)).map_err(|_| Problem::BAD_JSON)?;
    serde_json::from_str(text).map_err(|error| match error.classify() {
        serde_json::error::Category::Data => Problem::BAD_BATCH,
        _ => Problem::BAD_JSON,
    })
}

fn parse_client_ids(batch: &BatchRequest<'_>, bytes_max: usize) -> Result<Vec<ClientId>, Problem> {
    if batch.client_ids.is_empty() {
        return Err(Problem::NO_CLIENT_IDS);
    }

    if batch.client_ids.len() > BATCH_IDS_MAX {
        return Err(Problem::TOO_MANY_CLIENT_IDS);
    }

    // Collecting into a `Result` loses the size hint and would reallocate repeatedly.
    let mut ids = Vec::with_capacity(batch.client_ids.len());
    for (position, JsonString(id)) in batch.client_ids.iter().enumerate() {
        ids.push(parse_client_id(id, bytes_max).map_err(|error| Problem::from(error).with_position(position))?);
    }

    Ok(ids)
}

/// Builds the JSON response by hand. For 1000 ids, a serializer that checks the six field names for escapes each time
/// takes longer than the rest of the request. The suffix shared by all ids of a partition is formatted once and copied.
fn batch_response(client_ids: &[JsonString<'_>], statuses: &[OnlineStatus]) -> Response<Bytes> {
    let id_bytes: usize = client_ids.iter().map(|JsonString(client_id)| client_id.len()).sum();
    let mut body = Vec::with_capacity(id_bytes + statuses.len() * RESULT_OVERHEAD_BYTES + 16);
    let mut suffixes = BTreeMap::new();

    body.extend_from_slice(b"{\"results\":[");
    for (position, (JsonString(client_id), status)) in client_ids.iter().zip(statuses).enumerate() {
        body.extend_from_slice(if position == 0 { b"{\"client_id\":" } else { b",{\"client_id\":" });
        match client_id {
            // A client id is borrowed only if it had no JSON escapes in the request, so it needs none in the response.
            Cow::Borrowed(unescaped) => {
                body.push(b'"');
                body.extend_from_slice(unescaped.as_bytes());
                body.push(b'"');
            }
            Cow::Owned(text) => write_json(&mut body, text),
        }

        let node = if status.online { status.node.as_ref() } else { None };
        body.extend_from_slice(if status.online { b",\"online\":true" } else { b",\"online\":false" });
        body.extend_from_slice(b",\"epoch\":");
        write_json(&mut body, &status.epoch.map(|epoch| epoch.0));
        body.extend_from_slice(b",\"node\":");
        write_json(&mut body, &node.map(|node| node.0.as_str()));

        let format_suffix = || format!(r#","partition":{},"index":{}}}"#, status.partition.0, status.index.0);
        let suffix = suffixes.entry((status.partition, status.index)).or_insert_with(format_suffix);
        body.extend_from_slice(suffix.as_bytes());
    }
    body.extend_from_slice(b"]}");

    uncached_response(StatusCode::OK, JSON, Bytes::from(body))
}

fn write_json(body: &mut Vec<u8>, value: &(impl Serialize + ?Sized)) {
    // Serializing strings and numbers into memory cannot fail.
    drop(serde_json::to_writer(body, value));
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_api_model::{StatusBatch, StatusBatchEntry, StatusBatchRequest};
    use rollcall_types::{Epoch, LogIndex, NodeName, PartitionId};

    #[test]
    fn the_request_and_the_response_equal_the_model() {
        let entry = |client_id: &str, online: bool, partition: u16| StatusBatchEntry {
            client_id: client_id.to_owned(),
            online,
            epoch: online.then_some(7),
            node: online.then(|| "n1".to_owned()),
            partition,
            index: 9,
        };

        let results = vec![entry("car/ü", true, 1), entry(r#"a"b\c"#, false, 2), entry("d", false, 1)];
        let status = |entry: &StatusBatchEntry| OnlineStatus {
            online: entry.online,
            partition: PartitionId(entry.partition),
            index: LogIndex(entry.index),
            epoch: entry.epoch.map(Epoch),
            node: entry.node.clone().map(NodeName),
        };

        let statuses: Vec<_> = results.iter().map(status).collect();
        let client_ids = results.iter().map(|entry| entry.client_id.clone()).collect();
        let request = serde_json::to_vec(&StatusBatchRequest { client_ids }).unwrap();

        let response = batch_response(&parse_request(&request).unwrap().client_ids, &statuses);

        assert_eq!(response.into_body(), serde_json::to_string(&StatusBatch { results }).unwrap());
    }
}
