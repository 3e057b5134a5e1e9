//! The endpoints of data integration, apart from the settings, which are resources.

pub(super) mod blocking;
pub(super) mod connection_test;
pub(super) mod history;
pub(super) mod resync;
pub(super) mod rules;
pub(super) mod source_dead_letters;
pub(super) mod status;
pub(super) mod trace;

use crate::{call::Call, payloads::PayloadAccess};
use actix_http::StatusCode;
use rollcall_api_model as api;
use rollcall_http_gateway::{error_response::Problem, in_runtime::InRuntime, request::parameters::Parameters};
use rollcall_resources::integration::IntegrationError;
use rollcall_types::{Message, Record};
use std::pin::pin;

const LIMIT_DEFAULT: u64 = 100;
const LIMIT_MAX: u64 = 1_000;

fn record_response(
    payloads: &PayloadAccess,
    Record { id, client_id, username, address, message }: Record,
) -> api::Record {
    api::Record {
        id: id.to_string(),
        at: id.time().unix_ms(),
        client_id: client_id.to_string(),
        username: username.to_string(),
        address: address.to_string(),
        message: payloads.show(Message::clone(&message)),
    }
}

fn limit(parameters: &Parameters<'_>) -> Result<usize, Problem> {
    let limit = parameters.number("limit", 1..=LIMIT_MAX, "limit must be an integer from 1 to 1000")?;
    Ok(limit.unwrap_or(LIMIT_DEFAULT) as usize)
}

/// Runs a request that queries the inbox groups and may read spools.
pub(super) async fn run<T>(
    call: &Call<'_>,
    future: impl Future<Output = Result<T, IntegrationError>>,
) -> Result<T, Problem> {
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let future = pin!(future);
    InRuntime { runtime: &call.deps.runtime, future }.await.map_err(|error| match error {
        IntegrationError::NotFound => {
            Problem::new(StatusCode::NOT_FOUND, "unknown_resource", "there is no sink or source with this name")
        }
        IntegrationError::HistoryOff => Problem::new(
            StatusCode::NOT_FOUND,
            "history_off",
            "this history is not recorded; switch it on with PUT /api/v1/history/default",
        ),
        IntegrationError::InvalidCursor => Problem::BAD_CURSOR,
        IntegrationError::NotBlocking => blocking::NOT_BLOCKING,
        IntegrationError::TooManyTests => {
            Problem::unavailable("busy", "too many connection tests are in progress; retry")
        }
        IntegrationError::NoStatusRule => Problem::new(
            StatusCode::CONFLICT,
            "no_status_rule",
            "no enabled rules send $events/client_connected, $events/client_disconnected or alerts to this sink",
        ),
        IntegrationError::TargetUnavailable => Problem::unavailable(
            "target_unavailable",
            "the record may be written already; skip it when the database is available",
        ),
        IntegrationError::ChangePending => crate::resources::problems::CHANGE_PENDING,
        IntegrationError::Unavailable => {
            Problem::unavailable("no_quorum", "an inbox group did not respond in time; retry")
        }
    })
}
