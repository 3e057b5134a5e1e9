//! Opens a connection: TCP, TLS and authentication.

use crate::{
    channel_binding::server_end_point,
    database_url::{DatabaseUrl, Server},
    error::{Error, ServerError},
    wire::{Socket, Wire},
};
use bytes::BytesMut;
use fallible_iterator::FallibleIterator as _;
use postgres_protocol::{
    authentication::{
        md5_hash,
        sasl::{ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256},
    },
    message::{backend::Message, frontend},
};
use std::{io, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, lookup_host},
    task::JoinSet,
    time::timeout,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{ClientConfig, pki_types::ServerName},
};

const STARTUP_BYTES_MAX: usize = 64 << 10;
/// As RFC 8305 recommends.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);
const OTHER_PROTOCOL: &str = "the response is not from PostgreSQL; check the port";
const NO_BINDING: &str = "the server does not offer SCRAM with channel binding; remove channel_binding=require";

/// It has no `Debug`, because it holds a password.
#[derive(Clone)]
pub struct Config {
    /// Its user, password and `sslmode` are not used.
    pub url: DatabaseUrl,
    pub user: String,
    pub password: Option<String>,
    pub tls: Option<Arc<ClientConfig>>,
    /// The setting for trusted certificate authorities, which errors name.
    pub ca_option: &'static str,
    pub connect_timeout: Duration,
}

fn failure(problem: impl Into<String>) -> Error {
    Error::Connection(problem.into())
}

/// Also returns the process id that the server announced. The caller must end the wait after `limit`.
pub(crate) async fn open(config: &Config, server: &Server, limit: Duration) -> Result<(Wire, i32), Error> {
    let (socket, end_point) = dial(config, server, limit).await?;
    let mut wire = Wire::new(socket, STARTUP_BYTES_MAX);
    log_in(&mut wire, config, &end_point).await.map(|process_id| (wire, process_id))
}

pub(crate) fn explain(error: Error, server: &Server, limit: Duration) -> String {
    let problem = match error {
        Error::Timeout => format!("no response within {limit:.1?}; check the address"),
        Error::TooLarge => OTHER_PROTOCOL.to_owned(),
        other => other.to_string(),
    };

    // With TLS 1.3, these alerts arrive after the handshake.
    let is_alert = |name: &&str| problem.contains(&format!("fatal alert: {name}"));
    let is_rejected = ["Certificate", "BadCertificate", "UnsupportedCertificate", "UnknownCA"].iter().any(is_alert);
    let advice = if is_rejected { "; the server requires a valid client certificate that it trusts" } else { "" };
    format!("cannot connect to {server}: {problem}{advice}")
}

/// Starts the next attempt when one fails or is slow, so that a silent address does not delay the others.
async fn connect_any(addresses: &[SocketAddr], limit: Duration) -> io::Result<TcpStream> {
    let mut attempts = JoinSet::new();
    let mut error = io::Error::other("the host has no address");
    let mut untried = addresses.iter();
    let delay = NEXT_ADDRESS_DELAY.min(limit / addresses.len().max(1) as u32);
    loop {
        if let Some(address) = untried.next() {
            attempts.spawn(TcpStream::connect(*address));
        }

        let Ok(finished) = timeout(delay, attempts.join_next()).await else { continue };
        match finished.ok_or(error)?? {
            Ok(socket) => return Ok(socket),
            Err(last) => error = last,
        }
    }
}

fn explain_handshake(error: &str, ca_option: &str) -> String {
    let is_any = |causes: &[&str]| causes.iter().any(|cause| error.contains(cause));
    if is_any(&["UnknownIssuer", "BadSignature", "CaUsedAsEndEntity"]) {
        return format!(
            "the server's certificate is not signed by a trusted authority; set {ca_option} to your provider's CA \
             and any intermediates, or use sslmode=no-verify to encrypt without verifying the server"
        );
    }

    if is_any(&["UnsupportedSignatureAlgorithm", "HandshakeFailure", "ProtocolVersion"]) {
        let needs = "TLS 1.2 or later with ECDHE, and SHA-2 certificates with RSA, P-256, P-384 or Ed25519 keys";
        return format!("the TLS handshake failed: {error}; the server must offer {needs}");
    }

    // libpq also accepts a common name, and version 1 certificates.
    if is_any(&["not valid for name", "NotValidForName", "UnsupportedCertVersion"]) {
        return format!(
            "the TLS handshake failed: {error}; the server's certificate must list the URL's host in subjectAltName, \
             unless you use sslmode=verify-ca with {ca_option}"
        );
    }

    format!("the TLS handshake failed: {error}")
}

/// Also returns the data for channel binding, which is empty without TLS.
async fn dial(config: &Config, server: &Server, limit: Duration) -> Result<(Box<dyn Socket>, Vec<u8>), Error> {
    let resolved = lookup_host((server.host.as_str(), server.port)).await;
    let addresses: Vec<_> = resolved.map_err(|error| failure(error.to_string()))?.collect();
    let connected = connect_any(&addresses, limit).await;
    let mut socket = connected.map_err(|error| match error.kind() {
        io::ErrorKind::ConnectionRefused => failure("connection refused; check the address and that the server runs"),
        _ => failure(error.to_string()),
    })?;

    socket.set_nodelay(true)?;
    let Some(tls) = &config.tls else { return Ok((Box::new(socket), Vec::new())) };

    let mut request = BytesMut::new();
    frontend::ssl_request(&mut request);
    socket.write_all(&request).await?;

    // Exactly one byte is read, so that no plain text can pass for a part of the encrypted stream.
    match socket.read_u8().await? {
        b'S' => {}
        b'N' => return Err(failure("the server does not offer TLS; enable it, or end the URL with ?sslmode=disable")),
        // The text is not shown, because the server is not authenticated yet.
        b'E' => return Err(failure("the server rejected the connection before TLS; check its log and its limits")),
        _ => return Err(failure(OTHER_PROTOCOL)),
    }

    let name = ServerName::try_from(server.host.clone()).map_err(|_| failure("invalid host name for TLS"))?;
    let stream = TlsConnector::from(tls.clone()).connect(name, socket).await;
    let stream = stream.map_err(|error| failure(explain_handshake(&error.to_string(), config.ca_option)))?;
    let end_point = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).map(|one| server_end_point(one));
    Ok((Box::new(stream), end_point.unwrap_or_default()))
}

async fn log_in(wire: &mut Wire, config: &Config, end_point: &[u8]) -> Result<i32, Error> {
    let user = config.user.as_str();
    let database = config.url.database.as_deref().unwrap_or(&config.user);
    let name = config.url.application_name.as_deref().unwrap_or("rollcall");
    let parameters = [("user", user), ("database", database), ("client_encoding", "UTF8"), ("application_name", name)];
    let options = config.url.options.as_deref().map(|options| ("options", options));
    frontend::startup_message(parameters.into_iter().chain(options), &mut wire.output)?;

    let password = config.password.as_deref().map(str::as_bytes);
    let password = || password.ok_or_else(|| failure("the server requires a password, and none is set"));

    let mut scram: Option<ScramSha256> = None;
    let mut needs_binding = config.url.requires_channel_binding;
    let mut process_id = 0;
    loop {
        match (wire.receive(config.connect_timeout).await?, &mut scram) {
            (Message::ErrorResponse(body), _) => return Err(Error::Server(ServerError::parse(&body, false)?)),
            (Message::NoticeResponse(_), _) => {}
            (Message::AuthenticationSasl(body), None)
                if needs_binding && body.mechanisms().any(|name| Ok(name == SCRAM_SHA_256_PLUS))? =>
            {
                let binding = ChannelBinding::tls_server_end_point(end_point.to_vec());
                let exchange = scram.insert(ScramSha256::new(password()?, binding));
                frontend::sasl_initial_response(SCRAM_SHA_256_PLUS, exchange.message(), &mut wire.output)?;
            }
            (_, None) if needs_binding => return Err(failure(NO_BINDING)),
            (Message::AuthenticationCleartextPassword, None) => {
                frontend::password_message(password()?, &mut wire.output)?;
            }
            (Message::AuthenticationMd5Password(body), None) => {
                let hash = md5_hash(user.as_bytes(), password()?, body.salt());
                frontend::password_message(hash.as_bytes(), &mut wire.output)?;
            }
            (Message::AuthenticationSasl(_), None) => {
                let exchange = scram.insert(ScramSha256::new(password()?, ChannelBinding::unsupported()));
                frontend::sasl_initial_response(SCRAM_SHA_256, exchange.message(), &mut wire.output)?;
            }
            (Message::AuthenticationSaslContinue(body), Some(exchange)) => {
                exchange.update(body.data())?;
                frontend::sasl_response(exchange.message(), &mut wire.output)?;
            }
            (Message::AuthenticationSaslFinal(body), Some(exchange)) => {
                exchange.finish(body.data())?;
                scram = None;
                needs_binding = false;
            }
            (Message::BackendKeyData(body), None) => process_id = body.process_id(),
            (Message::ReadyForQuery(_), None) => return Ok(process_id),
            (Message::AuthenticationOk | Message::ParameterStatus(_), None) => {}
            _ => return Err(failure("unsupported authentication method; use scram-sha-256, md5, password or cert")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpSocket;

    #[test]
    fn a_rejected_client_certificate_is_explained() {
        use tokio_rustls::rustls::{AlertDescription, Error::AlertReceived};
        for alert in [AlertDescription::CertificateRequired, AlertDescription::UnknownCA] {
            let error = io::Error::other(AlertReceived(alert));
            let server = Server { host: "db".into(), port: 1 };
            assert!(explain(error.into(), &server, Duration::ZERO).contains("client certificate"));
        }
    }

    #[tokio::test]
    async fn a_silent_address_does_not_hide_the_next_one() {
        if !rollcall_test_platforms::linux_provides("a listener that does not respond") {
            return;
        }

        let listeners = [0, 8].map(|backlog| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
            socket.listen(backlog).unwrap()
        });
        let addresses = listeners.each_ref().map(|listener| listener.local_addr().unwrap());

        // Linux does not respond while a listener's queue is full.
        let _queued = TcpStream::connect(addresses[0]).await.unwrap();
        let socket = timeout(Duration::from_secs(30), connect_any(&addresses, Duration::from_secs(600))).await;
        assert_eq!(socket.unwrap().unwrap().peer_addr().unwrap(), addresses[1]);
    }
}
