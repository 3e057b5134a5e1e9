//! The endpoint that lists recent denials and their reasons.

use crate::{call::Call, counted_page::CountedPage, node_names::NodeNames};
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::{Refusal, Refusals};
use rollcall_contracts::{REFUSAL_HISTORY_MAX, RefusalQuery, RefusalRecord};
use rollcall_http_gateway::{
    error_response::Problem,
    request::parameters::{Parameters, query_client_id},
    response::json,
};
use rollcall_types::{CLIENT_ID_BYTES_MAX, NodeId};

const LIMIT_DEFAULT: u16 = 100;
const PARAMETERS: &[&str] = &["text", "client_id", "limit", "cursor"];
const UNKNOWN_PARAMETER_ERROR: &str = "unknown query parameter; valid parameters are text, client_id, limit and cursor";

pub(super) fn refusal_response((node, record): (Option<NodeId>, RefusalRecord), names: &NodeNames) -> Refusal {
    let RefusalRecord { refusal, detail } = record;

    // A sign-in is recorded with a placeholder for the port.
    let address = match refusal.address.strip_suffix(":0") {
        Some(host) if refusal.cause == "sign_in" => host.trim_matches(['[', ']']).to_owned(),
        _ => refusal.address,
    };

    Refusal {
        at: refusal.at_ms,
        times: refusal.times,
        node: names.node_name(node),
        address,
        client_id: refusal.client_id,
        username: refusal.username,
        cause: refusal.cause,
        why: refusal.why,
        action: detail.action.name().to_owned(),
        code: detail.code,
        topic: detail.topic,
        rule: detail.rule,
    }
}

/// Lists recently denied connects, wills, publishes, subscriptions and packets on all nodes, newest first.
#[utoipa::path(
    get,
    path = "/api/v1/refusals",
    params(("text" = Option<String>, Query, description = "only entries whose client id, user name, address or topic contains this text"), ("client_id" = Option<String>, Query, description = "only entries with exactly this client id"), ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000), ("cursor" = Option<String>, Query, description = "the `cursor` value from the previous page")),
    responses((status = 200, description = "success", body = Refusals)),
)]
pub(super) async fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let parameters = Parameters::parse_known(call.query.as_deref(), PARAMETERS, UNKNOWN_PARAMETER_ERROR)?;
    let limit = parameters
        .number("limit", 1..=REFUSAL_HISTORY_MAX as u64, "limit must be an integer from 1 to 1000")?
        .and_then(|limit| u16::try_from(limit).ok());
    let page = CountedPage::new(&parameters, limit.unwrap_or(LIMIT_DEFAULT))?;

    // The configured length limit does not apply: an id may have been rejected for exceeding it.
    let client_id = query_client_id(call.query.as_deref(), CLIENT_ID_BYTES_MAX)?;
    let query = RefusalQuery {
        text: parameters.get("text").unwrap_or_default().to_owned(),
        client_id: client_id.map(|id| id.as_str().to_owned()),
        limit: page.rows_to_read().into(),
    };

    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let found = call.in_runtime(call.deps.refusals.refusals(&query)).await;
    let names = NodeNames::new(call);
    let (records, cursor) = page.cut(found.refusals);
    let refusals = records.map(|record| refusal_response(record, &names)).collect();
    let unanswered = names.missing(&found.unresponsive_nodes);
    Ok(json(StatusCode::OK, &Refusals { refusals, cursor, unanswered }))
}
