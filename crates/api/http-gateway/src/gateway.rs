//! Starts and stops the gateway. One thread owns an actix system with two servers: the data plane and the admin
//! listener.

use crate::{
    admin::{AdminFactory, Probes},
    config::{Dependencies, GatewayConfig, Listen},
    data_plane::worker::WorkerFactory,
    error::GatewayError,
    handshake_failures::HandshakeFailures,
    server::{self, Listener, PortSettings},
};
use actix_web::{
    dev::{Server, ServerHandle},
    rt::System,
};
use parking_lot::Mutex;
use rollcall_quota::SocketKind;
use rollcall_tls::Certificates;
use std::{
    io,
    net::{SocketAddr, TcpListener},
    sync::{Arc, OnceLock, mpsc},
    thread::{self, JoinHandle},
};

/// The listen backlog: the number of connections that the kernel queues until they are accepted.
const BACKLOG: u32 = 4096;
/// A small limit suffices, because the admin listener mainly serves probes and metric scrapes.
const ADMIN_CONNECTIONS_MAX: usize = 1024;

/// The addresses on which a running gateway listens.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Addresses {
    /// The plaintext data plane.
    pub http: Option<SocketAddr>,
    /// The TLS data plane.
    pub https: Option<SocketAddr>,
    /// Health probes, metrics and management.
    pub admin: Option<SocketAddr>,
}

/// A running gateway. Dropping it stops it immediately; [`Gateway::stop`] waits for in-flight requests.
pub struct Gateway {
    addresses: Addresses,
    running: Mutex<Option<RunningServers>>,
    /// Keeps the TLS certificates alive while the listeners run, so that the certificate files are still watched for
    /// changes.
    _certificates: [Option<Arc<Certificates>>; 2],
}

struct RunningServers {
    handles: Vec<ServerHandle>,
    thread: JoinHandle<()>,
}

struct StartedServers {
    addresses: Addresses,
    servers: Vec<Server>,
}

impl Gateway {
    /// Opens the listeners and serves them on dedicated threads. Blocks until the listeners are open. The metrics
    /// recorder must already be installed. Until `parts` is set, requests that need the dependencies get 503.
    ///
    /// # Errors
    /// Fails if a listener cannot be opened, the certificate is unusable or the thread cannot be spawned. No server is
    /// left running.
    pub fn start(
        config: GatewayConfig,
        probes: Probes,
        parts: Arc<OnceLock<Dependencies>>,
    ) -> Result<Gateway, GatewayError> {
        if config.http.is_none() && config.https.is_none() && config.admin.is_none() {
            return Err(GatewayError::NoListener);
        }

        let certificates = [config.https.as_ref().map(|(_, shown)| shown.clone()), config.admin_tls.clone()];
        let has_admin_tls = config.admin_tls.is_some();
        let (sender, receiver) = mpsc::sync_channel(1);
        let thread = thread::Builder::new()
            .name("http-gateway".into())
            .spawn(move || System::new().block_on(run(config, probes, parts, sender)))
            .map_err(|error| GatewayError::Thread(error.to_string()))?;

        let (addresses, handles) = receiver
            .recv()
            .map_err(|_| GatewayError::Thread("the thread exited before it opened its listeners".into()))??;
        let [http, https, admin] =
            [addresses.http, addresses.https, addresses.admin].map(|one| one.map(tracing::field::display));
        tracing::info!(http, https, admin, "HTTP gateway is listening");

        if let Some(admin) = addresses.admin {
            let scheme = if has_admin_tls { "https" } else { "http" };
            tracing::info!("the console is at {scheme}://{admin}/");
        }

        Ok(Gateway {
            addresses,
            running: Mutex::new(Some(RunningServers { handles, thread })),
            _certificates: certificates,
        })
    }

    /// Returns the bound addresses, including ports that the operating system assigned.
    #[must_use]
    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// Returns false once the gateway was stopped or its thread has exited.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.running.lock().as_ref().is_some_and(|running| !running.thread.is_finished())
    }

    /// Stops accepting connections, waits up to `shutdown_timeout` for in-flight requests, then closes the connections
    /// and joins the threads. A second call does nothing.
    pub async fn stop(&self) {
        let Some(RunningServers { handles, thread }) = self.running.lock().take() else { return };
        for stopping in handles.iter().map(|handle| handle.stop(true)).collect::<Vec<_>>() {
            stopping.await;
        }

        let joined = tokio::task::spawn_blocking(move || thread.join()).await;
        if !matches!(joined, Ok(Ok(()))) {
            tracing::error!("the HTTP gateway thread did not exit cleanly");
        }
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        if let Some(running) = self.running.get_mut().take() {
            for handle in running.handles {
                // Calling `stop` already sends the stop command. The returned future only waits for completion, so it
                // can be dropped.
                drop(handle.stop(false));
            }
        }
    }
}

type StartReport = Result<(Addresses, Vec<ServerHandle>), GatewayError>;

async fn run(
    config: GatewayConfig,
    probes: Probes,
    parts: Arc<OnceLock<Dependencies>>,
    sender: mpsc::SyncSender<StartReport>,
) {
    let StartedServers { addresses, servers } = match open(config, probes, parts) {
        Ok(started) => started,
        Err(error) => {
            // `start` is waiting for this result. If the receiver is gone, no caller needs the error.
            let _sent = sender.send(Err(error));
            return;
        }
    };

    let handles = servers.iter().map(Server::handle).collect();
    if sender.send(Ok((addresses, handles))).is_err() {
        return;
    }

    for outcome in futures_util::future::join_all(servers).await {
        if let Err(error) = outcome {
            tracing::error!(%error, "HTTP server exited with an error");
        }
    }
}

fn open(
    config: GatewayConfig,
    probes: Probes,
    parts: Arc<OnceLock<Dependencies>>,
) -> Result<StartedServers, GatewayError> {
    let factory = WorkerFactory::new(&config, Arc::clone(&parts), probes.management.data_port_document);
    let data_plane = factory.clone();
    let http = config.http.map(open_listener).transpose()?;
    let https = config.https.map(|(listen, tls)| Ok::<_, GatewayError>((open_listener(listen)?, tls))).transpose()?;

    let admin = config.admin.map(open_listener).transpose()?;
    let addresses = Addresses {
        http: http.as_ref().map(|(_, address)| *address),
        https: https.as_ref().map(|((_, address), _)| *address),
        admin: admin.as_ref().map(|(_, address)| *address),
    };

    let settings = PortSettings {
        kind: SocketKind::Http,
        workers: match config.workers {
            0 => thread::available_parallelism().map_or(1, usize::from).div_ceil(2),
            workers => workers,
        },
        connections_max: config.connections_max,
        keep_alive: config.keep_alive,
        request_head_timeout: config.request_head_timeout,
        shutdown_timeout: config.shutdown_timeout,
    };

    let http: Option<Listener> = http.map(|(listener, _)| (listener, None));
    let https: Option<Listener> = https.map(|((listener, _), certificates)| (listener, Some(certificates)));
    let listeners: Vec<Listener> = http.into_iter().chain(https).collect();
    let mut servers = Vec::new();

    if !listeners.is_empty() {
        let failures = HandshakeFailures { listener: "listeners.https", deps: Arc::clone(&parts) };
        servers.push(
            server::build(settings, &config.files, listeners, failures, factory).map_err(GatewayError::Listener)?,
        );
    }

    if let Some((listener, _)) = admin {
        let factory = AdminFactory { data_plane, probes, files: config.files.clone() };
        let settings =
            PortSettings { kind: SocketKind::Admin, workers: 1, connections_max: ADMIN_CONNECTIONS_MAX, ..settings };
        let listeners = vec![(listener, config.admin_tls)];
        let failures = HandshakeFailures { listener: "listeners.admin", deps: parts };
        servers.push(
            server::build(settings, &config.files, listeners, failures, factory).map_err(GatewayError::Listener)?,
        );
    }

    Ok(StartedServers { addresses, servers })
}

fn open_listener(listen: Listen) -> Result<(TcpListener, SocketAddr), GatewayError> {
    match listen {
        Listen::Listener(listener) => {
            let address = listener.local_addr().map_err(GatewayError::Listener)?;
            Ok((listener, address))
        }
        Listen::Address(address) => {
            let bound = bind(address).and_then(|listener| Ok((listener.local_addr()?, listener)));
            let (bound_to, listener) = bound.map_err(|source| GatewayError::Listen { address, source })?;
            Ok((listener, bound_to))
        }
    }
}

/// Binds with a custom backlog, which the standard library's listener does not support.
fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => tokio::net::TcpSocket::new_v4()?,
        SocketAddr::V6(_) => tokio::net::TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)?.into_std()
}
