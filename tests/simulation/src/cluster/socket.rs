//! A client's socket, in place of the MQTT listener: it hands a CONNECT to the broker, asks the gate before each packet, and
//! closes and releases in the order that [`HeldClaim`] demands. Every client subscribes to all wills.

use crate::world::{
    World,
    journal::{Event, Journal},
    ms,
};
use rollcall_broker::{Broker, ClosingSignal, Connection, ConnectionCommand, HeldClaim};
use rollcall_contracts::mutants::Mutant;
use rollcall_session::{
    ConnectRequest, DisconnectCause, Outgoing, Phase, RequestedSubscription, RetainHandling, disconnect_plan,
};
use rollcall_types::{DisconnectReason, NodeId, Protocol, QoS};
use std::{
    future::poll_fn,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

/// The topic of all wills. Their payload is the number of their socket.
pub(super) const WILLS: &str = "gone";
/// The socket of a client that has left waits so long for its release.
const RELEASE_MS: u64 = 2000;
/// Time between two packets to a client.
const PACKET_MS: u64 = 200;
/// Longest time that a close takes.
const CLOSE_MS_MAX: u64 = 20;
/// Time between a close and a release that a mutant has swapped.
const SWAPPED_MS: u64 = 100;

/// The client's end. Dropping it ends the connection without a word.
pub(super) struct Socket {
    disconnect: mpsc::Sender<u8>,
    connack: Arc<AtomicBool>,
}

impl Socket {
    /// Connects to a node. The socket's number is the client's port, so that a claim names its socket.
    pub(super) fn open(world: &World, journal: &Journal, node: u64, number: u64, request: ConnectRequest) -> Socket {
        let (disconnect, from_client) = mpsc::channel(1);
        let (node, connack) = (&world.nodes[&NodeId(node)], Arc::<AtomicBool>::default());
        if let Some(member) = node.member().filter(|_| node.serves()) {
            let accepted = Accepted { socket: number, journal: journal.clone(), from_client, connack: connack.clone() };
            node.spawn(accepted.serve(Arc::clone(&member.broker), request));
        }
        Socket { disconnect, connack }
    }

    pub(super) fn has_connack(&self) -> bool {
        self.connack.load(Ordering::SeqCst)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.disconnect.is_closed()
    }

    /// DISCONNECT with this reason code.
    pub(super) fn disconnect(self, code: u8) {
        let _closed = self.disconnect.try_send(code);
    }
}

/// The node's end. Dropping it is the close.
struct Accepted {
    socket: u64,
    journal: Journal,
    from_client: mpsc::Receiver<u8>,
    connack: Arc<AtomicBool>,
}

impl Accepted {
    async fn serve(mut self, broker: Arc<Broker>, request: ConnectRequest) {
        let (mut closing, _counted) = (broker.sockets.closing_signal(), broker.sockets.open());
        let peer = SocketAddr::from(([10, 0, 0, 1], u16::try_from(self.socket).unwrap()));
        let connected = tokio::select! {
            biased;
            () = closing.wait() => return,
            _ = self.from_client.recv() => return,
            connected = broker.connector.connect(request, peer) => connected,
        };
        let Some(held) = connected.ok().filter(|held| held.connection().may_send()) else { return };
        self.journal.note(Event::Connack { socket: self.socket, connection: Arc::clone(held.connection()) });
        self.connack.store(true, Ordering::SeqCst);
        let wills = RequestedSubscription {
            filter: WILLS.into(),
            qos: QoS::AtMostOnce,
            no_local: false,
            retain_as_published: false,
            retain_handling: RetainHandling::AtSubscribe,
        };
        drop(broker.subscriber.subscribe(held.connection(), None, &[], &[(wills, None)]));
        let cause = self.converse(held.connection()).await;
        self.finish(held, disconnect_plan(cause, Phase::Open, Some(Protocol::V5)).reason, closing).await;
    }

    async fn converse(&mut self, connection: &Connection) -> DisconnectCause {
        let socket = self.socket;
        loop {
            let next = tokio::select! {
                biased;
                next = poll_fn(|cx| connection.poll_next(cx, true)) => Some(next),
                said = self.from_client.recv() => return said.map_or(DisconnectCause::ConnectionLost, DisconnectCause::ClientDisconnected),
                () = sleep(ms(PACKET_MS)) => None,
            };
            match next {
                Some(ConnectionCommand::Close(order)) => return DisconnectCause::ClosedByBroker(order),
                _ if !connection.may_send() => continue,
                Some(ConnectionCommand::Send(Outgoing::Publish(will))) => {
                    let of = u64::from_be_bytes(will.delivery.message.payload[..].try_into().unwrap());
                    self.journal.note(Event::Will { socket, of });
                }
                _ => {}
            }
            self.journal.note(Event::Packet { socket });
        }
    }

    async fn finish(self, held: HeldClaim, reason: DisconnectReason, mut closing: ClosingSignal) {
        let socket = self.socket;
        if Mutant::ReleaseBeforeClose.is_on() {
            held.release(reason);
            return sleep(ms(SWAPPED_MS)).await;
        }
        if !reason.is_client_initiated() {
            sleep(ms(1 + socket % CLOSE_MS_MAX)).await;
            drop(self);
            return held.release(reason);
        }
        self.journal.note(Event::Closed { socket });
        let left = || (reason == DisconnectReason::Normal).then(|| self.journal.note(Event::Left { socket }));
        if Mutant::CloseBeforeRelease.is_on() {
            left();
            sleep(ms(SWAPPED_MS)).await;
        }
        closing.ignore_earlier();
        let Some(released) = held.release_before_close(reason) else { return };
        tokio::select! {
            biased;
            () = closing.wait() => {}
            recorded = timeout(ms(RELEASE_MS), released) => if matches!(recorded, Ok(Ok(true))) { left(); }
        }
    }
}

impl Drop for Accepted {
    fn drop(&mut self) {
        self.journal.note(Event::Closed { socket: self.socket });
    }
}
