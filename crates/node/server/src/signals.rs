//! Stop requests for a running node: SIGTERM, SIGINT, or the parent process closing the pipe on standard input.

use std::{io, os::fd::AsFd};
use tokio::{
    io::AsyncReadExt,
    net::unix::pipe,
    signal::unix::{Signal, SignalKind, signal},
};

/// Receives stop requests from its creation on, so that none is missed between two calls to `next`.
pub(crate) struct StopRequests {
    terminate: Signal,
    interrupt: Signal,
    /// Other brokers reload their files on SIGHUP, so certificate and log rotation hooks send it. By default it would
    /// kill the node, and systemd would not restart it.
    hangup: Signal,
    parent: Option<pipe::Receiver>,
}

impl StopRequests {
    /// Starts listening. With `with_stdin`, standard input must be a pipe, and EOF on it is also a stop request. A
    /// child started this way exits with its parent, however the parent exits.
    pub(crate) fn listen(with_stdin: bool) -> io::Result<StopRequests> {
        let parent = match with_stdin {
            true => Some(pipe::Receiver::from_owned_fd(io::stdin().as_fd().try_clone_to_owned()?)?),
            false => None,
        };

        Ok(StopRequests {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
            parent,
        })
    }

    /// Waits for the next stop request and returns its name.
    pub(crate) async fn next(&mut self) -> &'static str {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return "SIGTERM",
                _ = self.interrupt.recv() => return "SIGINT",
                () = wait_for_eof(&mut self.parent) => return "end of standard input",
                Some(()) = self.hangup.recv() => {
                    tracing::warn!("ignored SIGHUP: certificates reload automatically, and the configuration needs a restart");
                }
            }
        }
    }
}

/// Waits for EOF on the pipe and then drops it. Never returns if there is no pipe.
async fn wait_for_eof(parent: &mut Option<pipe::Receiver>) {
    let Some(pipe) = parent else { return std::future::pending().await };
    let mut ignored = [0_u8; 64];
    while let Ok(1..) = pipe.read(&mut ignored).await {}
    *parent = None;
}
