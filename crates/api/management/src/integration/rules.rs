//! Runs a rule's statement on a sample message, and lists the counters of all rules.

use crate::{
    call::Call,
    json_body::{body, with_cause},
    messaging::message::into_message,
    resources::warning::warning_response,
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_http_gateway::{
    data_plane::publish::{new_message_id, validate_topic},
    error_response::Problem,
    request::client_id_path::parse_client_id,
    response::json,
};
use rollcall_resources::integration::{
    ClusterRuleCounts, RuleCounts, RuleDialect, RuleStatement, SampleResult, sample_topic, test_statement,
};
use rollcall_types::Record;
use std::sync::Arc;

const BODY_ERROR: &str =
    "the body must be {\"sql\":\"SELECT …\",\"message\":{\"topic\":\"…\",\"payload\":\"…\"},\"username\":\"…\"}";
const INVALID_STATEMENT: Problem = Problem::invalid("invalid_statement", "the statement cannot be used");
const SAMPLE_FAILED: Problem = Problem::invalid("invalid_statement", "the rule would skip this message");
const DEFAULT_CLIENT_ID: &str = "sample";

/// Runs a statement on a sample message. Nothing is published or stored.
#[utoipa::path(
    post,
    path = "/api/v1/rules/test",
    request_body = api::RuleTest,
    responses((status = 200, description = "success", body = api::RuleTestResult)),
)]
pub(crate) async fn test(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let api::RuleTest { sql, dialect, mut message, username } = body(request, BODY_ERROR).await?;
    let invalid = |cause: String| with_cause(request, INVALID_STATEMENT, &cause);
    let dialect = dialect.map(|name| serde_json::from_value::<RuleDialect>(name.into())).transpose();
    let dialect = dialect.map_err(|_| invalid("dialect: must be rollcall, emqx or aws".to_owned()))?;
    let has_client_id = message.client_id.is_some();
    let statement = RuleStatement::compile(&sql, dialect, "").map_err(|error| invalid(error.to_string()))?;

    let client_id =
        parse_client_id(message.client_id.as_deref().unwrap_or(DEFAULT_CLIENT_ID), call.worker.client_id_bytes_max)?;
    let sample_topic = message.topic.is_empty().then(|| sample_topic(&statement));
    message.topic = sample_topic.clone().unwrap_or(message.topic);

    let message = Arc::new(into_message(message)?);
    validate_topic(&message.topic, call.worker.write_limits.publish)?;

    let address = call.caller.address().to_string().into();
    let record = Record { id: new_message_id(), client_id, username: username.into(), address, message };
    let SampleResult { rejected_by, records, event: sample_payload, warnings } =
        test_statement(&statement, record, has_client_id)
            .map_err(|error| with_cause(request, SAMPLE_FAILED, &error.to_string()))?;
    let output = records.first().filter(|first| first.is_object()).cloned();
    let outputs = if records.len() == 1 && output.is_some() { Vec::new() } else { records };

    let rejected_by = rejected_by.map(str::to_owned);
    let warnings = warnings.into_iter().map(warning_response).collect();
    let matched = rejected_by.is_none();
    let result = api::RuleTestResult { matched, rejected_by, output, outputs, sample_topic, sample_payload, warnings };
    Ok(json(StatusCode::OK, &result))
}

/// Lists the counters of all rules, summed over the nodes. Each node counts from its last start.
#[utoipa::path(
    get,
    path = "/api/v1/rule-counters",
    responses((status = 200, description = "success", body = api::RuleCounterList)),
)]
pub(crate) async fn counters(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let ClusterRuleCounts { rules, unanswered } = call.in_runtime(call.deps.integration.rule_counts()).await;
    let shown = |(name, RuleCounts { matched, filtered, failed, last_error })| api::RuleCounters {
        name,
        matched,
        filtered,
        failed,
        last_error: last_error.map(|(_, cause)| call.payloads().show_error(cause)),
    };

    Ok(json(StatusCode::OK, &api::RuleCounterList { rules: rules.into_iter().map(shown).collect(), unanswered }))
}
