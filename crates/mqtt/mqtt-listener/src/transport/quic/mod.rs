//! MQTT over QUIC: one bidirectional stream carries the connection.
//!
//! The acceptor thread owns the UDP socket and routes datagrams (`listener.rs`). A worker runs the handshake, all
//! encryption and the stream's I/O task (`stream.rs`).

mod idle;
pub(crate) mod listener;
pub(super) mod migration;
mod stream;
mod term_socket;

use crate::{
    config::ListenerContext,
    transport::{gate::Gate, layers::MqttStream},
};
use migration::MigrationCheck;
use ntex::io::Io;
use quinn::{Connection, ConnectionError, Incoming, VarInt, crypto::rustls::HandshakeData};
use rollcall_broker::Peer;
use rollcall_mqtt_driver::{ConnectFailure, ConnectFailureCause};
use rollcall_tls::{ClientRefused, explain_handshake_error, explain_handshake_text};
use rustls::pki_types::CertificateDer;
use std::{net::SocketAddr, rc::Rc};
use stream::QuicStream;

/// The application error code with which a connection closes if its certificate is rejected.
const CERTIFICATE_REJECTED: VarInt = VarInt::from_u32(1);
/// The first error code that carries a TLS alert (RFC 9001, 4.8).
const TLS_ALERT_BASE: u64 = 0x100;

/// Runs the handshake and waits for the client's stream. The caller applies the connect timeout.
pub(crate) async fn open(
    incoming: Incoming,
    address: SocketAddr,
    shared: &ListenerContext,
    gate: Rc<Gate>,
) -> Result<MqttStream, ConnectFailure> {
    let failure = |cause, detail| ConnectFailure { cause, detail, address };
    let handshake_failed = |error| match error {
        ConnectionError::TimedOut => {
            failure(ConnectFailureCause::ConnectTimeout, "the QUIC handshake timed out".into())
        }
        ConnectionError::LocallyClosed => failure(ConnectFailureCause::Closing, String::new()),
        error => failure(ConnectFailureCause::Tls, format!("the QUIC handshake failed: {}", explain(&error))),
    };

    let connection = incoming.accept().map_err(handshake_failed)?.await.map_err(handshake_failed)?;
    gate.record_read();

    let peer = admit(&connection, address, shared).map_err(|refused| {
        connection.close(CERTIFICATE_REJECTED, ClientRefused::Untrusted.to_string().as_bytes());
        failure(ConnectFailureCause::Tls, refused.to_string())
    })?;

    let streams = connection.accept_bi().await.map_err(|_| failure(ConnectFailureCause::PeerGone, String::new()))?;
    let broker = shared.broker.clone();
    gate.watch_migration(MigrationCheck { connection: connection.clone(), address: address.ip().into(), broker });

    let (stream, closed) = QuicStream::new(connection, streams, gate);
    Ok(MqttStream { io: Io::new(stream, shared.io.clone()).into(), closed, peer })
}

/// Checks the client certificate against the requirements of the requested server name.
fn admit(connection: &Connection, address: SocketAddr, shared: &ListenerContext) -> Result<Peer, ClientRefused> {
    let handshake = connection.handshake_data().and_then(|data| data.downcast::<HandshakeData>().ok());
    let (handshake, certificates) = handshake.zip(shared.certificates.as_ref()).ok_or(ClientRefused::Untrusted)?;
    let chain = connection.peer_identity().and_then(|chain| chain.downcast::<Vec<CertificateDer<'static>>>().ok());
    let admitted = certificates.admit(handshake.server_name.as_deref(), chain.as_deref().map(Vec::as_slice))?;
    Ok(Peer { address, certificate: admitted.certificate, uses_file: false })
}

fn explain(error: &ConnectionError) -> String {
    if let ConnectionError::ConnectionClosed(close) = error
        && let Some(Ok(alert)) = u64::from(close.error_code).checked_sub(TLS_ALERT_BASE).map(u8::try_from)
    {
        return explain_handshake_error(&rustls::Error::AlertReceived(alert.into()));
    }
    explain_handshake_text(&error.to_string())
}
