//! Accepts peer connections up to a limit and runs the gRPC server on them. When certificates are renewed, a new server
//! takes over the listener and the old server's links stay open.

use crate::{
    config::MeshTls,
    limits::{
        ACCEPT_RETRY_DELAY, CONNECTION_WINDOW_BYTES, HANDSHAKE_TIMEOUT, HEADER_BYTES_MAX, KEEPALIVE_INTERVAL,
        KEEPALIVE_TIMEOUT, STREAM_WINDOW_BYTES, STREAMS_PER_CONNECTION_MAX,
    },
    links::table::Links,
    local::LocalNode,
    server::endpoint::AuthRouter,
    transport::{connection::AcceptedStream, tls, unauthenticated::ConnectionLimiter},
};
use futures_util::Stream;
use std::{io, sync::Arc};
use tokio::net::TcpListener;
use tonic::transport::Server;

/// Builds the gRPC server. Fails if the certificates are invalid.
pub(crate) fn server(local: &LocalNode) -> Result<Server, tonic::transport::Error> {
    let server = Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT));

    match &*local.tls.borrow() {
        Some(files) => server.tls_config(tls::server(files).timeout(HANDSHAKE_TIMEOUT)),
        None => Ok(server),
    }
}

/// Checks that the certificates form a valid server TLS configuration.
pub(crate) fn check(files: &MeshTls) -> Result<(), tonic::transport::Error> {
    Server::builder().tls_config(tls::server(files)).map(|_| ())
}

/// Accepts and serves connections until the mesh shuts down.
pub(crate) async fn run(links: Arc<Links>, listener: TcpListener, first: Server, connections_max: usize) {
    let listener = Arc::new(listener);
    let room = Arc::new(ConnectionLimiter::with_capacity(connections_max));
    let mut tls = links.local.tls.subscribe();
    let mut server = first;
    loop {
        let retired = links.local.shutdown.child_token();
        let serving = server.serve_with_incoming_shutdown(
            AuthRouter::new(Arc::clone(&links)),
            Box::pin(incoming(Arc::clone(&links), Arc::clone(&listener), Arc::clone(&room))),
            retired.clone().cancelled_owned(),
        );

        links.local.tasks.spawn(async move {
            if let Err(error) = serving.await {
                tracing::error!(%error, "the mesh server failed");
            }
        });

        server = loop {
            let changed = tokio::select! {
                () = links.local.shutdown.cancelled() => return,
                changed = tls.changed() => changed,
            };
            if changed.is_err() {
                return;
            }

            match self::server(&links.local) {
                Ok(renewed) => break renewed,
                Err(error) => tracing::error!(%error, "renewed mesh certificates cannot be used"),
            }
        };

        retired.cancel();
    }
}

/// Returns the stream of accepted connections, subject to the connection limit. Accept errors are logged and retried,
/// so they never stop the listener.
fn incoming(
    links: Arc<Links>,
    listener: Arc<TcpListener>,
    room: Arc<ConnectionLimiter>,
) -> impl Stream<Item = io::Result<AcceptedStream>> {
    futures_util::stream::unfold((links, listener, room), |(links, listener, room)| async move {
        let place = room.acquire().await?;
        let socket = loop {
            match listener.accept().await {
                Ok((socket, _)) => break socket,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a peer connection");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        };

        if let Err(error) = socket.set_nodelay(true) {
            tracing::debug!(%error, "cannot set tcp_nodelay");
        }

        let ended = links.local.shutdown.child_token();
        let stream = AcceptedStream::new(socket, ended.clone(), place, links.local.tasks.token());
        room.register(stream.session(), ended);
        Some((Ok(stream), (links, listener, room)))
    })
}
