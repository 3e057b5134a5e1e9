//! Secures a TCP connection between two nodes, in either direction.
//!
//! Releases up to 0.6.0 use clear text unless they have `[cluster.tls]`. While its cluster may still contain such a node,
//! this node accepts clear text, and dials in clear text if a peer responds to TLS with it.

use crate::{
    limits::{CONNECT_TIMEOUT, HANDSHAKE_TIMEOUT, READ_BUFFER_BYTES},
    local::LocalNode,
    tls::CertificateSource,
    transport::connection::{AcceptedStream, ConnectionAuth},
};
use rollcall_contracts::WhenWoken;
use rustls::{AlertDescription, CertificateError, InvalidMessage};
use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader, ReadBuf},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::TlsStream;
use tokio_util::sync::WaitForCancellationFutureOwned;
use tonic::transport::server::Connected;

/// The first byte of a TLS connection: the content type of a handshake record.
const TLS_HANDSHAKE: u8 = 22;

pub(crate) const SECRET_DIFFERS: &str =
    "the cluster secret differs: set `secret` in [cluster] to the same value on all nodes";
const CLEAR_TEXT_REJECTED: &str =
    "the other node does not use TLS: run release 0.7.0 or later on it, with [cluster.tls] on all nodes or on none";
const OTHER_AUTHORITY: &str = "the other node's certificate is not from the cluster secret: set [cluster.tls] on all \
                               nodes or on none";

/// Why a connection could not be secured.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SocketError {
    #[error("{SECRET_DIFFERS}")]
    SecretDiffers,
    #[error("{CLEAR_TEXT_REJECTED}")]
    ClearText,
    /// One side has rejected the other's TLS handshake.
    #[error("{0}")]
    Rejected(String),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl SocketError {
    fn from_handshake(error: io::Error, source: CertificateSource) -> Self {
        use rustls::Error::{AlertReceived, InvalidCertificate};

        let Some(cause) = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) else {
            return SocketError::Io(error);
        };

        // All derived roots have the same name, so another secret shows as a wrong signature.
        let is_derived = source == CertificateSource::Secret;
        match cause {
            rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => SocketError::ClearText,
            InvalidCertificate(CertificateError::BadSignature) | AlertReceived(AlertDescription::DecryptError)
                if is_derived =>
            {
                SocketError::SecretDiffers
            }
            InvalidCertificate(_) if is_derived => SocketError::Rejected(OTHER_AUTHORITY.to_owned()),
            _ => SocketError::Rejected(format!("the TLS handshake failed: {cause}")),
        }
    }
}

/// A connection to another node. It is buffered because rustls reads only 4 KiB with each call.
pub(crate) enum Socket<S> {
    Tls(Box<TlsStream<BufReader<S>>>),
    Clear { io: BufReader<S>, forbidden: WhenWoken<WaitForCancellationFutureOwned> },
}

pub(crate) async fn connect(local: &LocalNode, host: &str, to: SocketAddr) -> Result<Socket<TcpStream>, SocketError> {
    let tls = local.tls();
    let name = tls.server_name(host).map_err(io::Error::other)?;

    let handshake = tls.connector.connect(name, connect_tcp(to).await?);
    let error = match timeout(HANDSHAKE_TIMEOUT, handshake).await.map_err(io::Error::from)? {
        Ok(stream) => return Ok(Socket::Tls(Box::new(stream.into()))),
        Err(error) => SocketError::from_handshake(error, tls.source),
    };

    match error {
        SocketError::ClearText if local.allows_clear_text() => Ok(Socket::clear(connect_tcp(to).await?, local)),
        error => Err(error),
    }
}

async fn connect_tcp(to: SocketAddr) -> io::Result<BufReader<TcpStream>> {
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(to)).await??;
    stream.set_nodelay(true)?;
    Ok(BufReader::with_capacity(READ_BUFFER_BYTES, stream))
}

/// `stream` enforces the handshake timeout.
pub(crate) async fn accept(local: &LocalNode, stream: AcceptedStream) -> Result<Socket<AcceptedStream>, SocketError> {
    let mut io = BufReader::with_capacity(READ_BUFFER_BYTES, stream);
    let first_byte = io.fill_buf().await?.first().copied();

    match first_byte {
        None => Err(SocketError::Io(io::ErrorKind::UnexpectedEof.into())),
        Some(TLS_HANDSHAKE) => {
            let tls = local.tls();
            let stream = tls.acceptor.accept(io).await.map_err(|e| SocketError::from_handshake(e, tls.source))?;
            Ok(Socket::Tls(Box::new(stream.into())))
        }
        Some(_) if local.allows_clear_text() => Ok(Socket::clear(io, local)),
        Some(_) => Err(SocketError::ClearText),
    }
}

trait Duplex: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> Duplex for S {}

impl<S> Socket<S> {
    fn clear(io: BufReader<S>, local: &LocalNode) -> Self {
        Socket::Clear { io, forbidden: WhenWoken::new(local.clear_text_forbidden.clone().cancelled_owned()) }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket<S> {
    /// Fails for a clear-text connection once the node forbids them, and wakes the task when that happens.
    fn open(self: Pin<&mut Self>, cx: &mut Context<'_>) -> io::Result<Pin<&mut dyn Duplex>> {
        match self.get_mut() {
            Socket::Tls(stream) => Ok(Pin::new(stream)),
            Socket::Clear { io, forbidden } => {
                if Pin::new(forbidden).poll(cx).is_ready() {
                    return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the cluster now requires TLS"));
                }
                Ok(Pin::new(io))
            }
        }
    }
}

impl Connected for Socket<AcceptedStream> {
    type ConnectInfo = Arc<ConnectionAuth>;

    fn connect_info(&self) -> Arc<ConnectionAuth> {
        let io = match self {
            Socket::Tls(stream) => stream.get_ref().0,
            Socket::Clear { io, .. } => io,
        };
        Arc::clone(io.get_ref().session())
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Socket<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.open(cx)?.poll_read(cx, buf)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.open(cx)?.poll_write(cx, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open(cx)?.poll_shutdown(cx)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.open(cx)?.poll_write_vectored(cx, bufs)
    }

    /// Lets the header and the payload of an HTTP/2 frame share a TLS record and a system call.
    fn is_write_vectored(&self) -> bool {
        true
    }
}
