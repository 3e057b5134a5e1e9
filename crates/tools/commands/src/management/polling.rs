//! Waits for the cluster to finish a change.

use super::arguments::WaitArguments;
use rollcall_terminal::{failure::Failure, output};
use std::{
    thread,
    time::{Duration, Instant},
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Calls `look` repeatedly until it returns `None`. Until then it returns a description of what is still pending, which
/// is printed whenever it changes. Errors are retried until the timeout, because an unreachable node may recover.
pub(super) fn poll_until_done(
    arguments: &WaitArguments,
    look: impl Fn() -> Result<Option<String>, Failure>,
) -> Result<(), Failure> {
    let until = Instant::now() + Duration::from_secs(arguments.timeout_s);
    let mut last_printed = String::new();
    loop {
        let waits = match look() {
            Ok(None) => return Ok(()),
            Ok(Some(waits)) => waits,
            Err(failure) => failure.messages().join("; "),
        };

        if waits != last_printed {
            output::print_stderr(&waits);
            last_printed = waits;
        }

        if Instant::now() + POLL_INTERVAL > until {
            return Err(Failure::new(format!("timed out after {} s: {last_printed}", arguments.timeout_s)));
        }

        #[allow(clippy::disallowed_methods, reason = "polls another process, which sends no change notifications")]
        thread::sleep(POLL_INTERVAL);
    }
}
