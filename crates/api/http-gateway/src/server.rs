//! Builds the actix server of one port. actix-web's `HttpServer` does not fit, because it hides a socket until its TLS
//! handshake has finished and cannot close a chosen connection.

use crate::{
    activity::{TrackedBody, TrackedSocket},
    body::Body,
    connection_limit::{Connection, ConnectionLimit},
    end_of_input::EndOfInput,
    handshake_failures::{self, HandshakeFailures},
    pipelining,
    request::{
        client_certificate::{self, PeerCertificate},
        connection_number,
        last_login::LastLogin,
    },
};
use actix_http::{ConnectionType, Extensions, HttpService, Protocol, Request, Response};
use actix_web::dev::{Server, Service, ServiceFactory, fn_factory, fn_service};
use futures_util::{FutureExt, TryFutureExt, future::LocalBoxFuture};
use rollcall_contracts::WhenWoken;
use rollcall_quota::{FileBudget, SocketKind};
use rollcall_tls::Certificates;
use rustix::net::{RecvFlags, SendFlags, Shutdown};
use rustls::ServerConnection;
use std::{
    io,
    net::{SocketAddr, TcpListener},
    rc::Rc,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    sync::Semaphore,
    time::{Instant, timeout_at},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

/// How long to wait for a client to close its side of a connection before dropping the connection.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The limit of concurrent TLS handshakes for each listener and worker.
const HANDSHAKES_MAX: usize = 256;
const ALPN_HTTP_2: &[u8] = b"h2";
const ALPN_HTTP_1: &[u8] = b"http/1.1";
const REJECTION_BODY: &str = concat!(
    r#"{"type":"about:blank","title":"Service Unavailable","status":503,"#,
    r#""detail":"this node has reached its limit of open files; retry later or use another node","code":"busy"}"#,
);
/// How much of a rejected connection's request is read. Closing a socket with unread data resets the connection.
const DISCARDED_BYTES_MAX: usize = 16 * 1024;

/// A listening socket, with its certificates if it uses TLS.
pub(crate) type Listener = (TcpListener, Option<Arc<Certificates>>);

#[derive(Clone, Copy)]
pub(crate) struct PortSettings {
    pub(crate) kind: SocketKind,
    pub(crate) workers: usize,
    pub(crate) connections_max: usize,
    pub(crate) keep_alive: Duration,
    pub(crate) request_head_timeout: Duration,
    pub(crate) shutdown_timeout: Duration,
}

/// Returns a server that starts when it is first polled.
pub(crate) fn build<F>(
    settings: PortSettings,
    files: &Arc<FileBudget>,
    listeners: Vec<Listener>,
    failures: HandshakeFailures,
    handlers: F,
) -> io::Result<Server>
where
    F: ServiceFactory<Request, Config = (), Response = Response<Body>, Error = actix_web::Error, InitError = ()>
        + Clone
        + Send
        + 'static,
{
    let PortSettings { kind, workers, .. } = settings;
    let has_tls = listeners.iter().any(|(_, certificates)| certificates.is_some());
    let slots_per_worker = (settings.connections_max.min(files.listener_max(kind, has_tls)) / workers).max(1);
    let limit = Arc::new(ConnectionLimit::new(Arc::clone(files), kind, slots_per_worker * workers));
    let mut builder = Server::build()
        .workers(workers)
        .max_concurrent_connections(slots_per_worker)
        .shutdown_timeout(settings.shutdown_timeout.as_secs().max(1))
        .disable_signals();

    for (listener, certificates) in listeners {
        let limit = Arc::clone(&limit);
        let handlers = handlers.clone();
        let signal = builder.graceful_shutdown_signal();
        let failures = failures.clone();
        let start_worker = move || {
            let signal = signal.clone();
            let shutdown: ShutdownSignal = Box::new(move || {
                let signal = signal.clone();
                WhenWoken::new(async move { signal.notified().await }).boxed_local()
            });

            Acceptor::start(
                settings,
                Arc::clone(&limit),
                certificates.clone(),
                failures.clone(),
                handlers.clone(),
                shutdown,
            )
        };

        let name = listener.local_addr()?.to_string();
        builder = builder
            .listen(name, listener, move || fn_factory::<_, (), Acceptor, TcpStream, _, ()>(start_worker.clone()))?;
    }

    Ok(builder.run())
}

trait Transport: AsyncRead + AsyncWrite + Unpin {
    fn parts(&self) -> (&TrackedSocket, Option<&ServerConnection>);
}

impl Transport for EndOfInput<TrackedSocket> {
    fn parts(&self) -> (&TrackedSocket, Option<&ServerConnection>) {
        (&self.stream, None)
    }
}

impl Transport for EndOfInput<TlsStream<TrackedSocket>> {
    fn parts(&self) -> (&TrackedSocket, Option<&ServerConnection>) {
        let (socket, session) = self.stream.get_ref();
        (socket, Some(session))
    }
}

type Stream = Box<dyn Transport>;
type Established = (Stream, Protocol, Option<SocketAddr>);
type ShutdownSignal = Box<dyn Fn() -> LocalBoxFuture<'static, ()>>;
type ServeHttp = Rc<dyn Fn(Established) -> LocalBoxFuture<'static, ()>>;

/// Serves the connections of one listener on one worker.
#[derive(Clone)]
struct Acceptor {
    limit: Arc<ConnectionLimit>,
    tls: Option<TlsAcceptor>,
    handshakes: Rc<Semaphore>,
    handshake_timeout: Duration,
    failures: HandshakeFailures,
    serve_http: ServeHttp,
}

impl Acceptor {
    async fn start<F>(
        settings: PortSettings,
        limit: Arc<ConnectionLimit>,
        certificates: Option<Arc<Certificates>>,
        failures: HandshakeFailures,
        handlers: F,
        shutdown: ShutdownSignal,
    ) -> Result<Acceptor, ()>
    where
        F: ServiceFactory<Request, Config = (), Response = Response<Body>, Error = actix_web::Error, InitError = ()>
            + 'static,
    {
        let tls = certificates.as_deref().map(|certificates| tls_acceptor(certificates, settings.kind));
        let handler = Rc::new(handlers.new_service(()).await?);
        let has_tls = tls.is_some();
        let respond = move |request: Request| {
            let busy = request.conn_data::<Rc<Connection>>().map(Connection::mark_busy);
            let certificate = if has_tls { request.conn_data::<Arc<PeerCertificate>>().cloned() } else { None };
            let track = move |mut response: Response<Body>| {
                if certificate.is_some_and(|certificate| certificate.was_blocked()) {
                    response.head_mut().set_connection_type(ConnectionType::Close);
                }
                response.map_body(|_, body| TrackedBody::new(body, busy))
            };

            Service::<Request>::call(&*handler, request).map_ok(track)
        };

        let certificate_failures = failures.clone();
        let factory = HttpService::<Stream, _, TrackedBody>::build()
            .graceful_shutdown_signal(shutdown)
            .keep_alive(settings.keep_alive)
            .client_request_timeout(settings.request_head_timeout)
            .client_disconnect_timeout(DISCONNECT_TIMEOUT)
            .on_connect_ext(move |stream: &Stream, extensions: &mut Extensions| {
                let (socket, session) = stream.parts();
                extensions.insert(Rc::clone(&socket.connection));
                extensions.insert(LastLogin::default());
                if settings.kind == SocketKind::Http {
                    connection_number::assign(extensions);
                    if let (Some(certificates), Some(session)) = (&certificates, session)
                        && let Err(refused) =
                            client_certificate::store_for_connection(certificates, session, extensions)
                    {
                        certificate_failures.record(socket.peer(), &refused.to_string());
                    }
                }
            })
            .finish::<_, TrackedBody>(fn_service::<_, _, Request, Response<TrackedBody>, actix_web::Error, ()>(
                respond,
            ));

        let http = ServiceFactory::<Established>::new_service(&factory, ()).await?;
        let serve_http: ServeHttp = Rc::new(move |established: Established| {
            Service::<Established>::call(&http, established).map(drop).boxed_local()
        });
        let handshakes = Rc::new(Semaphore::new(HANDSHAKES_MAX));
        Ok(Acceptor { limit, tls, handshakes, handshake_timeout: settings.request_head_timeout, failures, serve_http })
    }

    async fn accept(self, stream: TcpStream) {
        let Some(connection) = self.limit.admit() else {
            if self.tls.is_none() {
                reject(&stream);
            }
            return;
        };

        // Biased, so that a request that has just arrived prevents the eviction.
        tokio::select! {
            biased;
            () = self.serve(stream, Rc::clone(&connection)) => {}
            () = WhenWoken::new(connection.evicted()) => {}
            () = connection.free_a_slot() => {}
        }
        connection.release();
    }

    async fn handshake(&self, tls: &TlsAcceptor, socket: TrackedSocket, peer: Option<SocketAddr>) -> Option<Stream> {
        let deadline = Instant::now() + self.handshake_timeout;

        // Silent sockets, such as health checks, must neither use up the permits nor be recorded.
        timeout_at(deadline, socket.wait_for_input()).await.ok()?.ok()?;

        let connection = Rc::clone(&socket.connection);
        let accept = async {
            let _permit = self.handshakes.acquire().await.map_err(io::Error::other)?;
            tls.accept(socket).await
        };

        match timeout_at(deadline, accept).await {
            Ok(Ok(stream)) => return Some(Box::new(EndOfInput { stream, connection })),
            Ok(Err(error)) => self.failures.record(peer, &handshake_failures::explain(&error)),
            Err(_) => self.failures.record(peer, "it timed out"),
        }

        None
    }

    async fn serve(&self, stream: TcpStream, connection: Rc<Connection>) {
        let _ = stream.set_nodelay(true);
        let peer = stream.peer_addr().ok();
        let rejection: fn(&TcpStream) = if self.tls.is_none() { reject } else { |_| {} };
        let socket = TrackedSocket::new(stream, Rc::clone(&connection), rejection);
        let stream: Stream = match &self.tls {
            Some(tls) => {
                let Some(stream) = self.handshake(tls, socket, peer).await else { return };
                stream
            }
            None => Box::new(EndOfInput { connection: Rc::clone(&socket.connection), stream: socket }),
        };

        let is_http_2 = stream.parts().1.is_some_and(|session| session.alpn_protocol() == Some(ALPN_HTTP_2));
        let protocol = if is_http_2 { Protocol::Http2 } else { Protocol::Http1 };
        let dispatcher = (self.serve_http)((stream, protocol, peer));
        pipelining::pace(dispatcher, || is_http_2 || connection.take_progress()).await;
    }
}

impl Service<TcpStream> for Acceptor {
    type Response = ();
    type Error = ();
    type Future = LocalBoxFuture<'static, Result<(), ()>>;

    fn poll_ready(&self, _: &mut Context<'_>) -> Poll<Result<(), ()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&self, stream: TcpStream) -> Self::Future {
        self.clone().accept(stream).unit_error().boxed_local()
    }
}

fn tls_acceptor(certificates: &Certificates, kind: SocketKind) -> TlsAcceptor {
    let mut config = match kind {
        SocketKind::Admin => certificates.server_config_without_client_auth().as_ref().clone(),
        _ => certificates.server_config().as_ref().clone(),
    };
    config.alpn_protocols.insert(0, ALPN_HTTP_2.to_vec());
    config.alpn_protocols.insert(1, ALPN_HTTP_1.to_vec());
    TlsAcceptor::from(Arc::new(config))
}

/// Sends 503 without waiting. Socket errors are ignored, because they mean that the connection is closed already.
fn reject(socket: &TcpStream) {
    let response = format!(
        "HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\nretry-after: 1\r\n\
         content-type: application/problem+json\r\ncontent-length: {}\r\n\r\n{REJECTION_BODY}",
        REJECTION_BODY.len()
    );
    let _ = rustix::net::send(socket, response.as_bytes(), SendFlags::empty());
    let _ = rustix::net::shutdown(socket, Shutdown::Both);
    let _ = rustix::net::recv(socket, &mut [0; DISCARDED_BYTES_MAX], RecvFlags::empty());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_precomputed_rejection_equals_the_model() {
        let problem: rollcall_api_model::Problem = serde_json::from_str(REJECTION_BODY).unwrap();
        assert_eq!(serde_json::to_string(&problem).unwrap(), REJECTION_BODY);
    }
}
