//! The endpoints that search the subscriptions of all clients, and list the slow subscribers.

use super::{
    parameters::{choice, cursor, limit, text, window},
    run,
};
use crate::{call::Call, counted_page::CountedPage, node_names::NodeNames};
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::{FoundSubscription, FoundSubscriptions, SlowSubscriber, SlowSubscribers};
use rollcall_contracts::{NodeSearchResult, SubscriptionSearch, SubscriptionSort};
use rollcall_http_gateway::{
    error_response::Problem,
    request::parameters::{BadParameter, Parameters},
    response::json,
};
use rollcall_types::check_topic_name;

const PARAMETERS: &[&str] = &["text", "filter", "topic", "sort", "order", "after", "limit"];
const PARAMETER_ERROR: &str =
    "unknown query parameter; valid parameters are text, filter, topic, sort, order, after and limit";
const SORTS: &[(&str, SubscriptionSort)] =
    &[("filter", SubscriptionSort::Filter), ("client_id", SubscriptionSort::ClientId)];
const TOPIC_ERROR: &str = "topic must be a topic name without wildcards; use filter to search for a topic filter";

const SLOW_PARAMETERS: &[&str] = &["min_delay_ms", "limit", "cursor"];
const SLOW_PARAMETER_ERROR: &str = "unknown query parameter; valid parameters are min_delay_ms, limit and cursor";
const MIN_DELAY_MS_DEFAULT: u64 = 500;

/// Searches, sorts and counts the subscriptions of all clients, connected or not.
#[utoipa::path(
    get,
    path = "/api/v1/search/subscriptions",
    params(
        ("text" = Option<String>, Query, description = "only subscriptions whose filter or client id contains this text, ignoring case"),
        ("filter" = Option<String>, Query, description = "only subscriptions to exactly this topic filter"),
        ("topic" = Option<String>, Query, description = "only subscriptions whose filter matches this topic name"),
        ("sort" = Option<String>, Query, description = "filter (default) or client_id"),
        ("order" = Option<String>, Query, description = "asc (default) or desc"),
        ("after" = Option<String>, Query, description = "the `next` value from the previous page"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000),
    ),
    responses((status = 200, description = "success", body = FoundSubscriptions)),
)]
pub(crate) async fn find(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let given = Parameters::parse_known(call.query.as_deref(), PARAMETERS, PARAMETER_ERROR)?;
    given.get("topic").map(check_topic_name).transpose().map_err(|_| BadParameter::Invalid(TOPIC_ERROR))?;

    let search = SubscriptionSearch {
        text: text(&given)?,
        filter: given.get("filter").map(str::to_owned),
        topic: given.get("topic").map(str::to_owned),
        sort: choice(given.get("sort"), SORTS, "sort must be filter or client_id")?.unwrap_or_default(),
    };

    let window = window(&given)?;
    let diagnostics = call.deps.diagnostics.clone();
    let NodeSearchResult { page, unresponsive_nodes } =
        run(call, async move { diagnostics.search_subscriptions(search, window).await }).await??;
    let names = NodeNames::new(call);
    let rows = page.rows.into_iter().map(|found| FoundSubscription {
        client_id: found.client_id.as_str().to_owned(),
        node: found.is_connected.then(|| names.node_name(found.node)),
        filter: found.filter,
        qos: found.qos as u8,
        condition: found.condition,
        active: !found.is_suspended,
    });

    let response = FoundSubscriptions {
        subscriptions: rows.collect(),
        total: page.total,
        next: cursor(&given, page.next),
        unanswered: unresponsive_nodes.into_iter().map(|node| names.node_name(Some(node))).collect(),
    };

    Ok(json(StatusCode::OK, &response))
}

/// Lists the connected clients whose messages wait longest.
#[utoipa::path(
    get,
    path = "/api/v1/slow-subscribers",
    params(
        ("min_delay_ms" = Option<u64>, Query, minimum = 1, description = "the shortest delay that counts as slow; 500 by default"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000),
        ("cursor" = Option<String>, Query, description = "the `cursor` value from the previous page"),
    ),
    responses((status = 200, description = "success", body = SlowSubscribers)),
)]
pub(crate) async fn slow(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let given = Parameters::parse_known(call.query.as_deref(), SLOW_PARAMETERS, SLOW_PARAMETER_ERROR)?;
    let delay_ms = given.number("min_delay_ms", 1..=u64::MAX, "min_delay_ms must be a positive integer")?;
    let delay_ms = delay_ms.unwrap_or(MIN_DELAY_MS_DEFAULT);
    let wanted = CountedPage::new(&given, limit(&given)?)?;
    let diagnostics = call.deps.diagnostics.clone();
    let NodeSearchResult { page, unresponsive_nodes } =
        run(call, async move { diagnostics.delayed_subscribers(delay_ms, wanted.rows_to_read()).await }).await?;

    let names = NodeNames::new(call);
    let (rows, cursor) = wanted.cut(page.rows);
    let rows = rows.map(|found| SlowSubscriber {
        client_id: found.client_id.as_str().to_owned(),
        node: names.node_name(found.node),
        delay_ms: found.delay_ms,
        queued_messages: found.queued_messages,
        in_flight: found.in_flight,
        dropped_messages: found.dropped_messages,
    });

    let unanswered = unresponsive_nodes.into_iter().map(|node| names.node_name(Some(node))).collect();
    Ok(json(StatusCode::OK, &SlowSubscribers { subscribers: rows.collect(), total: page.total, cursor, unanswered }))
}
