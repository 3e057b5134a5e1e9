//! Sets up the transport layers of a socket within the connect timeout: PROXY protocol header, TLS, WebSocket. The gate
//! is below all layers, so none of them can write without the lease check.

use crate::{
    config::{Shared, Transport},
    metrics::Unanswered,
    refused::NotOpened,
    transport::{
        proxy_header,
        socket::{Gate, GatedTcp, SocketClosed},
        tls::{self, Tls},
        websocket::{self, Refused},
    },
};
use ntex::io::{Filter, Io, IoBoxed, Layer};
use rollcall_broker::Peer;
use std::{io, net::SocketAddr, rc::Rc, time::Duration};
use tokio::{net::TcpStream, time::timeout};

/// How long a TLS alert or an HTTP error response may take to flush.
const REFUSAL_LIMIT: Duration = Duration::from_millis(1500);

/// A socket that is ready for MQTT.
pub(crate) struct Opened {
    pub(crate) io: IoBoxed,
    pub(crate) closed: SocketClosed,
    pub(crate) peer: Peer,
}

/// Sets up all layers. `limit` bounds only the TLS handshake; the caller must apply it to the whole call.
pub(crate) async fn open(
    tcp: std::net::TcpStream,
    address: SocketAddr,
    transport: Transport,
    limit: Duration,
    shared: &Shared,
    gate: Rc<Gate>,
) -> Result<Opened, NotOpened> {
    let not = |cause, address| NotOpened { cause, why: String::new(), address };
    let mut tcp = TcpStream::from_std(tcp).map_err(|error| {
        tracing::debug!(%error, "failed to register an accepted socket with the runtime");
        not(Unanswered::PeerGone, address)
    })?;
    let mut peer = Peer::from(address);
    if shared.proxy_protocol {
        match proxy_header::read(&mut tcp).await {
            Ok(client) => peer.address = client.unwrap_or(address),
            Err(proxy_header::Fault::Gone) => return Err(not(Unanswered::PeerGone, address)),
            Err(proxy_header::Fault::Malformed) => return Err(not(Unanswered::ProxyHeader, address)),
        }
    }
    let (stream, mut closed) = GatedTcp::new(tcp, gate.clone());
    let io = Io::new(stream, shared.io.clone());
    if !transport.is_secure() {
        return over(io, closed, peer, transport, shared).await;
    }
    let certificates = shared.certificates.as_ref().ok_or(not(Unanswered::Tls, peer.address))?;
    let io = tls::begin(io, certificates.server_config()).map_err(|error| NotOpened {
        why: format!("cannot start a TLS session: {error}"),
        ..not(Unanswered::Tls, peer.address)
    })?;
    let admitted = handshake_within(&io, limit).await.and_then(|()| {
        let session = io.filter().session();
        let admitted = certificates.admit(session.server_name(), session.peer_certificates());
        admitted.map_err(|_| {
            let why = "the client presented no certificate that is trusted for the server name it requested";
            (Unanswered::Tls, why.to_owned())
        })
    });
    let admitted = match admitted {
        Ok(admitted) => admitted,
        Err((cause, why)) => {
            if cause == Unanswered::Tls {
                // Linger, so that data that the client still sends does not cause a reset that discards the alert.
                gate.linger();
                io.close();
                closed.wait(REFUSAL_LIMIT).await;
            }
            return Err(NotOpened { cause, why, address: peer.address });
        }
    };
    peer.certificate = admitted.certificate;
    over(io, closed, peer, transport, shared).await
}

async fn handshake_within<F: Filter>(io: &Io<Layer<Tls, F>>, limit: Duration) -> Result<(), (Unanswered, String)> {
    match timeout(limit, tls::handshake(io)).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) if error.kind() == io::ErrorKind::NotConnected => Err((Unanswered::PeerGone, String::new())),
        Ok(Err(error)) => Err((Unanswered::Tls, format!("the TLS handshake failed: {error}"))),
        Err(_) => Err((Unanswered::ConnectTimeout, "the TLS handshake timed out".to_owned())),
    }
}

async fn over<F: Filter>(
    io: Io<F>,
    mut closed: SocketClosed,
    peer: Peer,
    transport: Transport,
    shared: &Shared,
) -> Result<Opened, NotOpened> {
    if !transport.is_web() {
        return Ok(Opened { io: io.into(), closed, peer });
    }
    let (io, refused) = match websocket::upgrade(io, shared.limits.packet_bytes_max).await {
        Ok(io) => return Ok(Opened { io: io.into(), closed, peer }),
        Err(refused) => refused,
    };
    // An error means that the client has already disconnected.
    drop(io.encode_slice(refused.answer().as_bytes()));
    io.close();
    closed.wait(REFUSAL_LIMIT).await;
    let cause = if refused == Refused::Gone { Unanswered::PeerGone } else { Unanswered::Invalid };
    Err(NotOpened { cause, why: refused.why().to_owned(), address: peer.address })
}
