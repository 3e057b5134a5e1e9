//! The MQTT listeners of one node. They run on dedicated threads: one acceptor and a pool of workers.

use crate::{
    ListenerConfig,
    config::{ListenerContext, Transport},
    serve::{Accepted, AcceptedSocket},
    transport::{
        accept::{Listener, set_socket_options},
        quic::listener::QuicListener,
    },
    workers::Workers,
};
use rollcall_broker::Broker;
use rollcall_mqtt_driver::{ConnectFailure, ConnectFailureCause, record_connect_failure};
use std::{
    io,
    net::{SocketAddr, TcpStream, UdpSocket},
    sync::Arc,
    thread::JoinHandle,
};
use tokio::sync::{Semaphore, mpsc, oneshot};

/// The capacity of the acceptor thread's command channel.
const COMMAND_QUEUE_CAPACITY: usize = 4;
/// Maximum accepted sockets per worker that wait for their first turn. A busy worker therefore serves its connected
/// clients between small batches of handshakes, and the other new sockets wait in the kernel.
const DISPATCHED_PER_WORKER_MAX: usize = 64;
/// A QUIC handshake counts as this many sockets, because an RSA signature takes milliseconds.
const QUIC_DISPATCH_WEIGHT: u32 = 16;

/// The bound addresses, with their actual ports. They do not change when the listeners are closed and reopened.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Addresses {
    /// Plain MQTT.
    pub mqtt: Option<SocketAddr>,
    /// MQTT over TLS.
    pub mqtts: Option<SocketAddr>,
    /// MQTT over WebSocket.
    pub ws: Option<SocketAddr>,
    /// MQTT over WebSocket over TLS.
    pub wss: Option<SocketAddr>,
    /// MQTT over QUIC, on UDP.
    pub quic: Option<SocketAddr>,
}

/// Why the listeners could not be opened. After an error, no listener is open.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Binding or listening failed. Retry when the address is free, or use another one.
    #[error("cannot listen on {address}: {source}; check this address in [listeners]")]
    Listen { address: SocketAddr, source: io::Error },
    /// A TLS listener is configured without a certificate.
    #[error("mqtts, wss and quic need certificates")]
    NoCertificate,
    /// The acceptor thread could not be started or has exited.
    #[error("the listener thread is not running: {0}")]
    Thread(String),
}

/// The MQTT listeners of one node. Stop them with [`MqttListeners::shutdown`]; dropping them stops the threads without
/// waiting.
#[derive(Debug)]
pub struct MqttListeners {
    commands: mpsc::Sender<Command>,
    thread: Option<JoinHandle<()>>,
    addresses: Addresses,
}

#[derive(Debug)]
enum Command {
    Open(oneshot::Sender<Result<Addresses, StartError>>),
    Close(oneshot::Sender<()>),
    Shutdown(oneshot::Sender<()>),
}

impl MqttListeners {
    /// Checks that all addresses can be bound, without accepting connections.
    ///
    /// # Errors
    /// [`StartError::Listen`] for the first address that cannot be bound.
    pub fn check_addresses(config: &ListenerConfig) -> Result<(), StartError> {
        for address in [config.mqtt, config.mqtts, config.ws, config.wss].into_iter().flatten() {
            Listener::bind(address).map_err(|source| StartError::Listen { address, source })?;
        }
        if let Some(address) = config.quic {
            UdpSocket::bind(address).map_err(|source| StartError::Listen { address, source })?;
        }
        Ok(())
    }

    /// Starts the threads and opens the listeners.
    pub async fn start(config: ListenerConfig, broker: Arc<Broker>) -> Result<Self, StartError> {
        let (commands, received) = mpsc::channel(COMMAND_QUEUE_CAPACITY);
        let thread = std::thread::Builder::new()
            .name("mqtt-accept".into())
            .spawn(move || {
                // ntex's latency probes would wake every idle worker ten times a second.
                let system = ntex_rt::System::build().name("mqtt").latency_interval(0).ping_interval(0);
                system.build(ntex::rt::DefaultRuntime).block_on(run_acceptor(config, broker, received));
            })
            .map_err(|error| StartError::Thread(error.to_string()))?;

        let mut listeners = MqttListeners { commands, thread: Some(thread), addresses: Addresses::default() };
        listeners.addresses = listeners.open().await?;
        Ok(listeners)
    }

    #[must_use]
    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// Closes the listening sockets, so that new connections are refused. Established connections stay open until
    /// the broker closes them. Does nothing if the listeners are already closed.
    pub async fn close(&self) {
        let (done, wait) = oneshot::channel();
        if self.commands.send(Command::Close(done)).await.is_ok() {
            // An error means that the thread has exited, which also closed its sockets.
            drop(wait.await);
        }
    }

    /// Reopens the listening sockets on the same addresses. Does nothing if they are already open.
    ///
    /// # Errors
    /// Fails if any address cannot be bound; all listeners are then closed.
    pub async fn open(&self) -> Result<Addresses, StartError> {
        let ended = || StartError::Thread("it has exited".into());
        let (done, wait) = oneshot::channel();
        self.commands.send(Command::Open(done)).await.map_err(|_| ended())?;
        wait.await.map_err(|_| ended())?
    }

    /// Closes the listeners and stops the threads. Remaining connections are dropped, so the broker should close them
    /// first.
    pub async fn shutdown(mut self) {
        let (done, wait) = oneshot::channel();
        if self.commands.send(Command::Shutdown(done)).await.is_ok() {
            drop(wait.await);
        }

        if let Some(thread) = self.thread.take()
            && tokio::task::spawn_blocking(move || thread.join()).await.is_err()
        {
            tracing::error!("the listener thread did not exit cleanly");
        }
    }
}

/// The main loop of the acceptor thread: executes commands and accepts sockets.
async fn run_acceptor(config: ListenerConfig, broker: Arc<Broker>, mut commands: mpsc::Receiver<Command>) {
    let workers = Workers::start(config.workers, ListenerContext::new(broker.clone(), &config));
    workers.ready().await;

    let dispatch_permits = Arc::new(Semaphore::new(DISPATCHED_PER_WORKER_MAX * config.workers.max(1)));
    let mut attendant =
        Acceptor { config, broker, dispatch_permits, listeners: [const { None }; TRANSPORTS.len()], quic: None };
    loop {
        tokio::select! {
            biased;
            command = commands.recv() => match command {
                Some(Command::Open(done)) => {
                    // Errors from sending a command's result are ignored, because they only mean that the caller has
                    // stopped waiting.
                    let _ = done.send(attendant.open());
                }
                Some(Command::Close(done)) => {
                    attendant.close();
                    let _ = done.send(());
                }
                Some(Command::Shutdown(done)) => {
                    attendant.close();
                    workers.stop().await;
                    let _ = done.send(());
                    return;
                }
                None => {
                    attendant.close();
                    workers.stop().await;
                    return;
                }
            },
            Some(accepted) = attendant.next_socket() => {
                if !workers.dispatch(accepted) {
                    tracing::warn!("no worker is available; the accepted socket was closed");
                }
            }
        }
    }
}

/// The transports that can have a TCP listener.
const TRANSPORTS: [Transport; 4] = [Transport::Tcp, Transport::Tls, Transport::WebSocket, Transport::SecureWebSocket];

struct Acceptor {
    config: ListenerConfig,
    broker: Arc<Broker>,
    dispatch_permits: Arc<Semaphore>,
    /// The open listener, if any, for each entry of [`TRANSPORTS`].
    listeners: [Option<Listener>; TRANSPORTS.len()],
    quic: Option<QuicListener>,
}

impl Acceptor {
    fn open(&mut self) -> Result<Addresses, StartError> {
        let opened = self.open_each();
        match &opened {
            Ok(addresses) => {
                // Remember the ports that the OS assigned, so that reopening uses them again.
                self.config.mqtt = addresses.mqtt;
                self.config.mqtts = addresses.mqtts;
                self.config.ws = addresses.ws;
                self.config.wss = addresses.wss;
            }
            Err(_) => self.close(),
        }

        opened
    }

    fn open_each(&mut self) -> Result<Addresses, StartError> {
        let config = &self.config;
        let wanted = [config.mqtt, config.mqtts, config.ws, config.wss];
        for ((listener, address), transport) in self.listeners.iter_mut().zip(wanted).zip(TRANSPORTS) {
            if let (None, Some(address)) = (&listener, address) {
                if transport.is_secure() && config.certificates.is_none() {
                    return Err(StartError::NoCertificate);
                }

                let opened =
                    Listener::open(address, config.backlog).map_err(|source| StartError::Listen { address, source })?;
                tracing::info!(address = %opened.address, listener = %transport.listener_name(), "listening");
                *listener = Some(opened);
            }
        }

        let [mqtt, mqtts, ws, wss] =
            self.listeners.each_ref().map(|listener| listener.as_ref().map(|listener| listener.address));
        let quic = self.config.quic.map(|address| self.open_quic(address)).transpose()?;
        Ok(Addresses { mqtt, mqtts, ws, wss, quic })
    }

    fn open_quic(&mut self, address: SocketAddr) -> Result<SocketAddr, StartError> {
        let config = &self.config;
        let failed = |source| StartError::Listen { address, source };
        let certificates = config.certificates.as_ref().ok_or(StartError::NoCertificate)?;

        let transport_timeouts = config.limits.transport_timeouts;
        let bind =
            || QuicListener::bind(address, certificates, &config.quic_reset_secret, config.backlog, transport_timeouts);
        let listener = self.quic.take().map_or_else(bind, Ok).map_err(failed)?;
        let listener = self.quic.insert(listener);
        listener.open(&self.broker).map_err(failed)?;
        Ok(listener.address)
    }

    fn close(&mut self) {
        self.quic.iter_mut().for_each(QuicListener::close);
        for listener in self.listeners.iter_mut().filter_map(Option::take) {
            tracing::info!(address = %listener.address, "stopped listening");
        }
    }

    /// Waits until the number of sockets that still await CONNACK is below the limit, then accepts a socket from any
    /// listener.
    async fn accept(&self) -> (Accepted, SocketAddr) {
        let pending_max = self.config.pending_max.min(self.broker.overload.handshakes_max());
        self.broker.sockets.limit_pending(pending_max.saturating_sub(1)).await;

        let [mqtt, mqtts, ws, wss] = self.listeners.each_ref().map(Option::as_ref);
        let ((tcp, peer), transport) = tokio::select! {
            accepted = accept_from(mqtt) => (accepted, Transport::Tcp),
            accepted = accept_from(mqtts) => (accepted, Transport::Tls),
            accepted = accept_from(ws) => (accepted, Transport::WebSocket),
            accepted = accept_from(wss) => (accepted, Transport::SecureWebSocket),
            accepted = self.accept_quic() => return accepted,
        };

        (Accepted::Tcp(tcp, transport), peer)
    }

    async fn accept_quic(&self) -> (Accepted, SocketAddr) {
        let Some(listener) = &self.quic else { return std::future::pending().await };
        let incoming = listener.accept(&self.broker).await;
        let peer = incoming.remote_address();
        (Accepted::Quic(Box::new(incoming)), SocketAddr::new(peer.ip().to_canonical(), peer.port()))
    }

    /// Accepts the next socket that the node can afford to serve. This method is cancel-safe.
    async fn accept_or_shed(&self) -> (Accepted, SocketAddr) {
        loop {
            let (connection, address) = self.accept().await;
            let cause = match &connection {
                // A TLS socket waits in its worker's queue instead.
                _ if !connection.is_tls() && self.broker.overload.sheds_socket() => ConnectFailureCause::Overloaded,
                Accepted::Tcp(tcp, _) if set_socket_options(tcp).is_err() => ConnectFailureCause::PeerGone,
                _ => return (connection, address),
            };

            drop(connection);
            record_connect_failure(&self.broker, ConnectFailure { cause, detail: String::new(), address });
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Accepts and counts a socket once a worker can take it. This method is cancel-safe.
    async fn next_socket(&self) -> Option<AcceptedSocket> {
        let mut permits = self.dispatch_permits.clone().acquire_many_owned(QUIC_DISPATCH_WEIGHT).await.ok()?;
        let (connection, peer) = self.accept_or_shed().await;
        let dispatch_permit = if connection.is_quic() { permits } else { permits.split(1)? };

        // Subscribe to the close signal before adding the socket to the count of open sockets. Every counted socket
        // then receives the signal, even if no worker has picked it up yet.
        let closing = self.broker.sockets.closing_signal();
        let socket = match connection {
            Accepted::Tcp(..) => self.broker.sockets.open(),
            Accepted::Quic(_) => self.broker.sockets.open_without_file(),
        };

        let accepted_at = self.broker.lease.now();
        Some(AcceptedSocket { connection, peer, accepted_at, socket, closing, dispatch_permit })
    }
}

async fn accept_from(listener: Option<&Listener>) -> (TcpStream, SocketAddr) {
    match listener {
        Some(listener) => listener.accept().await,
        None => std::future::pending().await,
    }
}
