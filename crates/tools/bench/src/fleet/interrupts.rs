//! SIGINT and SIGTERM. Each signal ends only the current phase, so that an interrupted run still cleans up.

use rollcall_terminal::failure::Failure;
use tokio::signal::unix::{Signal, SignalKind, signal};

pub(super) struct Interrupts {
    interrupt: Signal,
    terminate: Signal,
}

impl Interrupts {
    pub(super) fn listen() -> Result<Interrupts, Failure> {
        let listen = |kind| signal(kind).map_err(|error| Failure::io("cannot handle signals", &error));
        Ok(Interrupts { interrupt: listen(SignalKind::interrupt())?, terminate: listen(SignalKind::terminate())? })
    }

    /// Runs `work`, or cancels it and fails if a signal arrives first.
    pub(super) async fn guard<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Failure> {
        tokio::select! {
            result = work => return Ok(result),
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
        Err(Failure::new("interrupted"))
    }
}
