//! The driver's [`Transport`] for real clients: an ntex stream and the MQTT codec.

pub(crate) mod outbound;
mod write_batch;

use crate::{
    eviction::wait_for_eviction,
    stream::outbound::Outbound,
    transport::{gate::SocketClosed, peer_watch::PeerWatch},
    wire::{
        backlog::{BacklogDecoder, EncodedBacklog},
        count_leading, packet_start,
    },
};
use ntex::{
    codec::Decoder,
    io::{IoBoxed, IoStatusUpdate, RecvError},
    util::Either,
};
use rollcall_broker::{Broker, Connection, LocalDelivery, OpenSocket};
use rollcall_mqtt_driver::{
    Backlog as _, ChangeKind, PacketStart, PacketTooLarge, Received, ScanMode, Scanned, Transport,
};
use rollcall_session::{DecodeFault, Event, Outgoing, Packet};
use rollcall_types::{BootTime, DisconnectReason, Protocol};
use std::{
    cell::RefCell,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::time::{Instant, timeout};

/// How long the final packet may take to flush before the socket is dropped.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(1500);
/// The part of [`CLOSE_TIMEOUT`] in which the client can read the rest of a large message before the final packet.
const PARTIAL_PUBLISH_TIMEOUT: Duration = Duration::from_secs(1);

const SUBSCRIBE: u8 = 8;
const UNSUBSCRIBE: u8 = 10;

/// The usual encodings of DISCONNECT. A payload that ends in the same bytes only prolongs one turn of its connection.
const DISCONNECTS: [&[u8]; 3] = [b"\xE0\x00", b"\xE0\x01\x00", b"\xE0\x02\x00\x00"];

/// A client's socket after its TLS, WebSocket or QUIC handshake.
pub(crate) struct ClientStream {
    pub(crate) outbound: Outbound,
    pub(crate) closed: SocketClosed,
}

impl Transport for ClientStream {
    type Backlog = EncodedBacklog;
    type PeerWatch = PeerWatch;

    fn attach(&mut self, connection: Arc<Connection>) {
        self.outbound.gate.require_lease_of(connection.clone());
        self.outbound.wire.connection = Some(connection);
    }

    #[inline]
    fn connection(&self) -> Option<&Arc<Connection>> {
        self.outbound.gate.connection()
    }

    #[inline]
    fn check_address(&self) {
        self.outbound.gate.check_address();
    }

    #[inline]
    fn is_closed(&self) -> bool {
        !self.outbound.io.is_active()
    }

    fn poll_peer_closed(&self, cx: &mut Context<'_>) -> Poll<()> {
        match self.outbound.io.poll_status_update(cx) {
            Poll::Ready(IoStatusUpdate::PeerGone(_)) => Poll::Ready(()),
            Poll::Ready(IoStatusUpdate::Timeout | IoStatusUpdate::WriteBackpressure) | Poll::Pending => Poll::Pending,
        }
    }

    async fn receive(&self) -> Event {
        match self.outbound.io.recv(&self.outbound.wire).await {
            Ok(Some(packet)) => Event::Packet(packet),
            Ok(None) | Err(Either::Right(_)) => Event::ConnectionLost,
            Err(Either::Left(fault)) => Event::Undecodable(fault),
        }
    }

    fn wait_for_eviction(&self, socket: &mut OpenSocket, broker: &Broker) -> impl Future<Output = ()> {
        wait_for_eviction(socket, &self.outbound.gate, broker)
    }

    // A call would copy each packet once more.
    #[inline(always)]
    fn poll_packet(&self, cx: &mut Context<'_>) -> Poll<Received<Packet>> {
        poll_decode(&self.outbound.io, &self.outbound.wire, cx)
    }

    #[inline]
    fn take_acknowledgements(&self, max: usize, visit: impl FnMut(Packet)) {
        self.outbound.io.with_read_dst(|buf| self.outbound.wire.take_acknowledgements(buf, max, visit));
    }

    #[inline]
    fn has_buffered_input(&self) -> bool {
        self.outbound.io.read_dst_size() > 0
    }

    fn input_ends_with_disconnect(&self) -> bool {
        self.outbound.io.with_read_dst(|buf| DISCONNECTS.iter().any(|end| buf.ends_with(end)))
    }

    fn has_unread_bytes(&self) -> bool {
        self.outbound.gate.has_unread_bytes()
    }

    fn since_last_read(&self) -> Option<Duration> {
        self.outbound.gate.last_read().map(|at| at.elapsed())
    }

    fn peek_packet(&self) -> Option<PacketStart> {
        self.outbound.io.with_read_dst(|buf| packet_start(buf))
    }

    fn count_next(&self, kind: ChangeKind, backlog: Option<&EncodedBacklog>, max: usize) -> usize {
        let packet_type = match kind {
            ChangeKind::Subscribe => SUBSCRIBE,
            ChangeKind::Unsubscribe => UNSUBSCRIBE,
        };

        match backlog.filter(|backlog| !backlog.is_empty()) {
            Some(backlog) => count_leading(backlog.contiguous_start(), packet_type, max),
            None => self.outbound.io.with_read_dst(|buf| count_leading(buf, packet_type, max)),
        }
    }

    fn poll_scan(&self, backlog: &mut EncodedBacklog, mode: ScanMode, cx: &mut Context<'_>) -> Poll<Received<Scanned>> {
        let decoder = BacklogDecoder { wire: &self.outbound.wire, backlog: RefCell::new(backlog), mode };
        poll_decode(&self.outbound.io, &decoder, cx)
    }

    fn pop_backlog(&self, backlog: &mut EncodedBacklog) -> Result<Option<Packet>, DecodeFault> {
        let Some(mut packet) = backlog.pop() else { return Ok(None) };

        let decoded = self.outbound.wire.decode(&mut packet);
        if decoded.is_err() {
            // The violation is described from the start of the read buffer.
            self.outbound.io.with_read_dst(|buf| *buf = packet);
        }
        decoded
    }

    fn watch_peer(&self, keep_alive_timeout_ms: Option<u64>, now: BootTime) -> PeerWatch {
        PeerWatch::start(&self.outbound.gate, keep_alive_timeout_ms, now)
    }

    fn is_peer_gone(watch: &mut PeerWatch, keep_alive_timeout_ms: Option<u64>, now: BootTime) -> bool {
        watch.is_gone(keep_alive_timeout_ms, now)
    }

    #[inline]
    fn protocol(&self) -> Option<Protocol> {
        self.outbound.wire.protocol()
    }

    fn client_packet_bytes_max(&self) -> u32 {
        self.outbound.wire.client_packet_bytes_max()
    }

    fn is_plain_tcp(&self) -> bool {
        self.outbound.is_plain_tcp()
    }

    #[inline]
    fn encode(&mut self, outgoing: &Outgoing, protocol: Protocol) -> Result<(), PacketTooLarge> {
        self.outbound.encode(outgoing, protocol)
    }

    #[inline]
    fn flush(&mut self) {
        self.outbound.flush();
    }

    #[inline]
    fn resume_write(&mut self) {
        self.outbound.resume();
    }

    #[inline]
    fn has_write_backpressure(&self) -> bool {
        self.outbound.io.is_wr_backpressure()
    }

    #[inline]
    fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<()> {
        // The read path waits for the end of ntex's backpressure.
        if self.has_write_backpressure() { Poll::Pending } else { self.outbound.gate.poll_writable(cx) }
    }

    #[inline]
    fn unsent_responses_exceed(&self, max: usize) -> bool {
        self.outbound.unsent_responses_exceed(max)
    }

    #[inline]
    fn update_memory_charge(&mut self, local: &LocalDelivery, cx: &Context<'_>) {
        self.outbound.update_memory_charge(local, cx);
    }

    fn stop_reading(&mut self) {
        self.outbound.gate.close();
    }

    fn can_close_layers(&self, reason: DisconnectReason) -> bool {
        self.outbound.can_close_layers(reason)
    }

    async fn close(&mut self, is_graceful: bool) {
        self.outbound.gate.allow_close();

        let start = Instant::now();
        if is_graceful && timeout(PARTIAL_PUBLISH_TIMEOUT, self.outbound.complete_publish()).await.is_ok() {
            self.outbound.gate.linger();
            self.outbound.io.close();
        } else {
            self.outbound.io.terminate();
        }

        if !self.closed.wait(CLOSE_TIMEOUT.saturating_sub(start.elapsed())).await {
            self.outbound.io.terminate();
            if !self.closed.wait(CLOSE_TIMEOUT).await {
                tracing::error!("a socket did not close");
            }
        }
    }
}

#[inline(always)]
fn poll_decode<D: Decoder<Error = DecodeFault>>(
    io: &IoBoxed,
    decoder: &D,
    cx: &mut Context<'_>,
) -> Poll<Received<D::Item>> {
    loop {
        return Poll::Ready(match std::task::ready!(io.poll_recv(decoder, cx)) {
            Ok(item) => Received::Item(item),
            Err(RecvError::Decoder(fault)) => Received::Invalid(fault),
            Err(RecvError::PeerGone(_)) => Received::Closed,
            // ntex's own timers are not used.
            Err(RecvError::Timeout) => continue,
            Err(RecvError::WriteBackpressure) => return poll_decode_under_backpressure(io, decoder, cx),
        });
    }
}

/// ntex neither decodes nor reads under write backpressure, but a slow client's acknowledgements and pings must still
/// be processed.
#[cold]
fn poll_decode_under_backpressure<D: Decoder<Error = DecodeFault>>(
    io: &IoBoxed,
    decoder: &D,
    cx: &mut Context<'_>,
) -> Poll<Received<D::Item>> {
    loop {
        match io.decode(decoder) {
            Ok(Some(item)) => return Poll::Ready(Received::Item(item)),
            Err(fault) => return Poll::Ready(Received::Invalid(fault)),
            Ok(None) => {}
        }

        match io.poll_read_more(cx) {
            Poll::Ready(Ok(Some(()))) => {}
            Poll::Ready(Ok(None) | Err(_)) => return Poll::Ready(Received::Closed),
            Poll::Pending => break,
        }
    }

    io.poll_flush(cx, false).map(|flushed| flushed.map_or(Received::Closed, |()| Received::Flushed))
}
