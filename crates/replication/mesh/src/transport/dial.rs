//! Outbound connections: resolves the address, connects, and authenticates both sides before any call is sent.

use crate::{
    config::split_address,
    limits::{
        ADDRESSES_PER_DIAL_MAX, ADDRESSES_PER_SEED_MAX, CONNECTION_WINDOW_BYTES, HEADER_BYTES_MAX,
        HELLO_REPLY_BYTES_MAX, HELLO_REQUEST_BYTES_MAX, KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, REFUSAL_BYTES_MAX,
        STREAM_WINDOW_BYTES,
    },
    local::{Identity, LocalNode},
    secret::{self, Secret},
    transport::socket::{self, Socket, SocketError},
};
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use hyper_util::rt::TokioIo;
use rollcall_contracts::CallError;
use rollcall_proto::{
    Claim, HelloReply, HelloRequest, MemberAddress, PROTOCOL_VERSION, Welcome, hello_reply, mesh_client::MeshClient,
};
use rollcall_types::NodeId;
use std::{
    error::Error as _,
    future::{Ready, ready},
    io,
    net::SocketAddr,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    net::TcpStream,
    time::{Instant, timeout_at},
};
use tonic::{
    Code, Status,
    codegen::Service,
    transport::{Channel, Endpoint, Uri},
};

/// A failure to open an authenticated connection. No call was sent.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    /// The connection failed, or the peer could not be authenticated.
    #[error("{0}")]
    Unreachable(String),
    /// The peer rejected the handshake.
    #[error("{0}")]
    Refused(String),
    /// The peer does not accept the secret that was tried.
    #[error("{0}")]
    SecretRejected(String),
}

impl From<DialError> for CallError {
    fn from(error: DialError) -> Self {
        match error {
            DialError::Unreachable(why) => CallError::Unreachable(why),
            DialError::Refused(why) | DialError::SecretRejected(why) => CallError::Refused(why),
        }
    }
}

pub(crate) struct AuthenticatedChannel {
    pub(crate) channel: Channel,
    /// The remote node's self-description. Empty if the dial specified which node id to reach.
    pub(crate) hello: Bytes,
    /// `None` if the remote node has no id yet.
    pub(crate) remote: Option<Identity>,
    /// The addresses of members that the remote node has reported.
    pub(crate) members: Vec<MemberAddress>,
}

/// Connects to `host:port` and authenticates both sides. With a `target`, the remote node must have that id. Without
/// one, any node is accepted, and it returns its self-description. The caller applies the timeout.
///
/// The future is boxed so that the crates that call the mesh do not each compile a gRPC client.
pub(crate) fn dial<'a>(
    local: &'a LocalNode,
    address: &'a str,
    target: Option<NodeId>,
) -> BoxFuture<'a, Result<AuthenticatedChannel, DialError>> {
    Box::pin(dial_with_each_secret(local, address, target))
}

async fn dial_with_each_secret(
    local: &LocalNode,
    address: &str,
    target: Option<NodeId>,
) -> Result<AuthenticatedChannel, DialError> {
    dial_as(local, local.identity().as_ref(), address, target).await
}

/// Like [`dial`], but introduces this node with the given identity.
pub(crate) async fn dial_as(
    local: &LocalNode,
    identity: Option<&Identity>,
    address: &str,
    target: Option<NodeId>,
) -> Result<AuthenticatedChannel, DialError> {
    let (host, mut sockets) = resolve(local, address).await?;
    sockets.truncate(ADDRESSES_PER_DIAL_MAX);
    dial_sockets(local, identity, host, &sockets, target).await
}

/// Dials all addresses of `host:port` concurrently and without a target, because a name may stand for several nodes.
/// Returns one result per address, or a single error if the name cannot be resolved.
pub(crate) fn dial_each<'a>(
    local: &'a LocalNode,
    address: &'a str,
    timeout: Duration,
) -> BoxFuture<'a, Vec<Result<AuthenticatedChannel, DialError>>> {
    let deadline = Instant::now() + timeout;
    let timed_out =
        move || DialError::Unreachable(format!("connecting to {address} timed out after {} ms", timeout.as_millis()));

    Box::pin(async move {
        let (host, sockets) = match timeout_at(deadline, resolve(local, address)).await {
            Ok(Ok(resolved)) => resolved,
            Ok(Err(error)) => return vec![Err(error)],
            Err(_) => return vec![Err(timed_out())],
        };

        let identity = local.identity();
        let mut dials = Vec::new();
        for socket in sockets.chunks(1).take(ADDRESSES_PER_SEED_MAX) {
            dials.push(timeout_at(deadline, dial_sockets(local, identity.as_ref(), host, socket, None)));
        }

        let results = join_all(dials).await;
        results.into_iter().map(|result| result.unwrap_or_else(|_| Err(timed_out()))).collect()
    })
}

/// Returns the host of `host:port` and its socket addresses, of which there is at least one.
async fn resolve<'a>(local: &LocalNode, address: &'a str) -> Result<(&'a str, Vec<SocketAddr>), DialError> {
    let (host, port) = split_address(address).map_err(|e| DialError::Unreachable(e.to_string()))?;
    match local.resolver.resolve(host, port).await {
        Ok(sockets) if sockets.is_empty() => Err(DialError::Unreachable(format!("`{host}` has no address"))),
        Ok(sockets) => Ok((host, sockets)),
        Err(error) => Err(DialError::Unreachable(format!("`{host}` cannot be resolved: {error}"))),
    }
}

/// Authenticates with the first of `sockets` that accepts a connection.
async fn dial_sockets(
    local: &LocalNode,
    identity: Option<&Identity>,
    host: &str,
    sockets: &[SocketAddr],
    target: Option<NodeId>,
) -> Result<AuthenticatedChannel, DialError> {
    // A connection gets one challenge, so each secret needs a connection of its own.
    let mut secrets = local.secrets.iter();
    loop {
        let result = dial_with_secret(local, identity, host, sockets, target, secrets.next()).await;
        if !matches!(result, Err(DialError::SecretRejected(_))) {
            return result;
        }

        if secrets.as_slice().is_empty() {
            *local.secrets_rejected_at.lock() = Some(Instant::now());
            return result;
        }
    }
}

async fn dial_with_secret(
    local: &LocalNode,
    identity: Option<&Identity>,
    host: &str,
    sockets: &[SocketAddr],
    target: Option<NodeId>,
    secret: Option<&Secret>,
) -> Result<AuthenticatedChannel, DialError> {
    let mut failure = String::new();
    for &address in sockets {
        let socket = match socket::connect(local, host, address).await {
            Ok(socket) => socket,
            Err(error @ SocketError::SecretDiffers) => return Err(DialError::SecretRejected(error.to_string())),
            Err(error) => {
                failure = format!("{address}: {error}");
                continue;
            }
        };

        let channel = open_channel(socket, address).await;
        let channel = channel.map_err(|e| DialError::Unreachable(format!("{address}: {}", format_error_chain(&e))))?;

        let Welcome { node, cluster_id, hello, members, .. } =
            handshake(local, identity, channel.clone(), target, secret).await?;
        let remote = (node != 0).then_some(Identity { node_id: NodeId(node), cluster_id });
        return Ok(AuthenticatedChannel { channel, hello, remote, members });
    }

    Err(DialError::Unreachable(failure))
}

/// Starts HTTP/2 on a connection. The scheme is `http`, because tonic must not add TLS of its own.
async fn open_channel(socket: Socket<TcpStream>, address: SocketAddr) -> Result<Channel, tonic::transport::Error> {
    Endpoint::from_shared(format!("http://{address}"))?
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .connect_with_connector(SingleConnection(Some(socket)))
        .await
}

/// Gives tonic one connection. A channel must not reconnect, because the new connection would lack the handshake.
struct SingleConnection(Option<Socket<TcpStream>>);

impl Service<Uri> for SingleConnection {
    type Response = TokioIo<Socket<TcpStream>>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        ready(self.0.take().map(TokioIo::new).ok_or_else(|| io::Error::other("the connection has closed")))
    }
}

/// Performs the challenge-response handshake and returns the remote node's reply.
async fn handshake(
    local: &LocalNode,
    identity: Option<&Identity>,
    channel: Channel,
    target: Option<NodeId>,
    secret: Option<&Secret>,
) -> Result<Welcome, DialError> {
    let mut client = MeshClient::new(channel)
        .max_decoding_message_size(HELLO_REPLY_BYTES_MAX)
        .max_encoding_message_size(HELLO_REQUEST_BYTES_MAX);

    let opening = HelloRequest { version: PROTOCOL_VERSION, claim: None };
    let reply = client.hello(opening).await.map_err(to_dial_error)?.into_inner();
    let Some(hello_reply::Step::Challenge(challenge)) = reply.step else {
        return Err(DialError::Unreachable("the peer did not send a handshake challenge".to_owned()));
    };

    if challenge.len() != secret::NONCE_BYTES {
        return Err(DialError::Unreachable("the peer's challenge has an invalid size".to_owned()));
    }

    let mut claim = Claim {
        cluster_name: local.cluster_name.clone(),
        cluster_id: identity.map(|i| i.cluster_id.clone()).unwrap_or_default(),
        node: identity.map_or(0, |i| i.node_id.0),
        target: target.map_or(0, |t| t.0),
        nonce: Bytes::copy_from_slice(&secret::nonce()),
        proof: Bytes::new(),
        address: local.advertise.clone(),
    };

    if let Some(secret) = secret {
        claim.proof = Bytes::from(secret.prove_claim(&claim, &challenge));
    }

    let answer = HelloRequest { version: PROTOCOL_VERSION, claim: Some(claim.clone()) };
    let HelloReply { step } = client.hello(answer).await.map_err(to_dial_error)?.into_inner();
    let Some(hello_reply::Step::Welcome(welcome)) = step else {
        return Err(DialError::Unreachable("the peer did not complete the handshake".to_owned()));
    };

    verify_welcome(local, secret, &claim, &challenge, &welcome)?;
    Ok(welcome)
}

/// Verifies that the peer knows the cluster secret and is the intended target.
fn verify_welcome(
    local: &LocalNode,
    secret: Option<&Secret>,
    claim: &Claim,
    challenge: &[u8],
    welcome: &Welcome,
) -> Result<(), DialError> {
    let proved = match secret {
        Some(secret) => secret.is_welcome_valid(claim, challenge, welcome),
        None => true,
    };
    if !proved {
        local.metrics.rejected.increment(1);
        return Err(DialError::Unreachable("the peer has not proved that it knows the cluster secret".to_owned()));
    }

    if claim.target != 0 && (welcome.node != claim.target || welcome.cluster_id != claim.cluster_id) {
        return Err(DialError::Unreachable(format!("the peer is node {}, not node {}", welcome.node, claim.target)));
    }

    Ok(())
}

fn to_dial_error(status: Status) -> DialError {
    let sentence = status_text(&status);
    match status.code() {
        Code::Unauthenticated => DialError::SecretRejected(sentence),
        Code::FailedPrecondition | Code::InvalidArgument | Code::PermissionDenied => DialError::Refused(sentence),
        _ => DialError::Unreachable(sentence),
    }
}

/// Formats a gRPC status for logging. The text may come from a peer, so it is truncated and stripped of control
/// characters.
pub(crate) fn status_text(status: &Status) -> String {
    let mut text = match status.source() {
        Some(cause) => format!("{}: {}", status.message(), format_error_chain(cause)),
        None if status.message().is_empty() => format!("{:?}", status.code()),
        None => status.message().to_owned(),
    };
    text.truncate(text.floor_char_boundary(REFUSAL_BYTES_MAX));
    text.retain(|c| !c.is_control());
    text
}

fn format_error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        if !text.ends_with(&more) {
            text = format!("{text}: {more}");
        }
        cause = error.source();
    }

    text
}

/// Fails with an error message if the peer uses a different protocol version.
pub(crate) fn check_version(version: u32) -> Result<(), String> {
    if version == PROTOCOL_VERSION { Ok(()) } else { Err(version_mismatch_message(version)) }
}

pub(crate) fn version_mismatch_message(version: u32) -> String {
    format!(
        "the peer uses version {version} of the mesh protocol but this node uses version {PROTOCOL_VERSION}: \
         run releases that support the same version on both nodes"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_error_text_is_truncated_to_one_short_line() {
        let status = Status::internal(format!("a\nb\u{1b}[31m{}", "é".repeat(REFUSAL_BYTES_MAX)));
        let text = status_text(&status);
        assert!(text.starts_with("ab[31mé") && text.len() <= REFUSAL_BYTES_MAX, "{text}");
        assert_eq!(status_text(&Status::new(Code::Unavailable, "")), "Unavailable");
    }
}
