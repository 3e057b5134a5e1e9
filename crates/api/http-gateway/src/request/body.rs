//! Reads request bodies with size and time limits. An unexpected body is read and discarded, so that the connection can
//! be reused.

use crate::error_response::Problem;
use actix_http::{
    Payload, Request, Version,
    header::{CONTENT_LENGTH, HeaderMap, TRANSFER_ENCODING},
};
use actix_web::rt::time::{Instant, sleep, timeout};
use futures_util::{FutureExt, StreamExt};
use std::{
    future::{pending, poll_fn},
    task::Poll,
    time::Duration,
};

/// Maximum size of a body that is discarded. A larger body gets 413, and the connection is closed.
pub const IGNORED_BODY_BYTES_MAX: usize = 64 * 1024;
/// How long a body may stall, or fall behind the minimum rate.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
const BODY_BYTES_PER_SECOND_MIN: u64 = 4096;
const RESET_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Reads and discards the request body.
pub async fn ignore(request: &mut Request) -> Result<(), Problem> {
    for_each_chunk(request, IGNORED_BODY_BYTES_MAX, Problem::BODY_TOO_LARGE, |_| {}).await
}

/// Reads the whole request body. Returns the error `too_large` if the body exceeds `bytes_max`.
pub async fn read(request: &mut Request, bytes_max: usize, too_large: Problem) -> Result<Vec<u8>, Problem> {
    let mut body = Vec::new();
    for_each_chunk(request, bytes_max, too_large, |chunk| body.extend_from_slice(chunk)).await?;
    Ok(body)
}

/// Strips the UTF-8 byte-order mark that a JSON file may start with (RFC 8259, 8.1).
pub fn strip_bom(body: &[u8]) -> &[u8] {
    body.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(body)
}

async fn for_each_chunk(
    request: &mut Request,
    bytes_max: usize,
    too_large: Problem,
    mut each: impl FnMut(&[u8]),
) -> Result<(), Problem> {
    let mut payload = match request.payload() {
        Payload::None => return Ok(()),
        _ => request.take_payload(),
    };

    // The server ignores `Upgrade` (RFC 9110, 7.8), but such a request appears to have an endless body. Leave that body
    // unread; the connection then closes after the response.
    let headers = request.head().headers();
    let framed = headers.contains_key(CONTENT_LENGTH) || headers.contains_key(TRANSFER_ENCODING);
    if !framed && request.version() < Version::HTTP_2 {
        return Ok(());
    }

    if declared_length(request.head().headers()).is_some_and(|length| length > bytes_max as u64) {
        return Err(too_large);
    }

    let began = Instant::now();
    let mut bytes = 0_usize;
    while let Some(chunk) =
        timeout(chunk_timeout(began.elapsed(), bytes), payload.next()).await.map_err(|_| Problem::BODY_TOO_SLOW)?
    {
        let chunk = chunk.map_err(|_| Problem::BAD_BODY)?;
        bytes = bytes.saturating_add(chunk.len());
        if bytes > bytes_max {
            return Err(too_large);
        }
        each(&chunk);
    }

    if request.version() == Version::HTTP_2 {
        *request.payload() = payload;
    }

    Ok(())
}

fn chunk_timeout(elapsed: Duration, received: usize) -> Duration {
    let earned = Duration::from_secs(received as u64 / BODY_BYTES_PER_SECOND_MIN);
    BODY_TIMEOUT.saturating_sub(elapsed.saturating_sub(earned))
}

/// Completes when the client resets the HTTP/2 stream of a body that was read. actix shows a reset only as an error of
/// that body, and wakes no task for it, so this checks periodically and whenever it is polled.
pub(crate) async fn stream_reset(mut payload: Payload) {
    if !matches!(payload, Payload::H2 { .. }) {
        return pending().await;
    }

    let mut timer = Box::pin(sleep(RESET_CHECK_INTERVAL));
    poll_fn(|context| {
        if let Poll::Ready(Some(Err(_))) = payload.poll_next_unpin(context) {
            return Poll::Ready(());
        }

        while timer.poll_unpin(context).is_ready() {
            timer.set(sleep(RESET_CHECK_INTERVAL));
        }

        Poll::Pending
    })
    .await;
}

/// Returns the value of `Content-Length`, if present and valid.
pub fn declared_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(CONTENT_LENGTH)?.to_str().ok()?.trim().parse().ok()
}

/// Drains a small body if its request is rejected, so that the client can read the error before the connection closes.
pub(crate) async fn drain_on_error<T>(checked: Result<T, Problem>, request: &mut Request) -> Result<T, Problem> {
    if checked.is_err() {
        let _unread = ignore(request).await;
    }
    checked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_link_may_finish_but_a_trickle_or_a_stall_times_out() {
        let seconds = |elapsed, received| chunk_timeout(Duration::from_secs(elapsed), received).as_secs();
        assert_eq!([seconds(60, 60 * 16_000), seconds(0, 1 << 30)], [10, 10]);
        assert_eq!([seconds(4, 4), seconds(10, 10)], [6, 0]);
    }
}
