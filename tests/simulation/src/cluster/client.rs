//! An MQTT client that exchanges decoded packets with a node, without delay, and acknowledges what it receives.

use parking_lot::Mutex;
use rollcall_session::{
    Outgoing, OutgoingPublish, Packet, Publish, RequestedSubscription, RetainHandling, Subscribe, SubscribeResult,
};
use rollcall_types::{Epoch, Message, MessageProperties, Protocol, QoS, Will};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    num::NonZeroU16,
    sync::{Arc, OnceLock},
    task::{Context, Poll, Waker},
};
use tokio::time::Instant;

/// Longer than any run.
const SESSION_EXPIRY_S: u32 = 3600;
const RECEIVE_MAXIMUM: u16 = 100;
/// Reason codes from this value on are failures.
const FAILURE: u8 = 0x80;

/// The options of a CONNECT.
#[derive(Clone, Debug)]
#[must_use]
pub struct Connect(pub rollcall_session::Connect);

impl Connect {
    pub fn clean(client_id: &str) -> Self {
        Connect(rollcall_session::Connect {
            protocol: Protocol::V5,
            client_id: client_id.to_owned(),
            clean_start: true,
            keep_alive_s: 0,
            username: None,
            password: None,
            will: None,
            session_expiry_s: 0,
            receive_maximum: RECEIVE_MAXIMUM,
            topic_alias_maximum: 0,
            authentication_method: None,
            authentication_data: Vec::new(),
            user_properties: Vec::new(),
        })
    }

    pub fn persistent(client_id: &str) -> Self {
        let clean = Connect::clean(client_id).0;
        Connect(rollcall_session::Connect { clean_start: false, session_expiry_s: SESSION_EXPIRY_S, ..clean })
    }

    pub fn will(mut self, topic: &str, payload: &str, qos: QoS) -> Self {
        self.0.will = Some(Will { message: message(topic, payload, qos, false), delay_s: 0 });
        self
    }

    pub fn retained_will(mut self, topic: &str, payload: &str, qos: QoS) -> Self {
        self.0.will = Some(Will { message: message(topic, payload, qos, true), delay_s: 0 });
        self
    }

    pub fn will_delay(mut self, delay_s: u32) -> Self {
        self.0.will.as_mut().expect("set the will before its delay").delay_s = delay_s;
        self
    }
}

fn message(topic: &str, payload: &str, qos: QoS, retain: bool) -> Message {
    Message { topic: topic.to_owned(), payload: payload.into(), qos, retain, properties: MessageProperties::default() }
}

/// A message that a client has passed to its application.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Received {
    pub topic: String,
    pub payload: String,
    pub qos: QoS,
    pub retain: bool,
    pub dup: bool,
}

/// The acknowledgement of a request.
#[derive(Clone, Default, Debug)]
pub struct Ack(Arc<OnceLock<u8>>);

impl Ack {
    /// Returns the reason code, once it has arrived.
    #[must_use]
    pub fn code(&self) -> Option<u8> {
        self.0.get().copied()
    }

    #[must_use]
    pub fn is_acked(&self) -> bool {
        self.code().is_some_and(|code| code < FAILURE)
    }
}

/// The state that a client keeps between the connections of a session.
#[derive(Default)]
pub(crate) struct ClientSession {
    last_packet_id: u16,
    /// The QoS 2 messages that were received and not yet released.
    unreleased: BTreeSet<NonZeroU16>,
}

/// The state of one connection, shared by its two ends.
#[derive(Default)]
pub(crate) struct Wire {
    /// The client's packets that the node's driver can take.
    pub(super) read_buffer: VecDeque<Packet>,
    /// Set while a script keeps the client's packets, and its close, from reaching the read buffer.
    pub(super) kernel_buffer: Option<VecDeque<Packet>>,
    /// When the node first saw the latest packet of the read buffer.
    pub(super) last_read: Option<Instant>,
    /// The acknowledgements that a slow client has not sent yet.
    acknowledgements: VecDeque<Packet>,
    pub(super) node_waker: Option<Waker>,
    connack_waker: Option<Waker>,
    /// The reason code of the client's DISCONNECT, once it is sent.
    pub(super) disconnect_code: Option<u8>,
    closed_by_client: bool,
    closed_by_node: bool,
    pub(crate) epoch: Option<Epoch>,
    /// How many more acknowledgements a slow client sends.
    acknowledgements_left: Option<usize>,
    pub(super) is_mqtt_3: bool,
    has_stopped_reading: bool,
    session: Arc<Mutex<ClientSession>>,
    /// `None` until CONNACK.
    session_present: Option<bool>,
    /// The last packet of each request that has no final response.
    awaited: BTreeMap<NonZeroU16, (Packet, Ack)>,
    received: Vec<Received>,
}

impl Wire {
    /// Handles a packet from the node.
    pub(crate) fn receive(&mut self, packet: Outgoing) {
        match packet {
            _ if self.has_stopped_reading => {}
            Outgoing::ConnAck(connack) if connack.code.byte() >= FAILURE => {}
            Outgoing::ConnAck(connack) => {
                self.session_present = Some(connack.session_present);
                if !connack.session_present {
                    self.session.lock().unreleased.clear();
                }
                wake(&mut self.connack_waker);
            }
            Outgoing::Publish(publish) => self.receive_message(publish),
            // MQTT 3 has no reason codes, so its clients take every acknowledgement for a success.
            Outgoing::PubAck(id, _) | Outgoing::PubComp(id, _) if self.is_mqtt_3 => self.complete(id, 0),
            Outgoing::PubRec(id, code) if self.is_mqtt_3 || code.byte() < FAILURE => {
                self.awaited.entry(id).and_modify(|(packet, _)| *packet = Packet::PubRel(id));
                self.send(Packet::PubRel(id));
            }
            Outgoing::PubAck(id, code) | Outgoing::PubRec(id, code) | Outgoing::PubComp(id, code) => {
                self.complete(id, code.byte());
            }
            Outgoing::PubRel(id, _) => {
                self.session.lock().unreleased.remove(&id);
                self.acknowledgements.push_back(Packet::PubComp(id));
            }
            Outgoing::SubAck(id, results) => match results[0] {
                SubscribeResult::Granted { qos, .. } => self.complete(id, qos as u8),
                SubscribeResult::Refused(code) => self.complete(id, code.byte()),
                SubscribeResult::InvalidCondition { .. } => self.complete(id, FAILURE),
            },
            Outgoing::UnsubAck(id, _) => self.complete(id, 0),
            Outgoing::PingResp | Outgoing::Auth(_) | Outgoing::Disconnect { .. } => {}
        }

        self.send_acknowledgements();
    }

    pub(super) fn node_sees_close(&self) -> bool {
        self.closed_by_node || (self.closed_by_client && self.kernel_buffer.is_none())
    }

    pub(super) fn close_by_node(&mut self) {
        self.closed_by_node = true;
        wake(&mut self.node_waker);
        wake(&mut self.connack_waker);
    }

    fn send(&mut self, packet: Packet) {
        if self.closed_by_client || self.disconnect_code.is_some() {
            return;
        }
        if let Packet::Disconnect { reason, .. } = packet {
            self.disconnect_code = Some(reason);
        }

        if let Some(unread) = &mut self.kernel_buffer {
            unread.push_back(packet);
            return;
        }
        self.read_buffer.push_back(packet);
        self.last_read = None;
        wake(&mut self.node_waker);
    }

    fn send_acknowledgements(&mut self) {
        while self.acknowledgements_left != Some(0)
            && let Some(packet) = self.acknowledgements.pop_front()
        {
            if let Some(left) = &mut self.acknowledgements_left {
                *left -= 1;
            }
            self.send(packet);
        }
    }

    fn receive_message(&mut self, OutgoingPublish { delivery, packet_id, dup, .. }: OutgoingPublish) {
        match packet_id {
            Some(packet_id) if delivery.qos == QoS::ExactlyOnce => {
                self.acknowledgements.push_back(Packet::PubRec { packet_id, refused: false });
                if !self.session.lock().unreleased.insert(packet_id) {
                    return;
                }
            }
            Some(packet_id) => self.acknowledgements.push_back(Packet::PubAck(packet_id)),
            None => {}
        }

        let topic = delivery.message.topic.clone();
        let payload = String::from_utf8_lossy(&delivery.message.payload);
        self.received.push(Received {
            topic,
            payload: payload.into_owned(),
            qos: delivery.qos,
            retain: delivery.retain,
            dup,
        });
    }

    fn complete(&mut self, id: NonZeroU16, code: u8) {
        if let Some((_, ack)) = self.awaited.remove(&id) {
            ack.0.get_or_init(|| code);
        }
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

/// The client's end of a connection. No method waits, and dropping it leaves the connection open.
#[derive(Clone)]
pub struct Client(pub(crate) Arc<Mutex<Wire>>);

impl Client {
    pub(crate) fn new(connect: Connect, session: Arc<Mutex<ClientSession>>) -> Self {
        let is_mqtt_3 = connect.0.protocol != Protocol::V5;
        let read_buffer = VecDeque::from([Packet::Connect(Box::new(connect.0))]);
        Client(Arc::new(Mutex::new(Wire { read_buffer, session, is_mqtt_3, ..Wire::default() })))
    }

    pub fn subscribe(&self, filter: &str, qos: QoS) -> Ack {
        let filters = vec![RequestedSubscription {
            filter: filter.to_owned(),
            qos,
            no_local: false,
            retain_as_published: false,
            retain_handling: RetainHandling::AtSubscribe,
        }];

        self.request(|packet_id| {
            Packet::Subscribe(Subscribe { packet_id, subscription_id: None, user: Vec::new(), filters })
        })
    }

    pub fn unsubscribe(&self, filter: &str) -> Ack {
        self.request(|packet_id| Packet::Unsubscribe { packet_id, filters: vec![filter.to_owned()], user: Vec::new() })
    }

    /// At QoS 0, the result counts as acknowledged at once.
    pub fn publish(&self, topic: &str, payload: &str, qos: QoS) -> Ack {
        self.publish_message(message(topic, payload, qos, false))
    }

    pub fn publish_retained(&self, topic: &str, payload: &str, qos: QoS) -> Ack {
        self.publish_message(message(topic, payload, qos, true))
    }

    pub fn publish_message(&self, message: Message) -> Ack {
        let qos = message.qos;
        let message = Arc::new(message);
        let packet = |packet_id| {
            Packet::Publish(Publish { message, packet_id, dup: false, topic_alias: None, has_subscription_id: false })
        };
        if qos == QoS::AtMostOnce {
            self.send(packet(None));
            return Ack(Arc::new(OnceLock::from(0)));
        }

        self.request(|packet_id| packet(Some(packet_id)))
    }

    /// Sends the packet that `build` returns for an unused packet identifier.
    pub fn request(&self, build: impl FnOnce(NonZeroU16) -> Packet) -> Ack {
        let session = self.0.lock().session.clone();
        let ack = Ack::default();
        session.lock().last_packet_id += 1;

        let packet_id = NonZeroU16::new(session.lock().last_packet_id).unwrap();
        let packet = build(packet_id);
        self.0.lock().awaited.insert(packet_id, (packet.clone(), ack.clone()));
        self.send(packet);
        ack
    }

    /// Continues the unfinished publishes of the session's previous connection. Returns the payloads that it resends.
    pub fn resend_from(&self, previous: &Client) -> Vec<String> {
        let unfinished = std::mem::take(&mut previous.0.lock().awaited);
        let mut payloads = Vec::new();
        for (packet_id, (mut packet, ack)) in unfinished {
            match &mut packet {
                Packet::Publish(publish) => {
                    publish.dup = true;
                    payloads.push(String::from_utf8_lossy(&publish.message.payload).into_owned());
                }
                Packet::PubRel(_) => {}
                _ => continue,
            }

            self.0.lock().awaited.insert(packet_id, (packet.clone(), ack));
            self.send(packet);
        }

        payloads
    }

    pub(crate) fn awaits_response(&self) -> bool {
        !self.0.lock().awaited.is_empty()
    }

    pub(crate) fn epoch(&self) -> Epoch {
        self.0.lock().epoch.expect("the connection has no claim")
    }

    pub(super) fn send(&self, packet: Packet) {
        self.0.lock().send(packet);
    }

    pub(super) fn poll_connack_or_close(&self, cx: &mut Context<'_>) -> Poll<()> {
        if self.has_connack() || self.is_closed() {
            return Poll::Ready(());
        }

        self.0.lock().connack_waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Sends a DISCONNECT that discards the will.
    pub fn disconnect(&self) {
        self.send(Packet::Disconnect { reason: 0, session_expiry_s: None });
    }

    /// Closes the socket without DISCONNECT. The node still reads the packets that were sent before.
    pub fn abort(&self) {
        self.stop_reading();
        let mut wire = self.0.lock();
        wire.closed_by_client = true;
        wake(&mut wire.node_waker);
    }

    /// Ignores all further packets, like a device that has lost its network. The node does not notice.
    pub fn stop_reading(&self) {
        self.0.lock().has_stopped_reading = true;
    }

    /// Makes the client slow: it sends at most this many acknowledgements until the next call.
    pub fn limit_acknowledgements(&self, count: usize) {
        let mut wire = self.0.lock();
        wire.acknowledgements_left = Some(count);
        wire.send_acknowledgements();
    }

    /// Leaves the client's further packets in the node's kernel until [`Self::resume_node_reads`], as a busy worker does.
    pub fn suspend_node_reads(&self) {
        self.0.lock().kernel_buffer.get_or_insert_default();
    }

    pub fn resume_node_reads(&self) {
        let mut wire = self.0.lock();
        let unread = wire.kernel_buffer.take().unwrap_or_default();

        wire.read_buffer.extend(unread);
        wire.last_read = None;
        wake(&mut wire.node_waker);
    }

    #[must_use]
    pub fn has_connack(&self) -> bool {
        self.0.lock().session_present.is_some()
    }

    #[must_use]
    pub fn session_present(&self) -> bool {
        self.0.lock().session_present == Some(true)
    }

    /// Returns true if the node has closed the connection or has died.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.0.lock().closed_by_node
    }

    #[must_use]
    pub fn received(&self) -> Vec<Received> {
        self.0.lock().received.clone()
    }

    /// Removes and returns the received messages.
    pub fn take_received(&self) -> Vec<Received> {
        std::mem::take(&mut self.0.lock().received)
    }

    #[must_use]
    pub fn payloads(&self) -> Vec<String> {
        self.0.lock().received.iter().map(|message| message.payload.clone()).collect()
    }
}
