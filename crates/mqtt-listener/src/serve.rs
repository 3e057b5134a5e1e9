//! Sets up an accepted socket: adds the transport layers, then runs the connection engine.

use crate::{
    config::{Shared, Transport},
    connection::{Dependencies, Engine, outbound::Outbound},
    crowd::crowded_out,
    metrics::Unanswered,
    refused::{self, NotOpened},
    transport::{
        layers::{self, Opened},
        socket::Gate,
    },
    wire::Wire,
};
use rollcall_broker::{ClosingSignal, OpenSocket};
use rollcall_session::Connection;
use rollcall_types::BootTime;
use std::{
    net::{SocketAddr, TcpStream},
    rc::Rc,
    time::Duration,
};

pub(crate) struct Accepted {
    pub(crate) tcp: TcpStream,
    pub(crate) peer: SocketAddr,
    pub(crate) transport: Transport,
    pub(crate) opened: BootTime,
    pub(crate) socket: OpenSocket,
    pub(crate) closing: ClosingSignal,
}

/// Serves one socket until its connection ends.
pub(crate) async fn serve(accepted: Accepted, shared: Shared) {
    let gate = Rc::new(Gate::default());
    let Accepted { tcp, peer, transport, opened, mut socket, mut closing } = accepted;
    let limit = match shared.limits.connect_timeout_ms {
        0 => Duration::MAX,
        limit_ms => Duration::from_millis(limit_ms.saturating_sub(shared.broker.lease.now().since(opened))),
    };
    let layers = Box::pin(layers::open(tcp, peer, transport, limit, &shared, gate.clone()));
    let not = |cause| NotOpened { cause, why: String::new(), address: peer };
    let result = tokio::select! {
        biased;
        () = closing.closing() => Err(not(Unanswered::Closing)),
        result = tokio::time::timeout(limit, layers) => result.unwrap_or_else(|_| Err(not(Unanswered::ConnectTimeout))),
        () = crowded_out(&mut socket, &gate, &shared.broker) => Err(not(Unanswered::CrowdedOut)),
    };
    socket.is_served();
    let Opened { io, closed, peer } = match result {
        Ok(opened) => opened,
        Err(ended) => return refused::record(&shared.broker, ended, None),
    };
    let wire = Wire::new(shared.limits.packet_bytes_max, shared.names, shared.reason_strings);
    let engine = Engine::new(Dependencies {
        outbound: Outbound::new(io, wire, gate, transport),
        closed,
        session: Connection::new(shared.limits, rand::random(), opened),
        socket,
        closing,
        peer,
        broker: shared.broker,
    });
    Box::pin(engine.run()).await;
}
