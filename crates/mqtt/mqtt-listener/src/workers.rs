//! The ntex worker pool that serves connections. Accepted sockets are assigned to its threads round-robin.

use crate::{
    config::ListenerContext,
    serve::{AcceptedSocket, serve},
    transport::handshake_queue::HandshakeQueue,
};
use ntex::time::Millis;
use ntex_server::{Affinity, LoadBalancing, Server, ServerConfiguration, ServerStatus, WorkerPool};
use ntex_service::{Ctx, Service};
use std::{io, rc::Rc};

/// How long the pool waits for its workers when it stops. The broker normally closes their connections first.
const SHUTDOWN_TIMEOUT: Millis = Millis(2000);

pub(crate) struct Workers {
    server: Server<Box<AcceptedSocket>>,
}

impl Workers {
    /// Starts the pool. Must be called on a thread of an ntex system, which owns the pool's tasks.
    pub(crate) fn start(threads: usize, shared: ListenerContext) -> Self {
        let server = WorkerPool::new()
            .name("mqtt")
            .workers(threads.max(1))
            // The node's other threads share the cores, so a pinned worker could wait while another core is idle.
            .affinity(Affinity::Disabled)
            // Connections outlive the load that a worker has when they arrive.
            .load_balancing(LoadBalancing::RoundRobin)
            .disable_signals()
            .graceful_shutdown_timeout(SHUTDOWN_TIMEOUT)
            .run(PoolConfig(shared));

        Workers { server }
    }

    /// Waits until at least one worker accepts sockets, or the pool has stopped.
    pub(crate) async fn ready(&self) {
        loop {
            let changed = self.server.status_changed();
            if matches!(self.server.status(), ServerStatus::Ready | ServerStatus::Stopped) {
                return;
            }
            changed.await;
        }
    }

    /// Passes a socket to a worker. Returns false and closes the socket if no worker is available.
    pub(crate) fn dispatch(&self, accepted: AcceptedSocket) -> bool {
        self.server.process(Box::new(accepted)).is_ok()
    }

    pub(crate) async fn stop(&self) {
        self.server.stop(true).await;
    }
}

/// Creates the service of each worker thread.
#[derive(Clone)]
struct PoolConfig(ListenerContext);

impl ServerConfiguration for PoolConfig {
    type Item = Box<AcceptedSocket>;
    type Service = ConnectionService;

    async fn create(&self) -> io::Result<ConnectionService> {
        Ok(ConnectionService { shared: self.0.clone(), handshakes: Rc::default() })
    }
}

/// Serves sockets on one worker.
struct ConnectionService {
    shared: ListenerContext,
    handshakes: Rc<HandshakeQueue>,
}

impl Service<(), Box<AcceptedSocket>> for ConnectionService {
    type Res = ();
    type Error = ();

    async fn call(&self, accepted: Box<AcceptedSocket>, _: Ctx<'_, Self, ()>) -> Result<(), ()> {
        // The worker takes its next socket only when this call returns. Its runtime owns the task.
        ntex_rt::spawn_detached(serve(accepted, self.shared.clone(), self.handshakes.clone()));
        Ok(())
    }
}
