//! The node's end of a [`Client`]'s connection: a [`Transport`] of decoded packets, on which the product's driver runs.
//!
//! The client takes each packet at once, so there is no write backpressure.

use crate::{
    cluster::{
        client::{Client, Wire},
        observer::Observer,
    },
    world::{journal::Journal, node::Node},
};
use parking_lot::MutexGuard;
use rollcall_broker::{Broker, Connection, LocalDelivery, OpenSocket};
use rollcall_contracts::LeaseState;
use rollcall_mqtt_driver::{
    Backlog, ChangeKind, Dependencies, Engine, PacketStart, PacketTooLarge, Received, ScanMode, Scanned, Transport,
};
use rollcall_session::{DecodeFault, Event, Outgoing, Packet};
use rollcall_types::{BootTime, DisconnectReason, Protocol};
use std::{
    collections::VecDeque,
    future::{pending, poll_fn},
    net::SocketAddr,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::time::Instant;

/// About as many small packets as the listener's backlog holds.
const BACKLOG_PACKETS_MAX: usize = 16_384;

/// Serves a client on a node, or closes the connection if the node accepts no clients. `port` is the client's port.
pub(crate) fn accept(node: &Node, client: &Client, port: u16) {
    serve(node, client, SocketAddr::from(([10, 0, 0, 2], port)), None);
}

/// Like [`accept`], and reports to the judge. The socket's number is the client's port, so that a claim names its socket.
pub(super) fn accept_observed(node: &Node, client: &Client, socket: u16, journal: &Journal) {
    serve(node, client, SocketAddr::from(([10, 0, 0, 1], socket)), Some(journal));
}

fn serve(node: &Node, client: &Client, peer: SocketAddr, journal: Option<&Journal>) {
    let mut transport =
        SimulatedSocket { client: client.clone(), connection: None, unsent: Vec::new(), observer: None };
    if !node.serves() {
        return;
    }
    let Some(member) = node.member() else { return };

    let broker = member.broker.clone();
    transport.observer = journal.map(|journal| Observer::new(peer.port().into(), journal.clone(), &broker));

    node.spawn(async move {
        let engine = Engine::new(Dependencies {
            transport,
            session: rollcall_session::Connection::new(Arc::default(), 0, broker.lease.now()),
            closing: broker.sockets.closing_signal(),
            socket: broker.sockets.open(),
            peer: peer.into(),
            broker,
        });
        Box::new(engine).run().await;
    });
}

struct SimulatedSocket {
    client: Client,
    connection: Option<Arc<Connection>>,
    /// The packets that wait for the next flush.
    unsent: Vec<Outgoing>,
    observer: Option<Observer>,
}

impl SimulatedSocket {
    fn wire(&self) -> MutexGuard<'_, Wire> {
        self.client.0.lock()
    }

    /// Locks the wire, and lets its next change wake the task.
    fn poll_wire(&self, cx: &mut Context<'_>) -> MutexGuard<'_, Wire> {
        let mut wire = self.wire();
        wire.node_waker = Some(cx.waker().clone());

        // The client runs outside the node's runtime, so it cannot read the node's clock.
        wire.last_read.get_or_insert_with(Instant::now);
        wire
    }

    fn lease_state(&self) -> LeaseState {
        self.connection.as_ref().map_or(LeaseState::Valid, |connection| connection.lease_state())
    }
}

impl Transport for SimulatedSocket {
    type Backlog = PacketBacklog;
    type PeerWatch = ();

    fn attach(&mut self, connection: Arc<Connection>) {
        self.wire().epoch = Some(connection.epoch());
        self.connection = Some(connection);
    }

    fn connection(&self) -> Option<&Arc<Connection>> {
        self.connection.as_ref()
    }

    fn check_address(&self) {}

    fn is_closed(&self) -> bool {
        self.wire().node_sees_close()
    }

    fn poll_peer_closed(&self, cx: &mut Context<'_>) -> Poll<()> {
        if self.poll_wire(cx).node_sees_close() { Poll::Ready(()) } else { Poll::Pending }
    }

    async fn receive(&self) -> Event {
        match poll_fn(|cx| self.poll_packet(cx)).await {
            Received::Item(packet) => Event::Packet(packet),
            _ => Event::ConnectionLost,
        }
    }

    fn wait_for_eviction(&self, _: &mut OpenSocket, _: &Broker) -> impl Future<Output = ()> {
        pending()
    }

    fn poll_packet(&self, cx: &mut Context<'_>) -> Poll<Received<Packet>> {
        let mut wire = self.poll_wire(cx);
        match wire.read_buffer.pop_front() {
            Some(packet) => Poll::Ready(Received::Item(packet)),
            None if wire.node_sees_close() => Poll::Ready(Received::Closed),
            None => Poll::Pending,
        }
    }

    fn take_acknowledgements(&self, max: usize, visit: impl FnMut(Packet)) {
        let next = || self.wire().read_buffer.pop_front_if(|packet| packet.is_acknowledgement());
        std::iter::from_fn(next).take(max).for_each(visit);
    }

    fn has_buffered_input(&self) -> bool {
        !self.wire().read_buffer.is_empty()
    }

    fn input_ends_with_disconnect(&self) -> bool {
        matches!(self.wire().read_buffer.back(), Some(Packet::Disconnect { .. }))
    }

    fn has_unread_bytes(&self) -> bool {
        self.wire().kernel_buffer.as_ref().is_some_and(|packets| !packets.is_empty())
    }

    fn since_last_read(&self) -> Option<Duration> {
        Some(self.wire().last_read.map_or(Duration::ZERO, |at| at.elapsed()))
    }

    fn peek_packet(&self) -> Option<PacketStart> {
        None
    }

    fn count_next(&self, kind: ChangeKind, backlog: Option<&PacketBacklog>, max: usize) -> usize {
        let wire = self.wire();
        let waiting = backlog.into_iter().flat_map(|backlog| backlog.packets.iter().chain(&backlog.disconnect));
        let is_of_kind = |packet: &&Packet| match kind {
            ChangeKind::Subscribe => matches!(packet, Packet::Subscribe(_)),
            ChangeKind::Unsubscribe => matches!(packet, Packet::Unsubscribe { .. }),
        };

        waiting.chain(&wire.read_buffer).take(max).take_while(is_of_kind).count()
    }

    fn poll_scan(&self, backlog: &mut PacketBacklog, mode: ScanMode, cx: &mut Context<'_>) -> Poll<Received<Scanned>> {
        let mut wire = self.poll_wire(cx);

        while !backlog.has_disconnect() {
            let Some(packet) = wire.read_buffer.pop_front() else {
                return if wire.node_sees_close() { Poll::Ready(Received::Closed) } else { Poll::Pending };
            };

            let stays_in_order = matches!(packet, Packet::PingReq) && mode.keeps_pings_in_order;
            if is_independent(&packet) && !stays_in_order && !backlog.is_discarding {
                return Poll::Ready(Received::Item(Scanned::Independent(packet)));
            }
            if backlog.packets.len() >= BACKLOG_PACKETS_MAX && !matches!(packet, Packet::Disconnect { .. }) {
                wire.read_buffer.push_front(packet);
                break;
            }
            backlog.push(packet);
        }

        Poll::Ready(Received::Item(Scanned::Blocked))
    }

    fn pop_backlog(&self, backlog: &mut PacketBacklog) -> Result<Option<Packet>, DecodeFault> {
        Ok(backlog.pop())
    }

    fn watch_peer(&self, _: Option<u64>, _: BootTime) {}

    fn is_peer_gone((): &mut (), _: Option<u64>, _: BootTime) -> bool {
        false
    }

    fn protocol(&self) -> Option<Protocol> {
        Some(if self.wire().is_mqtt_3 { Protocol::V311 } else { Protocol::V5 })
    }

    fn client_packet_bytes_max(&self) -> u32 {
        0
    }

    fn is_plain_tcp(&self) -> bool {
        true
    }

    fn encode(&mut self, outgoing: &Outgoing, _: Protocol) -> Result<(), PacketTooLarge> {
        self.unsent.push(outgoing.clone());
        Ok(())
    }

    fn flush(&mut self) {
        // As in the listener, a write waits during a pause, and closes the socket of an ended incarnation.
        match self.lease_state() {
            _ if self.unsent.is_empty() => return,
            LeaseState::Valid => {}
            LeaseState::Paused => return,
            LeaseState::Ended => return self.wire().close_by_node(),
        }

        for packet in std::mem::take(&mut self.unsent) {
            if let (Some(observer), Some(connection)) = (&mut self.observer, &self.connection) {
                observer.on_packet(connection, &packet);
            }
            self.wire().receive(packet);
        }
    }

    fn resume_write(&mut self) {}

    fn has_write_backpressure(&self) -> bool {
        false
    }

    fn poll_write_ready(&self, _: &mut Context<'_>) -> Poll<()> {
        Poll::Ready(())
    }

    fn unsent_responses_exceed(&self, _: usize) -> bool {
        false
    }

    fn update_memory_charge(&mut self, _: &LocalDelivery, _: &Context<'_>) {}

    fn stop_reading(&mut self) {
        let disconnect_code = self.wire().disconnect_code;
        if let (Some(observer), Some(code)) = (&mut self.observer, disconnect_code) {
            observer.on_disconnect(code);
        }
    }

    fn can_close_layers(&self, _: DisconnectReason) -> bool {
        false
    }

    async fn close(&mut self, _: bool) {
        if let Some(observer) = &mut self.observer {
            observer.close(self.connection.as_deref()).await;
        }

        self.observer = None;
        self.wire().close_by_node();
    }
}

impl Drop for SimulatedSocket {
    fn drop(&mut self) {
        self.wire().close_by_node();
    }
}

fn is_independent(packet: &Packet) -> bool {
    use Packet::{Auth, PingReq, PubAck, PubAckError, PubComp, PubRec};
    matches!(packet, PubAck(_) | PubAckError(_) | PubRec { .. } | PubComp(_) | PingReq | Auth(_))
}

#[derive(Default)]
struct PacketBacklog {
    packets: VecDeque<Packet>,
    disconnect: Option<Packet>,
    is_discarding: bool,
    unprocessed_publishes: u64,
}

impl PacketBacklog {
    fn push(&mut self, packet: Packet) {
        self.unprocessed_publishes += u64::from(matches!(packet, Packet::Publish(_)));

        if matches!(packet, Packet::Disconnect { .. }) {
            self.disconnect = Some(packet);
        } else if !self.is_discarding {
            self.packets.push_back(packet);
        }
    }

    fn pop(&mut self) -> Option<Packet> {
        let Some(packet) = self.packets.pop_front() else { return self.disconnect.take() };

        self.unprocessed_publishes -= u64::from(matches!(packet, Packet::Publish(_)));
        Some(packet)
    }
}

impl Backlog for PacketBacklog {
    fn is_empty(&self) -> bool {
        self.packets.is_empty() && !self.has_disconnect()
    }

    fn has_disconnect(&self) -> bool {
        self.disconnect.is_some()
    }

    fn unprocessed_publishes(&self) -> u64 {
        self.unprocessed_publishes
    }

    fn discard(&mut self) {
        self.packets.clear();
        self.is_discarding = true;
    }
}
