//! Runs a rule's statement on a sample message, and lists the counters of all rules.

use crate::{
    call::Call,
    json_body::{body, with_cause},
    messaging::message::MessageRequest,
    resources::warning::WarningResponse,
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_http_gateway::{
    data_plane::publish::{new_message_id, validate_topic},
    error_response::Problem,
    request::client_id_path::parse_client_id,
    response::json,
};
use rollcall_resources::integration::{ClusterRuleCounts, RecordFields, RuleCounts, RuleOutput, RuleStatement};
use rollcall_types::Record;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::Arc;
use utoipa::ToSchema;

const BODY_ERROR: &str =
    "the body must be {\"sql\":\"SELECT …\",\"message\":{\"topic\":\"…\",\"payload\":\"…\"},\"username\":\"…\"}";
const INVALID_STATEMENT: Problem = Problem::invalid("invalid_statement", "the statement cannot be used");
const DEFAULT_CLIENT_ID: &str = "sample";

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RuleTest {
    sql: String,
    message: MessageRequest,
    /// The publisher's user name.
    #[serde(default)]
    username: String,
}

#[derive(Serialize, ToSchema)]
struct RuleTestResult {
    matched: bool,
    /// The clause that the message does not pass: `from` or `where`.
    rejected_by: Option<&'static str>,
    /// The JSON that sinks would get. Null if they would get the payload unchanged, or nothing.
    #[schema(value_type = Option<Object>)]
    output: Option<Value>,
    /// Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<WarningResponse>,
}

/// Runs a statement on a sample message. Nothing is published or stored.
#[utoipa::path(
    post,
    path = "/api/v1/rules/test",
    request_body = RuleTest,
    responses((status = 200, description = "success", body = RuleTestResult)),
)]
pub(crate) async fn test(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let RuleTest { sql, message, username } = body(request, BODY_ERROR).await?;
    let invalid = |cause: String| with_cause(request, INVALID_STATEMENT, &cause);
    let statement = RuleStatement::parse(&sql).map_err(|error| invalid(error.to_string()))?;
    let client_id =
        parse_client_id(message.client_id.as_deref().unwrap_or(DEFAULT_CLIENT_ID), call.worker.client_id_bytes_max)?;
    let message = Arc::new(message.into_message()?);
    validate_topic(&message.topic, call.worker.write_limits.publish)?;
    let address = call.caller.address().to_string().into();
    let record = Record { id: new_message_id(), client_id, username: username.into(), address, message };
    let evaluated =
        statement.matches_topic(&record.message.topic).then(|| statement.evaluate(&RecordFields::new(&record)));
    let (rejected_by, output) = match evaluated.transpose().map_err(|error| invalid(error.to_string()))? {
        None => (Some("from"), None),
        Some(RuleOutput::Filtered) => (Some("where"), None),
        Some(RuleOutput::Unchanged) => (None, None),
        Some(RuleOutput::Json(fields)) => (None, Some(fields.into())),
    };
    let warnings = statement.warnings().into_iter().map(WarningResponse::from).collect();
    Ok(json(StatusCode::OK, &RuleTestResult { matched: rejected_by.is_none(), rejected_by, output, warnings }))
}

#[derive(Serialize, ToSchema)]
struct RuleCounterList {
    rules: Vec<RuleCounters>,
    /// Members that did not respond. Their counts are missing from the sums.
    unanswered: Vec<String>,
}

#[derive(Serialize, ToSchema)]
struct RuleCounters {
    name: String,
    /// Messages that passed `FROM` and `WHERE`.
    matched: u64,
    /// Messages that passed `FROM` but not `WHERE`.
    filtered: u64,
    /// Messages for which the statement exceeded its work limit.
    failed: u64,
}

/// Lists the counters of all rules, summed over the nodes. Each node counts from its last start.
#[utoipa::path(
    get,
    path = "/api/v1/rule-counters",
    responses((status = 200, description = "success", body = RuleCounterList)),
)]
pub(crate) async fn counters(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let ClusterRuleCounts { rules, unanswered } = call.in_runtime(call.deps.integration.rule_counts()).await;
    let shown = |(name, RuleCounts { matched, filtered, failed })| RuleCounters { name, matched, filtered, failed };
    Ok(json(StatusCode::OK, &RuleCounterList { rules: rules.into_iter().map(shown).collect(), unanswered }))
}
