//! Waits for the new cluster of a restore to start. A script cannot poll `/readyz`, which fails until the restore is done.

use crate::management::Api;
use rollcall_terminal::output;
use std::{
    io::ErrorKind,
    thread,
    time::{Duration, Instant},
};
use ureq::http::StatusCode;

const START_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns once the node accepts requests, or after the timeout. The caller's own request then reports any error.
pub(super) fn wait_for_node(api: &Api) {
    let probe = || api.request("nodes").map(|response| response.status());
    if is_starting(&probe()) {
        output::print_stderr(format_args!(
            "waiting up to {} s for the node at {} to start",
            START_TIMEOUT.as_secs(),
            api.url
        ));

        let deadline = Instant::now() + START_TIMEOUT;
        while Instant::now() < deadline && is_starting(&probe()) {
            #[expect(clippy::disallowed_methods, reason = "a node that is starting can only be polled")]
            thread::sleep(POLL_INTERVAL);
        }
    }
}

fn is_starting(status: &Result<StatusCode, ureq::Error>) -> bool {
    match status {
        Ok(status) => *status == StatusCode::SERVICE_UNAVAILABLE,
        Err(error) => matches!(error, ureq::Error::Io(error) if error.kind() == ErrorKind::ConnectionRefused),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permanent_error_is_not_awaited() {
        let statuses = [StatusCode::SERVICE_UNAVAILABLE, StatusCode::OK, StatusCode::UNAUTHORIZED];
        assert_eq!(statuses.map(|status| is_starting(&Ok(status))), [true, false, false]);
        let errors = [ErrorKind::ConnectionRefused, ErrorKind::ConnectionReset];
        assert_eq!(errors.map(|kind| is_starting(&Err(ureq::Error::Io(kind.into())))), [true, false]);
    }
}
