//! Searches the message history and a client's connection history.

use super::{limit, record_response, run};
use crate::{call::Call, json_body::with_cause};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_contracts::filter_matches;
use rollcall_expression::Condition;
use rollcall_http_gateway::{
    error_response::Problem,
    request::{
        client_id_path::parse_client_id,
        parameters::{BadParameter, Parameters},
    },
    response::json,
};
use rollcall_resources::integration::{HistoryQuery, RecordFields};
use rollcall_types::{MessageId, Record, check_topic_filter};
use std::sync::Arc;

const MESSAGE_PARAMETERS: &[&str] = &["topic", "client_id", "where", "from", "to", "order", "cursor", "limit"];
const CONNECTION_PARAMETERS: &[&str] = &["from", "to", "cursor", "limit"];
const NO_SUCH_MESSAGE: Problem = Problem::new(
    StatusCode::NOT_FOUND,
    "unknown_message",
    "the history has no message with this id, which is 32 hexadecimal digits",
);

fn query(
    parameters: &Parameters<'_>,
    filter: impl Fn(&Record) -> bool + Send + Sync + 'static,
) -> Result<HistoryQuery, Problem> {
    let time = |name| parameters.number(name, 0..=u64::MAX, "from and to must be Unix times in milliseconds");
    let from_ms = time("from")?.unwrap_or(0);
    let to_ms = time("to")?.unwrap_or(u64::MAX);
    if from_ms > to_ms {
        return Err(Problem::invalid("invalid_time_range", "from is later than to"));
    }

    let newest_first = match parameters.get("order") {
        None | Some("asc") => false,
        Some("desc") => true,
        Some(_) => return Err(BadParameter::Invalid("order must be asc or desc").into()),
    };

    let cursor = parameters.get("cursor").map(str::to_owned);
    Ok(HistoryQuery { from_ms, to_ms, filter: Arc::new(filter), newest_first, cursor, limit: limit(parameters)? })
}

/// Searches the message history, by default oldest first.
#[utoipa::path(
    get,
    path = "/api/v1/messages",
    params(
        ("topic" = Option<String>, Query, description = "a topic filter"),
        ("client_id" = Option<String>, Query, description = "the publisher"),
        ("where" = Option<String>, Query, description = "a condition, as in a rule"),
        ("from" = Option<u64>, Query),
        ("to" = Option<u64>, Query),
        ("order" = Option<String>, Query, description = "asc (default) or desc"),
        ("cursor" = Option<String>, Query),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000),
    ),
    responses((status = 200, description = "success", body = api::Messages)),
)]
pub(crate) async fn messages(call: &Call<'_>, request: &Request) -> Result<Response<Bytes>, Problem> {
    let unknown =
        "unknown query parameter; valid parameters are topic, client_id, where, from, to, order, cursor and limit";
    let parameters = Parameters::parse_known(call.query.as_deref(), MESSAGE_PARAMETERS, unknown)?;
    let [topic, client_id] = ["topic", "client_id"].map(|name| parameters.get(name).map(str::to_owned));
    if topic.as_deref().is_some_and(|filter| check_topic_filter(filter).is_err()) {
        return Err(Problem::bad_topic("topic must be a valid topic filter; encode # as %23 and + as %2B"));
    }

    let invalid = |error| {
        with_cause(request, Problem::invalid("invalid_condition", "correct the parameter where"), &format!("{error}"))
    };
    let condition = parameters.get("where").map(Condition::parse).transpose().map_err(invalid)?;
    let payloads = call.payloads();
    if condition.is_some() {
        payloads.require_for_condition(topic.as_deref().unwrap_or("#"))?;
    }

    // Without a topic, the search also covers the topics under `$`, which `#` does not.
    let readable = payloads.clone();
    let passes = move |condition: &Condition, record: &Record| {
        readable.allows(&record.message.topic) && condition.is_true(&RecordFields::new(record))
    };
    let filter = move |record: &Record| {
        topic.as_deref().is_none_or(|filter| filter_matches(filter, &record.message.topic))
            && client_id.as_deref().is_none_or(|id| id == record.client_id.as_str())
            && condition.as_ref().is_none_or(|condition| passes(condition, record))
    };

    let query = query(&parameters, filter)?;
    let mut records_begin_at = None;
    if query.cursor.is_none() {
        let begin_ms = run(call, call.deps.integration.messages_begin_ms()).await?;
        records_begin_at = (query.from_ms < begin_ms).then_some(begin_ms);
    }

    let page = run(call, call.deps.integration.messages(query)).await?;
    let messages = page.items.into_iter().map(|record| record_response(&payloads, record)).collect();
    Ok(json(StatusCode::OK, &api::Messages { messages, next: page.next, records_begin_at }))
}

/// Returns one message from the history.
#[utoipa::path(
    get,
    path = "/api/v1/messages/{id}",
    params(("id" = String, Path)),
    responses((status = 200, description = "success", body = api::Record)),
)]
pub(crate) async fn message(call: &Call<'_>, id: &str) -> Result<Response<Bytes>, Problem> {
    Ok(json(StatusCode::OK, &record_response(&call.payloads(), find(call, id).await?)))
}

pub(super) async fn find(call: &Call<'_>, id: &str) -> Result<Record, Problem> {
    let id = MessageId::parse(id).ok_or(NO_SUCH_MESSAGE)?;
    let filter = Arc::new(move |record: &Record| record.id == id);
    let query = HistoryQuery {
        from_ms: id.time().unix_ms(),
        to_ms: id.time().unix_ms(),
        filter,
        newest_first: false,
        cursor: None,
        limit: 1,
    };
    let mut page = run(call, call.deps.integration.messages(query)).await?;
    match page.items.pop() {
        Some(record) => Ok(record),
        None if page.next.is_some() => {
            Err(Problem::unavailable("no_quorum", "the search did not finish in time; retry"))
        }
        None => Err(NO_SUCH_MESSAGE),
    }
}

/// Lists a client's connects and disconnects, with its share of time online.
#[utoipa::path(
    get,
    path = "/api/v1/clients/{client_id}/connections",
    params(
        ("client_id" = String, Path),
        ("from" = Option<u64>, Query),
        ("to" = Option<u64>, Query),
        ("cursor" = Option<String>, Query),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000),
    ),
    responses((status = 200, description = "success", body = api::Connections)),
)]
pub(crate) async fn connections(call: &Call<'_>, client_id: &str) -> Result<Response<Bytes>, Problem> {
    let client_id = parse_client_id(client_id, call.worker.client_id_bytes_max)?;
    let unknown = "unknown query parameter; valid parameters are from, to, cursor and limit";
    let parameters = Parameters::parse_known(call.query.as_deref(), CONNECTION_PARAMETERS, unknown)?;
    let history = run(call, call.deps.integration.connections(&client_id, query(&parameters, |_| true)?)).await?;
    let events =
        history.events.items.iter().filter_map(|record| serde_json::from_slice(&record.message.payload).ok()).collect();

    let (covered_ms, online_ms) = history.covered_and_online_ms.unzip();
    let online_share = history.covered_and_online_ms.map(|(covered, online)| online as f64 / covered as f64);
    Ok(json(
        StatusCode::OK,
        &api::Connections {
            events,
            next: history.events.next,
            records_begin_at: history.begin_ms,
            covered_ms,
            online_ms,
            online_share,
        },
    ))
}
