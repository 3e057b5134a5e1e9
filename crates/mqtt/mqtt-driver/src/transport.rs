//! What the engine needs from a client's socket and its codec.

use rollcall_broker::{Broker, Connection, LocalDelivery, OpenSocket};
use rollcall_session::{DecodeFault, Event, Outgoing, Packet};
use rollcall_types::{BootTime, DisconnectReason, Protocol};
use std::{
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

/// A client's socket, with a read buffer, a write buffer and a codec. Dropping it closes the socket.
///
/// Received bytes pass from the kernel to the read buffer without a call from the engine. They stay readable there
/// after the client has closed the socket.
pub trait Transport {
    type Backlog: Backlog;
    /// While it exists, the transport tests whether a client whose bytes are not read is still there.
    type PeerWatch;

    /// Binds the socket to its claim. From now on, the transport must check the lease directly before each write,
    /// and keep its unsent bytes while the node is paused.
    fn attach(&mut self, connection: Arc<Connection>);

    /// Returns the connection that was passed to [`Self::attach`].
    fn connection(&self) -> Option<&Arc<Connection>>;

    /// Lets the broker check the client's address if it has changed. The broker may then close the connection.
    fn check_address(&self);

    /// Returns true if either side has closed the socket.
    fn is_closed(&self) -> bool;

    /// Returns `Ready` when the client has closed the connection. Reads no packets, but more input wakes the task.
    fn poll_peer_closed(&self, cx: &mut Context<'_>) -> Poll<()>;

    // Reading.

    /// Waits for a packet, an invalid packet or the close. It reads nothing under write backpressure, so it is for the
    /// time before CONNACK.
    fn receive(&self) -> impl Future<Output = Event>;

    /// Resolves when the socket is evicted while the node waits for the client.
    fn wait_for_eviction(&self, socket: &mut OpenSocket, broker: &Broker) -> impl Future<Output = ()>;

    fn poll_packet(&self, cx: &mut Context<'_>) -> Poll<Received<Packet>>;

    /// Removes up to `max` acknowledgements from the start of the read buffer, and passes them to `visit`. It may leave
    /// any of them to [`Self::poll_packet`].
    fn take_acknowledgements(&self, max: usize, visit: impl FnMut(Packet));

    /// Returns true if the read buffer is not empty.
    fn has_buffered_input(&self) -> bool;

    /// Returns true if the read buffer seems to end with a DISCONNECT. The answer may be wrong in either direction.
    fn input_ends_with_disconnect(&self) -> bool;

    /// Returns true if the kernel is known to hold bytes that have not reached the read buffer.
    fn has_unread_bytes(&self) -> bool;

    /// Returns the time since bytes last reached the read buffer.
    fn since_last_read(&self) -> Option<Duration>;

    /// Describes the first packet in the read buffer, which may be incomplete or invalid.
    fn peek_packet(&self) -> Option<PacketStart>;

    /// Counts up to `max` packets of this kind that come next and have arrived completely. The packets of the backlog
    /// precede those of the read buffer, which may be left uncounted then.
    fn count_next(&self, kind: ChangeKind, backlog: Option<&Self::Backlog>, max: usize) -> usize;

    // Reading ahead.

    /// Moves packets to the backlog until it finds a PUBACK, PUBREC, PUBCOMP, PINGREQ or AUTH, which do not depend on
    /// earlier packets.
    fn poll_scan(&self, backlog: &mut Self::Backlog, mode: ScanMode, cx: &mut Context<'_>) -> Poll<Received<Scanned>>;

    /// Removes and decodes the oldest packet of the backlog.
    fn pop_backlog(&self, backlog: &mut Self::Backlog) -> Result<Option<Packet>, DecodeFault>;

    fn watch_peer(&self, keep_alive_timeout_ms: Option<u64>, now: BootTime) -> Self::PeerWatch;

    /// The timeout may have changed since the watch began.
    fn is_peer_gone(watch: &mut Self::PeerWatch, keep_alive_timeout_ms: Option<u64>, now: BootTime) -> bool;

    // Writing.

    /// Returns the protocol version, or `None` before CONNECT.
    fn protocol(&self) -> Option<Protocol>;

    /// Returns the client's Maximum Packet Size; 0 means no limit.
    fn client_packet_bytes_max(&self) -> u32;

    /// Returns true for MQTT directly over TCP.
    fn is_plain_tcp(&self) -> bool;

    /// Encodes one packet for the next [`Self::flush`].
    fn encode(&mut self, outgoing: &Outgoing, protocol: Protocol) -> Result<(), PacketTooLarge>;

    /// Passes the encoded packets to the socket. Call it before the connection's task waits.
    fn flush(&mut self);

    /// Continues a partly written PUBLISH. Call it whenever write backpressure may have ended.
    fn resume_write(&mut self);

    fn has_write_backpressure(&self) -> bool;

    /// Returns `Ready` if the socket has capacity for another message. Waiting messages need less memory in the session,
    /// where their recipients share them.
    fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<()>;

    /// Returns true if more than `max` bytes of packets other than PUBLISH are unsent.
    fn unsent_responses_exceed(&self, max: usize) -> bool;

    /// Counts what a slow client has not read yet toward the node's queue memory. Wakes the task when it has been read.
    fn update_memory_charge(&mut self, local: &LocalDelivery, cx: &Context<'_>);

    // Closing.

    /// Discards all further input. The socket stays open until [`Self::close`].
    fn stop_reading(&mut self);

    /// Returns true if a layer such as TLS has a closing message that should be sent.
    fn can_close_layers(&self, reason: DisconnectReason) -> bool;

    /// Closes the socket, and resolves within a few seconds, when nothing more can be sent. A graceful close first
    /// sends what is buffered.
    fn close(&mut self, is_graceful: bool) -> impl Future<Output = ()>;
}

/// The packets that were read from a client while it must wait, oldest first. Its size is bounded, and it accepts
/// nothing after a DISCONNECT.
pub trait Backlog: Default {
    fn is_empty(&self) -> bool;

    fn has_disconnect(&self) -> bool;

    /// Returns the number of PUBLISH packets that are waiting or were discarded.
    fn unprocessed_publishes(&self) -> u64;

    /// Drops all present and future packets except DISCONNECT.
    fn discard(&mut self);
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChangeKind {
    Subscribe,
    Unsubscribe,
}

/// The result of polling the socket.
pub enum Received<T> {
    Item(T),
    Invalid(DecodeFault),
    Closed,
    /// Write backpressure has ended.
    Flushed,
}

/// Why [`Transport::poll_scan`] stopped.
#[derive(Debug)]
pub enum Scanned {
    Independent(Packet),
    /// Nothing more can be read: the backlog is full or ends with DISCONNECT, or no response can be sent.
    Blocked,
}

/// The packet exceeds the maximum packet size of the client or of MQTT.
#[derive(Debug)]
pub struct PacketTooLarge;

/// What the first bytes of a packet show about it.
#[derive(PartialEq, Eq, Debug)]
pub struct PacketStart {
    pub bytes: usize,
    /// The start of a PUBLISH packet's topic, if it has arrived.
    pub topic: Option<String>,
}

impl PacketStart {
    pub const TOPIC_BYTES_MAX: usize = 256;
}

/// Restricts which packets [`Transport::poll_scan`] lets pass the backlog.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ScanMode {
    /// False while the client does not read its responses. The scan then stops at a packet that needs one.
    pub may_respond: bool,
    /// Moves a PINGREQ to the backlog like any other request.
    pub keeps_pings_in_order: bool,
}
