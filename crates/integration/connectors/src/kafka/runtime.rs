//! Owns the tasks of one Kafka client.
//!
//! `krafka` spawns detached tasks, which keep retrying after their client is dropped. On a runtime of their own they all
//! stop at once, and their sockets close.

use rollcall_resources::integration::ConnectorError;
use std::{future::poll_fn, pin::pin};
use tokio::runtime::{Builder, Handle, Runtime};

/// For name resolution and compression.
const BLOCKING_THREADS_MAX: usize = 4;

pub(super) struct ClientRuntime {
    runtime: Option<Runtime>,
    handle: Handle,
}

impl ClientRuntime {
    pub(super) fn new() -> Result<Self, ConnectorError> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("kafka-client")
            .enable_all()
            .build()
            .map_err(|error| ConnectorError::new(format!("cannot start a thread for the Kafka client: {error}")))?;

        Ok(ClientRuntime { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }

    /// Polls `future` in the caller's task. The tasks, sockets and timers that it creates belong to this runtime.
    pub(super) async fn run<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        poll_fn(|context| {
            let _entered = self.handle.enter();
            future.as_mut().poll(context)
        })
        .await
    }
}

impl Drop for ClientRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
