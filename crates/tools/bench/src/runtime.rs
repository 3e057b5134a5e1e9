//! The load generator's Tokio runtime. It has one thread by default, so it takes at most one core from servers on the
//! same machine.

use rollcall_terminal::failure::Failure;
use std::future::Future;

/// Runs a benchmark to completion on a new runtime.
pub(crate) fn run<T>(threads: u16, measurement: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let mut builder = match threads {
        1 => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };

    if threads > 1 {
        builder.worker_threads(threads.into());
    }

    let runtime = builder.enable_all().build().map_err(|error| Failure::io("cannot start the runtime", &error))?;
    runtime.block_on(measurement)
}
