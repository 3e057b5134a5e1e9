//! The endpoint that searches the persistent sessions.

use super::{
    parameters::{BOOLEANS, choice, cursor, text, window},
    run,
};
use crate::{call::Call, messaging::sessions::session_response};
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::FoundSessions;
use rollcall_contracts::{SessionSearch, SessionSort};
use rollcall_http_gateway::{error_response::Problem, request::parameters::Parameters, response::json};

const PARAMETERS: &[&str] = &["text", "connected", "sort", "order", "after", "limit"];
const PARAMETER_ERROR: &str =
    "unknown query parameter; valid parameters are text, connected, sort, order, after and limit";
const SORTS: &[(&str, SessionSort)] = &[
    ("client_id", SessionSort::ClientId),
    ("subscriptions", SessionSort::Subscriptions),
    ("queued_messages", SessionSort::QueuedMessages),
    ("queued_bytes", SessionSort::QueuedBytes),
    ("dropped_messages", SessionSort::DroppedMessages),
    ("expires", SessionSort::Expiry),
];
const SORT_ERROR: &str =
    "sort must be client_id, subscriptions, queued_messages, queued_bytes, dropped_messages or expires";

/// Searches, sorts and counts the persistent sessions.
#[utoipa::path(
    get,
    path = "/api/v1/search/sessions",
    params(
        ("text" = Option<String>, Query, description = "only sessions whose client id or user name contains this text, ignoring case"),
        ("connected" = Option<bool>, Query, description = "only sessions with (true) or without (false) a connection"),
        ("sort" = Option<String>, Query, description = "client_id (default), subscriptions, queued_messages, queued_bytes, dropped_messages or expires"),
        ("order" = Option<String>, Query, description = "asc (default) or desc"),
        ("after" = Option<String>, Query, description = "the `next` value from the previous page"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000),
    ),
    responses((status = 200, description = "success", body = FoundSessions)),
)]
pub(crate) async fn find(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let given = Parameters::parse_known(call.query.as_deref(), PARAMETERS, PARAMETER_ERROR)?;
    let search = SessionSearch {
        text: text(&given)?,
        connected: choice(given.get("connected"), BOOLEANS, "connected must be true or false")?,
        sort: choice(given.get("sort"), SORTS, SORT_ERROR)?.unwrap_or_default(),
    };

    let window = window(&given)?;
    let diagnostics = call.deps.diagnostics.clone();
    let page = run(call, async move { diagnostics.search_sessions(search, window).await }).await??;
    let sessions = page.rows.into_iter().map(session_response).collect();
    Ok(json(StatusCode::OK, &FoundSessions { sessions, total: page.total, next: cursor(&given, page.next) }))
}
