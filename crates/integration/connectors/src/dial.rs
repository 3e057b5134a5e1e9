//! Opens TCP and TLS connections for the HTTP and MQTT connectors, and explains why one failed.

use crate::context::Context;
use rollcall_resources::integration::{ConnectorError, TargetUrl, TlsSettings};
use rustls::{CertificateError, ClientConfig, pki_types::ServerName};
use std::{error::Error, io, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::TlsConnector;

/// The longest wait for a TCP connection, and again for the TLS handshake.
pub(crate) const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(5);
/// The longest wait for a TLS server to close its side.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

pub(crate) async fn dial(
    url: &TargetUrl,
    tls: Option<&TlsSettings>,
    context: &Context,
    limit: Duration,
) -> Result<Box<dyn Socket>, ConnectorError> {
    let limit = limit.min(CONNECT_TIMEOUT_MAX);
    let config = tls_config(url, tls, context)?;
    handshake(url, connect(url, limit).await?, config, limit).await
}

/// Returns `None` if the URL does not use TLS.
pub(crate) fn tls_config(
    url: &TargetUrl,
    tls: Option<&TlsSettings>,
    context: &Context,
) -> Result<Option<ClientConfig>, ConnectorError> {
    url.tls.then(|| Ok(context.tls(tls.unwrap_or(&TlsSettings::default()))?.config)).transpose()
}

pub(crate) async fn connect(url: &TargetUrl, limit: Duration) -> Result<TcpStream, ConnectorError> {
    let failed = |error: io::Error| connect_error(url, &error);
    let connected = timeout(limit, TcpStream::connect((url.host.as_str(), url.port))).await;
    let socket =
        connected.map_err(|_| cannot_connect(url, &format!("timed out after {limit:?}; check the address")))?;
    let socket = socket.map_err(failed)?;
    socket.set_nodelay(true).map_err(failed)?;
    Ok(socket)
}

/// Starts TLS on the socket, if there is a configuration.
pub(crate) async fn handshake(
    url: &TargetUrl,
    socket: TcpStream,
    config: Option<ClientConfig>,
    limit: Duration,
) -> Result<Box<dyn Socket>, ConnectorError> {
    let failed = |error: io::Error| connect_error(url, &error);
    let Some(config) = config else { return Ok(Box::new(socket)) };
    let name = ServerName::try_from(url.host.clone()).map_err(|_| cannot_connect(url, "invalid host name for TLS"))?;
    let handshake = timeout(limit, TlsConnector::from(Arc::new(config)).connect(name, socket)).await;
    let silent = |_| cannot_connect(url, &format!("no TLS handshake within {limit:?}; check that this port uses TLS"));
    Ok(Box::new(handshake.map_err(silent)?.map_err(failed)?))
}

/// Closes an unused connection. Fails if the server has refused the client's certificate or its absence, which TLS 1.3
/// reports only after the handshake.
pub(crate) async fn close(url: &TargetUrl, mut socket: Box<dyn Socket>) -> Result<(), ConnectorError> {
    // Without close_notify, servers log an error.
    drop(timeout(CLOSE_TIMEOUT, socket.shutdown()).await);

    if url.tls
        && let Ok(Err(error)) = timeout(CLOSE_TIMEOUT, socket.read_u8()).await
        && matches!(root_cause(&error).0.downcast_ref::<rustls::Error>(), Some(rustls::Error::AlertReceived(_)))
    {
        return Err(connect_error(url, &error));
    }

    Ok(())
}

/// Explains an error that occurred before the connection was established.
pub(crate) fn connect_error(url: &TargetUrl, error: &(dyn Error + 'static)) -> ConnectorError {
    use io::ErrorKind::{ConnectionRefused, ConnectionReset, UnexpectedEof};

    match root_cause(error).1 {
        Some(ConnectionRefused) => {
            cannot_connect(url, "connection refused; check the address and that the server runs")
        }
        Some(ConnectionReset | UnexpectedEof) if url.tls => {
            cannot_connect(url, "the server closed the connection in the TLS handshake; check that this port uses TLS")
        }
        _ => cannot_connect(url, &explain(error)),
    }
}

/// Describes the root cause only. The errors around it may quote the URL, whose query can be secret.
pub(crate) fn explain(error: &(dyn Error + 'static)) -> String {
    let cause = root_cause(error).0;
    match cause.downcast_ref::<rustls::Error>() {
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "the server's certificate is not signed by a trusted authority; set tls.ca".to_owned()
        }
        // rustls has no variant for this error of its certificate library.
        Some(rustls::Error::InvalidCertificate(problem)) if problem.to_string().contains("CaUsedAsEndEntity") => {
            "the server's certificate is self-signed or an authority; set tls.ca to that same certificate".to_owned()
        }
        Some(rustls::Error::InvalidCertificate(problem)) => format!("the server's certificate is invalid: {problem}"),
        Some(rustls::Error::InvalidMessage(_)) => "the response is not TLS; check that this port uses TLS".to_owned(),
        Some(rustls::Error::AlertReceived(alert)) => {
            format!("the server refused the TLS handshake ({alert:?}); check tls.certificate and tls.key")
        }
        _ => cause.to_string(),
    }
}

pub(crate) fn cannot_connect(url: &TargetUrl, problem: &str) -> ConnectorError {
    ConnectorError::new(format!("cannot connect to {}: {problem}", url.address()))
}

/// Returns the innermost error, and the kind of the innermost I/O error.
fn root_cause<'a>(mut error: &'a (dyn Error + 'static)) -> (&'a (dyn Error + 'static), Option<io::ErrorKind>) {
    let mut kind = None;
    loop {
        // `source` of an I/O error skips the error that it wraps.
        let inner = match error.downcast_ref::<io::Error>() {
            Some(io) => {
                kind = Some(io.kind());
                io.get_ref().map(|inner| inner as &(dyn Error + 'static))
            }
            None => error.source(),
        };
        let Some(inner) = inner else { return (error, kind) };
        error = inner;
    }
}
