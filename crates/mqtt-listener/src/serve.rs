//! Sets up an accepted socket: adds the transport layers, then runs the connection engine.

use crate::{
    config::{ListenerContext, Transport},
    connection::{Dependencies, Engine, outbound::Outbound},
    eviction::wait_for_eviction,
    metrics::ConnectFailureCause,
    refused::{self, ConnectFailure},
    transport::{
        layers::{self, MqttStream},
        socket::Gate,
    },
    wire::WireCodec,
};
use rollcall_broker::{ClosingSignal, OpenSocket};
use rollcall_session::Connection;
use rollcall_types::BootTime;
use std::{
    net::{SocketAddr, TcpStream},
    rc::Rc,
    time::Duration,
};

pub(crate) struct AcceptedSocket {
    pub(crate) tcp: TcpStream,
    pub(crate) peer: SocketAddr,
    pub(crate) transport: Transport,
    pub(crate) accepted_at: BootTime,
    pub(crate) socket: OpenSocket,
    pub(crate) closing: ClosingSignal,
}

/// Serves one socket until its connection ends.
pub(crate) async fn serve(accepted: AcceptedSocket, shared: ListenerContext) {
    let gate = Rc::new(Gate::default());
    let AcceptedSocket { tcp, peer, transport, accepted_at, mut socket, mut closing } = accepted;
    let limit = match shared.limits.connect_timeout_ms {
        0 => Duration::MAX,
        limit_ms => Duration::from_millis(limit_ms.saturating_sub(shared.broker.lease.now().since(accepted_at))),
    };
    let layers = Box::pin(layers::open(tcp, peer, transport, limit, &shared, gate.clone()));
    let not = |cause| ConnectFailure { cause, detail: String::new(), address: peer };
    let result = tokio::select! {
        biased;
        () = closing.wait() => Err(not(ConnectFailureCause::Closing)),
        result = tokio::time::timeout(limit, layers) => result.unwrap_or_else(|_| Err(not(ConnectFailureCause::ConnectTimeout))),
        () = wait_for_eviction(&mut socket, &gate, &shared.broker) => Err(not(ConnectFailureCause::Evicted)),
    };
    socket.end_client_wait();
    let MqttStream { io, closed, peer } = match result {
        Ok(accepted_at) => accepted_at,
        Err(ended) => return refused::record(&shared.broker, ended, None),
    };
    let wire = WireCodec::new(shared.limits.packet_bytes_max, shared.name_policy, shared.reason_strings);
    let engine = Engine::new(Dependencies {
        outbound: Outbound::new(io, wire, gate, transport),
        closed,
        session: Connection::new(shared.limits, rand::random(), accepted_at),
        socket,
        closing,
        peer,
        broker: shared.broker,
    });
    Box::pin(engine.run()).await;
}
