//! Accepts peer connections up to a limit, secures them, and runs the gRPC server on them.

use crate::{
    limits::{
        ACCEPT_RETRY_DELAY, CONNECTION_WINDOW_BYTES, HEADER_BYTES_MAX, KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT,
        STREAM_WINDOW_BYTES, STREAMS_PER_CONNECTION_MAX,
    },
    links::table::Links,
    local::LocalNode,
    server::endpoint::AuthRouter,
    transport::{
        connection::AcceptedStream,
        socket::{self, Socket, SocketError},
        unauthenticated::ConnectionLimiter,
    },
};
use futures_util::{StreamExt as _, stream};
use std::{future::ready, io, sync::Arc};
use tokio::net::TcpListener;
use tonic::transport::Server;

/// Accepts and serves connections until the mesh shuts down.
pub(crate) async fn run(links: Arc<Links>, listener: TcpListener, connections_max: usize) {
    let local = &links.local;
    let limiter = ConnectionLimiter::with_capacity(connections_max);

    // All TLS handshakes run in this task, so strangers can occupy at most one core.
    let accepted = stream::unfold((), |()| async { Some((accept(local, &listener, &limiter).await?, ())) });
    let secured = accepted.map(|stream| secure(local, stream)).buffer_unordered(connections_max);
    let incoming = secured.filter_map(|socket| ready(socket.map(Ok::<_, io::Error>)));

    let serving = Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .serve_with_incoming_shutdown(
            AuthRouter::new(Arc::clone(&links)),
            incoming.boxed(),
            local.shutdown.cancelled(),
        );

    if let Err(error) = serving.await {
        tracing::error!(%error, "the mesh server failed");
    }
}

/// Waits for the next connection within the limit. Accept errors are logged and retried, so they never stop the listener.
async fn accept(local: &LocalNode, listener: &TcpListener, limiter: &ConnectionLimiter) -> Option<AcceptedStream> {
    let permit = limiter.acquire().await?;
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

    let ended = local.shutdown.child_token();
    let stream = AcceptedStream::new(socket, ended.clone(), permit, local.tasks.token());
    limiter.register(stream.session(), ended);
    Some(stream)
}

async fn secure(local: &LocalNode, stream: AcceptedStream) -> Option<Socket<AcceptedStream>> {
    match socket::accept(local, stream).await {
        Ok(socket) => return Some(socket),
        Err(SocketError::Io(error)) => tracing::debug!(%error, "a peer connection closed during its handshake"),
        Err(rejection) => {
            local.metrics.rejected.increment(1);
            local.log_refusal(&rejection.to_string());
        }
    }

    None
}
