//! A load generator that runs as a process of its own.

use rollcall_terminal::failure::Failure;
use serde_json::Value;
use std::{
    io::{self, Read},
    os::unix::process::CommandExt as _,
    process::{Child, Command, Stdio},
    time::Duration,
};

const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Dropping this kills the process.
pub(super) struct Generator(Child);

impl Generator {
    pub(super) fn spawn(command: &mut Command) -> Result<Generator, Failure> {
        // In a group of its own, so that Ctrl-C interrupts the suite instead of failing a measurement.
        let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0).spawn();
        child.map(Generator).map_err(|error| Failure::io("cannot start the load generator", &error))
    }

    pub(super) fn is_running(&mut self) -> bool {
        matches!(self.0.try_wait(), Ok(None))
    }

    /// Waits for the JSON report, which is small enough for the pipe's buffer.
    pub(super) async fn report(mut self) -> Result<Value, Failure> {
        while self.is_running() {
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        }
        serde_json::from_str(&text_of(self.0.stdout.take()))
            .map_err(|_| Failure::new(format!("the load generator failed: {}", text_of(self.0.stderr.take()).trim())))
    }
}

fn text_of(pipe: Option<impl Read>) -> String {
    pipe.and_then(|pipe| io::read_to_string(pipe).ok()).unwrap_or_default()
}

impl Drop for Generator {
    fn drop(&mut self) {
        let _exited = self.0.kill().and_then(|()| self.0.wait());
    }
}
