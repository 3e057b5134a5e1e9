//! `POST /clients/{client-id}/call`: sends a message to one client, and waits for its PUBACK or reply.

mod access;
mod options;

pub use access::CallAuthority;
pub use options::CallOptions;

use crate::{
    call_limit::Exceeded,
    config::Dependencies,
    connection_limit::Connection,
    data_plane::{
        call::access::{CallerAccess, SUBSCRIBE_WAIT_MS, denied},
        context::Worker,
        publish::{publisher, read_payload},
    },
    error_response::Problem,
    in_runtime::InRuntime,
    message_json::message_response,
    request::{
        acting_client, authentication::authenticate_writer, body, client_id_path::decode_segment,
        parameters::query_client_id,
    },
    response::json,
    route::{Route, call_segment},
};
use actix_http::{Request, Response, StatusCode, Version};
use bytes::Bytes;
use futures_util::future::OptionFuture;
use rollcall_api_model::{CallResult, CallState};
use rollcall_contracts::{AuthError, CallFailure, CallOutcome, DeviceCall, HttpPublisher, payload_and_property_bytes};
use rollcall_types::ClientId;
use std::{pin::pin, rc::Rc, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// The delay between the attempts of a waiting call doubles within these bounds.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(2);
const RETRY_DELAY_MAX: Duration = Duration::from_millis(500);
/// Lets a caller with very short calls finish one password check, whose result is then cached.
const AUTHENTICATION_TIMEOUT_MIN: Duration = Duration::from_millis(500);

const TOO_MANY_CALLS: Problem = Problem::unavailable(
    "too_many_calls",
    "this node has reached limits.pending_calls; retry later or use another node",
);
const TOO_MANY_BYTES: &str = "the calls pending on this node hold 256 MiB; retry later or use another node";
const TOO_MANY_CONNECTIONS: &str = "calls hold three quarters of the connections that this port can have; use another \
    node or HTTP/2, or raise the limit of open files";

/// Ends a caller's checks at the call's deadline. Under overload, a password check can queue for longer.
pub async fn authorize_with_timeout<T>(
    received_at: Instant,
    timeout: Option<Duration>,
    checks: impl Future<Output = Result<T, Problem>>,
) -> Result<T, Problem> {
    let Some(timeout) = timeout else { return checks.await };
    let deadline = received_at + timeout.max(AUTHENTICATION_TIMEOUT_MIN);
    timeout_at(deadline, checks).await.unwrap_or_else(|_| Err(Problem::from(AuthError::Busy)))
}

pub(crate) async fn handle(worker: &Worker, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let received_at = Instant::now();
    let (from, client_id, mut options) =
        body::drain_on_error(check_call_head(worker, request, received_at).await, request).await?;
    options.payload = read_payload(&worker.write_limits, request).await?.0;

    let checks = acting_client::authorize(&worker.deps, request, &from.account, &from.client_id);
    authorize_with_timeout(received_at, options.timeout().ok(), checks).await?;

    let result = worker.call_device(request, received_at, &from, CallAuthority::Policies, client_id, options).await?;
    let status = match result.reason {
        None => StatusCode::OK,
        Some(_) if result.result == CallState::NotSent => StatusCode::CONFLICT,
        Some(_) => StatusCode::GATEWAY_TIMEOUT,
    };

    Ok(json(status, &result))
}

async fn check_call_head(
    worker: &Worker,
    request: &Request,
    received_at: Instant,
) -> Result<(HttpPublisher, ClientId, CallOptions), Problem> {
    let options = CallOptions::parse(request.uri().query());
    let timeout = options.as_ref().ok().and_then(|options| options.timeout().ok());
    let checks = async {
        let account = authenticate_writer(&worker.deps, request, Route::Call).await?;
        let client_id = decode_segment(call_segment(request.path()).unwrap_or_default(), worker.client_id_bytes_max)?;
        let options = options?;
        let calling_as = query_client_id(request.uri().query(), worker.client_id_bytes_max)?;
        let from = publisher(&worker.deps, request, account, calling_as)?;
        Ok((from, client_id, options))
    };

    authorize_with_timeout(received_at, timeout, checks).await
}

impl Worker {
    /// Runs a call until it ends or the caller disconnects. An error means that nothing was sent.
    pub async fn call_device(
        &self,
        request: &mut Request,
        received_at: Instant,
        from: &HttpPublisher,
        authority: CallAuthority,
        client_id: ClientId,
        options: CallOptions,
    ) -> Result<CallResult, Problem> {
        let id = from.message_id;
        let limits = &self.write_limits;
        let metrics = &self.request_metrics;
        let deadline = received_at + options.timeout()?;
        let subscribe_wait_ms = if options.wait { SUBSCRIBE_WAIT_MS } else { 0 };
        let public_id = options.new_id(id);
        let message = Arc::new(options.into_message(&public_id, limits.publish)?);

        let reject = |detail: &'static str| {
            metrics.device_calls_rejected.increment(1);
            TOO_MANY_CALLS.with_detail(detail)
        };

        let slot = match limits.calls.try_acquire(&from.account.username, payload_and_property_bytes(&message)) {
            Ok(slot) => slot,
            Err(Exceeded::Calls) => return Err(reject(TOO_MANY_CALLS.detail())),
            Err(Exceeded::Bytes) => return Err(reject(TOO_MANY_BYTES)),
        };

        let reset = body::stream_reset(request.take_payload());
        let connection = request.conn_data::<Rc<Connection>>();
        let _hold = match connection.filter(|_| request.version() < Version::HTTP_2) {
            Some(connection) => {
                Some(connection.try_hold(slot.may_use_reserve).ok_or_else(|| reject(TOO_MANY_CONNECTIONS))?)
            }
            None => None,
        };

        let _pending = metrics.track_device_call();

        let call = DeviceCall { id, client_id, message, subscribe_wait_ms, is_retry: false };
        let access = CallerAccess::new(self, request, authority, from);
        let visible = self.visibility(&from.account, request).require(&call.client_id, None);
        timeout_at(deadline, visible).await.map_err(|_| Problem::not_applied(false))??;

        let future = pin!(attempt_call(&self.deps, &access, call, deadline));
        let attempts = InRuntime { runtime: &self.deps.runtime, future };
        let closed = OptionFuture::from(connection.map(|connection| connection.input_closed()));
        let outcome = tokio::select! {
            biased;
            () = reset => CallOutcome::Unknown(CallFailure::Cancelled),
            Some(()) = closed => CallOutcome::Unknown(CallFailure::Cancelled),
            outcome = attempts => outcome?,
        };

        metrics.record_device_call(&outcome);
        Ok(call_result(public_id, outcome))
    }
}

fn call_result(id: String, outcome: CallOutcome) -> CallResult {
    let (state, failure, reply) = match outcome {
        CallOutcome::NotSent(failure) => (CallState::NotSent, Some(failure), None),
        CallOutcome::Acknowledged => (CallState::Acknowledged, None, None),
        CallOutcome::Answered(reply) => (CallState::Answered, None, Some(Arc::unwrap_or_clone(reply))),
        CallOutcome::Unanswered(failure) => (CallState::Acknowledged, Some(failure), None),
        CallOutcome::Unknown(failure) => (CallState::Unknown, Some(failure), None),
    };

    CallResult {
        result: state.into(),
        id,
        reason: failure.map(|failure| failure.name().to_owned()),
        detail: failure.map(|failure| match failure {
            CallFailure::IdNotInTopic => format!("{failure}; for a fixed reply topic, set the id format to none"),
            _ => failure.to_string(),
        }),
        reply: reply.map(message_response),
    }
}

/// Repeats a waiting call while it was certainly not sent and the device may yet become ready.
async fn attempt_call(
    deps: &Dependencies,
    access: &CallerAccess<'_>,
    mut call: DeviceCall,
    deadline: Instant,
) -> Result<CallOutcome, Problem> {
    let remaining = || deadline.saturating_duration_since(Instant::now());
    if remaining().is_zero() {
        return Ok(CallOutcome::NotSent(CallFailure::Timeout));
    }

    let mut delay = RETRY_DELAY_MIN;
    loop {
        let outcome = tokio::select! {
            biased;
            outcome = deps.data_plane.call_device(access.from, &call, remaining()) => outcome.map_err(denied)?,
            _ = access.lost(&call) => CallOutcome::Unknown(CallFailure::CallerNotAuthorized),
        };

        let failure = match outcome {
            CallOutcome::NotSent(
                failure @ (CallFailure::Offline | CallFailure::NotSubscribed | CallFailure::Unavailable),
            ) if call.subscribe_wait_ms > 0 => failure,
            // A reply can arrive between two periodic checks.
            outcome @ CallOutcome::Answered(_) if access.is_outdated() => {
                return match timeout_at(deadline, Box::pin(access.check(&call))).await {
                    Ok(Ok(())) => Ok(outcome),
                    Ok(Err(_)) => Ok(CallOutcome::Unknown(CallFailure::CallerNotAuthorized)),
                    Err(_) => Ok(CallOutcome::Unanswered(CallFailure::Timeout)),
                };
            }
            outcome => return Ok(outcome),
        };

        let client_id = call.client_id.clone();
        let may_be_ready = async {
            if failure != CallFailure::NotSubscribed {
                sleep(delay).await;
                let _ = deps.queries.wait_for_status(client_id, true, remaining()).await;
            }
            Box::pin(access.check(&call)).await
        };

        let mut shutting_down = deps.shutting_down.clone();
        let began = Instant::now();
        let stopping = async { shutting_down.wait_for(|is_set| *is_set).await.is_ok() };
        tokio::select! {
            biased;
            true = stopping => return Ok(CallOutcome::NotSent(CallFailure::Unavailable)),
            () = sleep_until(deadline) => {}
            checked = may_be_ready => checked?,
            problem = access.lost(&call) => return Err(problem),
        }

        if remaining() < RETRY_DELAY_MIN {
            return Ok(CallOutcome::NotSent(failure));
        }

        // A device that has just woken up may stay only briefly.
        let has_slept = began.elapsed() > RETRY_DELAY_MAX * 2;
        delay = if has_slept { RETRY_DELAY_MIN } else { RETRY_DELAY_MAX.min(delay * 2) };
        call.is_retry = true;
    }
}
