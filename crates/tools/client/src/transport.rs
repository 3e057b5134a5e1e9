//! The byte stream below both clients: TCP, with or without TLS.
//!
//! All TLS state is boxed, so that a plaintext connection does not pay for its size.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};
use tokio::{
    io::{AsyncRead, AsyncWriteExt as _, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{ClientConfig, client::Resumption, pki_types::ServerName},
};

/// A server's address and TLS settings. An address alone converts to a plaintext endpoint.
#[derive(Clone)]
pub struct Endpoint {
    pub(crate) address: SocketAddr,
    tls: Option<Arc<(TlsConnector, ServerName<'static>)>>,
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Endpoint {
        Endpoint { address, tls: None }
    }
}

impl Endpoint {
    /// The server's certificate must be valid for `host`.
    pub fn with_tls(address: SocketAddr, host: &str, mut config: ClientConfig) -> Result<Endpoint, String> {
        let name = ServerName::try_from(host.to_owned()).map_err(|_| format!("{host:?} is not a valid host name"))?;
        // Real devices cannot resume each other's sessions.
        config.resumption = Resumption::disabled();
        Ok(Endpoint { address, tls: Some(Arc::new((TlsConnector::from(Arc::new(config)), name))) })
    }

    /// Performs the TLS handshake, if this endpoint has one. TLS errors have the kind `InvalidData`.
    pub async fn handshake(&self, tcp: TcpStream) -> io::Result<Stream> {
        let Some((connector, name)) = self.tls.as_deref() else { return Ok(Stream::Plain(tcp)) };
        let handshake = Box::pin(connector.connect(name.clone(), tcp));
        Ok(Stream::Tls(Box::new(handshake.await?)))
    }
}

/// An open connection.
#[derive(Debug)]
pub enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

impl Stream {
    /// Writes all bytes. TLS also needs a flush, because it buffers what a full socket does not accept.
    pub async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Stream::Plain(tcp) => tcp.write_all(bytes).await,
            Stream::Tls(tls) => {
                tls.write_all(bytes).await?;
                tls.flush().await
            }
        }
    }

    /// Closes the sending direction.
    pub(crate) async fn shutdown(&mut self) -> io::Result<()> {
        match self {
            Stream::Plain(tcp) => tcp.shutdown().await,
            Stream::Tls(tls) => tls.shutdown().await,
        }
    }

    /// Makes dropping the stream reset the connection.
    pub fn set_zero_linger(&self) -> io::Result<()> {
        match self {
            Stream::Plain(tcp) => tcp.set_zero_linger(),
            Stream::Tls(tls) => tls.get_ref().0.set_zero_linger(),
        }
    }
}

impl AsyncRead for Stream {
    #[inline]
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(tcp) => Pin::new(tcp).poll_read(context, buffer),
            Stream::Tls(tls) => match Pin::new(tls).poll_read(context, buffer) {
                // Many brokers close without close_notify. The clients detect a truncated packet themselves.
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
                other => other,
            },
        }
    }
}
