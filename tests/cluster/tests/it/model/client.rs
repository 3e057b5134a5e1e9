//! An MQTT client on a thread of its own. It keeps the session state that the standard asks for, reconnects by itself, and
//! records what it sends and receives.

use super::condition::{Condition, color_of, temp_of};
use super::history::{Event, Message, MessageId};
use super::plan::{Acks, Action, CLIENTS, ClientId, Profile, Style, name};
use super::shared::{Shared, TENANT, pause, tenant_password};
use rollcall_client::mqtt::{DISCONNECT, acknowledge, unsubscribe};
use rollcall_test_cluster::config::USER;
use rollcall_test_cluster::deadline;
use rollcall_test_cluster::mqtt::properties::{self, MESSAGE_EXPIRY, RECEIVE_MAXIMUM, SESSION_EXPIRY, interval};
use rollcall_test_cluster::mqtt::{
    Arrival, Connect, Connection, Packet, Publish, Refused, Version, kind, subscribe_with,
};
use serde_json::{Value, json};
use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::mpsc::{Receiver, SyncSender};
use std::time::{Duration, Instant};

/// Longer than any run.
const SESSION_EXPIRY_S: u32 = 86_400;
/// Unacknowledged publishes, unless the broker allows fewer.
const WINDOW_MAX: usize = 256;
/// The longest wait for a packet before the client looks for other work.
const POLL_INTERVAL: Duration = Duration::from_millis(8);
/// The same while it has messages to send, and so the pace of [`Style::Paced`].
const PACE: Duration = Duration::from_millis(2);
const LATE_ACK_DELAY: Duration = Duration::from_millis(150);
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// MQTT 3 cannot reject a message, so a publisher without an answer reconnects after this time.
const RESEND_TIMEOUT: Duration = Duration::from_secs(5);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// CONNACK codes of MQTT 3 and 5 for a login that is rejected before it can affect a session.
const LOGIN_REJECTED: [u8; 4] = [4, 5, 0x86, 0x87];
/// Publishes use the identifiers below it.
const REQUEST_ID: u16 = u16::MAX;

pub(super) enum Command {
    Act(Action),
    /// Connects, unless the client is connected as the current user.
    GoOnline,
}

struct InFlight {
    message: MessageId,
    publish: Publish,
    /// PUBREC has arrived.
    released: bool,
}

pub(super) struct Client<'a> {
    id: ClientId,
    profile: Profile,
    shared: &'a Shared,
    connection: Option<Connection>,
    wants_connection: bool,
    node: usize,
    user: u32,
    output: Vec<u8>,
    /// The SUBACK or UNSUBACK of the pending request.
    reply: Option<Packet>,

    outbox: VecDeque<(Message, Style)>,
    in_flight: VecDeque<InFlight>,
    window: usize,
    last_packet_id: u16,
    last_answer: Instant,
    /// The number of messages with [`Style::Readings`] so far.
    readings: u32,

    acks: Acks,
    /// Acknowledgements that are late or stalled, in order.
    delayed: VecDeque<(Instant, Vec<u8>)>,
    /// The message that [`Acks::AllButOne`] leaves out, and its acknowledgement on this connection.
    withheld: Option<(MessageId, Vec<u8>)>,
    /// Identifiers of received QoS 2 messages that await PUBREL.
    unreleased: BTreeSet<u16>,
}

impl<'a> Client<'a> {
    pub(super) fn new(id: ClientId, shared: &'a Shared) -> Self {
        Client {
            id,
            profile: CLIENTS[id],
            shared,
            connection: None,
            wants_connection: false,
            node: id,
            user: 0,
            output: Vec::new(),
            reply: None,
            outbox: VecDeque::new(),
            in_flight: VecDeque::new(),
            window: WINDOW_MAX,
            last_packet_id: 0,
            last_answer: Instant::now(),
            readings: 0,
            acks: Acks::Prompt,
            delayed: VecDeque::new(),
            withheld: None,
            unreleased: BTreeSet::new(),
        }
    }

    /// Runs commands and confirms each, until the run stops.
    pub(super) fn run(mut self, commands: &Receiver<Command>, done: &SyncSender<()>) -> Option<()> {
        loop {
            while let Ok(command) = commands.try_recv() {
                match command {
                    Command::Act(action) => self.act(action)?,
                    Command::GoOnline if self.connection.is_some() && self.user == self.current_user() => {}
                    Command::GoOnline => drop(self.connect(false, None)?),
                }

                self.report_unfinished();
                done.send(()).ok()?;
            }

            self.step()?;
        }
    }

    /// Like all methods that wait, it returns `None` once the run has stopped.
    fn act(&mut self, action: Action) -> Option<()> {
        let client = self.id;
        let version = self.profile.version;
        match action {
            Action::Connect { node, clean_start } => {
                self.node = node;
                // With MQTT 3 a clean start would make the session a clean one.
                self.connect(clean_start && version == Version::V5, None)?;
            }
            Action::Takeover { from, to, will_qos, qos } => {
                let message = Message { publisher: client, topic: format!("will/{client}"), qos, ..Message::default() };
                let will = Message { qos: will_qos, will: true, ..message.clone() };
                let will_id = self.shared.history.record_publishing(will.clone());
                self.node = from;

                let first_retried = self.connect(false, Some((will_id, &will)))?;
                self.node = to;

                let retried = self.connect(false, None)? || first_retried;
                if self.in_flight.len() < self.window {
                    let message = self.publish(message);
                    if !retried {
                        self.record(Event::Acknowledged(will_id));
                        self.record(Event::TookOver { will: will_id, message });
                    }
                }

                self.flush();
            }
            Action::Disconnect { graceful } => {
                self.wants_connection = false;
                if let Some(mut connection) = self.leave().filter(|_| graceful) {
                    drop(connection.send(&DISCONNECT));
                    drop(connection.to_the_end(CLOSE_TIMEOUT));
                }
            }
            Action::Subscribe { filter, qos } => self.subscribe(filter, qos, None)?,
            Action::SubscribeWhere { filter, qos, condition } => self.subscribe(filter, qos, condition)?,
            Action::Unsubscribe { filter } => {
                let packet = unsubscribe(version, REQUEST_ID, &[filter]);
                let reply = self.request(&Event::Unsubscribing { client, filter }, &packet)?;
                if version != Version::V5 || reply.body.last() < Some(&0x80) {
                    self.record(Event::Unsubscribed { client, filter });
                }
            }
            Action::Publish { topic, qos, count, style } => {
                let retain = style == Style::Retained;
                let expires = style == Style::Expiring && version == Version::V5;
                for number in 0..count {
                    let topic = if retain { format!("{topic}/{client}/{number}") } else { topic.to_owned() };
                    let mut message = Message { publisher: client, topic, qos, retain, expires, ..Message::default() };
                    if matches!(style, Style::Readings { .. }) {
                        self.readings += 1;
                        message.temp = Some(temp_of(self.readings));
                        message.color = (version == Version::V5).then_some(color_of(self.readings));
                    }

                    self.outbox.push_back((message, style));
                }

                self.wants_connection = true;
            }
            Action::Acknowledge(acks) => {
                self.acks = acks;
                self.output.extend(self.withheld.take().into_iter().flat_map(|(_, ack)| ack));
            }
        }

        Some(())
    }

    fn subscribe(&mut self, filter: &'static str, qos: u8, condition: Option<Condition>) -> Option<()> {
        let client = self.id;
        let properties = condition.map(|one| properties::user("$where", one.text())).unwrap_or_default();
        let packet = subscribe_with(self.profile.version, REQUEST_ID, &properties, &[(filter, qos)]);
        if self.request(&Event::Subscribing { client, filter, qos, condition }, &packet)?.body.last() == Some(&qos) {
            self.record(Event::Subscribed { client, filter, qos, condition });
        }
        Some(())
    }

    /// Sends a request, again on each new connection, until it is answered.
    fn request(&mut self, event: &Event, packet: &[u8]) -> Option<Packet> {
        loop {
            if self.connection.is_none() {
                self.connect(false, None)?;
            }

            self.record(event.clone());
            self.output.extend(packet);

            while self.connection.is_some() {
                self.step()?;
                if let Some(reply) = self.reply.take() {
                    return Some(reply);
                }
            }
        }
    }

    /// Tries node after node, and returns whether it took more than one attempt. An earlier connection stays open until then.
    fn connect(&mut self, clean_start: bool, will: Option<(MessageId, &Message)>) -> Option<bool> {
        let _displaced = self.leave();
        let mut retried = false;
        let mut uncertain = false;
        let (connection, connack, user) = loop {
            self.running()?;

            let user = self.current_user();
            let mut connect = self.connect_packet(clean_start, user);
            if let Some((id, will)) = will {
                connect = connect.will(&will.topic, &id.to_string(), will.qos, false);
            }

            let nodes = self.shared.nodes.lock().unwrap().clone();
            match Connection::connect(nodes[self.node % nodes.len()], &connect) {
                Ok((connection, connack)) => break (connection, connack, user),
                Err(refused) => {
                    uncertain |= !matches!(refused, Refused::Code(code) if LOGIN_REJECTED.contains(&code));
                    *self.shared.last_refusal.lock().unwrap() = format!("{}: {refused:?}", name(self.id));
                }
            }

            will.into_iter().for_each(|(id, _)| self.record(Event::Resending(id)));
            retried = true;
            self.node += 1;
            pause(RECONNECT_DELAY);
        };

        let present = connack.session_present;
        self.record(Event::Connected { client: self.id, clean_start, present, user, uncertain });
        if !present || user != self.user {
            self.in_flight.clear();
            self.unreleased.clear();
        }

        let receive_maximum = properties::number(&connack.properties, RECEIVE_MAXIMUM);
        self.window = receive_maximum.map_or(WINDOW_MAX, |maximum| WINDOW_MAX.min(maximum as usize));
        self.connection = Some(connection);
        self.wants_connection = true;
        self.user = user;
        self.resume();
        Some(retried)
    }

    fn connect_packet(&self, clean_start: bool, user: u32) -> Connect {
        let Profile { version, persistent, tenant } = self.profile;
        let (username, password) = if tenant { (TENANT, tenant_password(user)) } else { (USER.0, USER.1.to_owned()) };
        let connect = Connect::new(version, &name(self.id)).account(Some(username), Some(&password)).keep_alive(0);
        let connect = Connect { clean: clean_start || !persistent, ..connect };
        if persistent { connect.with(&interval(SESSION_EXPIRY, SESSION_EXPIRY_S)) } else { connect }
    }

    /// Forgets what was due on the last connection, and repeats the unfinished publishes.
    fn resume(&mut self) {
        self.output.clear();
        self.delayed.clear();
        self.withheld.iter_mut().for_each(|(_, ack)| ack.clear());
        self.last_answer = Instant::now();

        for InFlight { message, publish, released } in &self.in_flight {
            if *released {
                self.output.extend(acknowledge(0x62, publish.id));
            } else {
                self.record(Event::Resending(*message));
                self.output.extend(Publish { dup: true, ..publish.clone() }.bytes(self.profile.version));
            }
        }
    }

    fn leave(&mut self) -> Option<Connection> {
        self.connection.take().inspect(|_| self.record(Event::Leaving(self.id)))
    }

    /// Sends what is due, and handles what arrives within a moment.
    fn step(&mut self) -> Option<()> {
        self.running()?;
        let is_unanswered = !self.in_flight.is_empty() && self.last_answer.elapsed() > RESEND_TIMEOUT;
        if is_unanswered && self.profile.version != Version::V5 && self.leave().is_some() {
            return Some(());
        }

        if self.connection.is_none() {
            if !self.wants_connection {
                deadline::pause();
                return Some(());
            }
            self.connect(false, None)?;
        }

        while self.in_flight.len() < self.window
            && let Some((message, style)) = self.outbox.pop_front()
        {
            self.publish(message);
            if matches!(style, Style::Paced | Style::Readings { paced: true }) {
                break;
            }
        }

        let acks = self.acks;
        let is_due = |at: Instant| acks != Acks::Stalled && (acks != Acks::Late || at.elapsed() >= LATE_ACK_DELAY);
        while let Some((_, ack)) = self.delayed.pop_front_if(|(at, _)| is_due(*at)) {
            self.output.extend(ack);
        }

        self.flush();
        let mut timeout = if self.outbox.is_empty() { POLL_INTERVAL } else { PACE };
        while let Some(connection) = &mut self.connection {
            match connection.next(std::mem::take(&mut timeout)) {
                Arrival::Packet(packet) => self.handle(packet),
                Arrival::Silence => break,
                Arrival::Closed(_) => {
                    self.connection = None;
                    self.record(Event::Lost(self.id));
                }
            }
        }

        self.report_unfinished();
        Some(())
    }

    fn flush(&mut self) {
        if let Some(connection) = self.connection.as_mut().filter(|_| !self.output.is_empty()) {
            // The next read notices a closed connection.
            drop(connection.send(&std::mem::take(&mut self.output)));
        }
    }

    fn publish(&mut self, message: Message) -> MessageId {
        let id = self.shared.history.record_publishing(message.clone());
        self.last_packet_id = self.last_packet_id % (REQUEST_ID - 1) + 1;

        let payload = message.temp.map_or_else(|| json!(id), |temp| json!({"id": id, "temp": temp}));
        let publish = Publish::new(&message.topic, payload.to_string()).at(message.qos, self.last_packet_id);
        let mut properties = if message.expires { interval(MESSAGE_EXPIRY, 1) } else { Vec::new() };
        properties.extend(message.color.into_iter().flat_map(|color| properties::user("color", color)));

        let publish = Publish { retain: message.retain, properties, ..publish };
        self.output.extend(publish.bytes(self.profile.version));
        if self.in_flight.is_empty() {
            self.last_answer = Instant::now();
        }

        if message.qos > 0 {
            self.in_flight.push_back(InFlight { message: id, publish, released: false });
        }

        id
    }

    fn handle(&mut self, packet: Packet) {
        match packet.kind() {
            kind::PUBLISH => self.receive(&packet),
            kind::PUBREL => {
                self.unreleased.remove(&packet.id());
                self.delayed.push_back((Instant::now(), acknowledge(0x70, packet.id())));
            }
            kind::PUBACK | kind::PUBREC | kind::PUBCOMP => self.answered(&packet),
            kind::SUBACK | kind::UNSUBACK => self.reply = Some(packet),
            _ => {}
        }
    }

    fn receive(&mut self, packet: &Packet) {
        let delivered = packet.delivered(self.profile.version).expect("a well-formed PUBLISH");
        let payload: Value = serde_json::from_slice(&delivered.payload).expect("a JSON payload");
        let message = payload.get("id").unwrap_or(&payload).as_u64().expect("a message number") as MessageId;
        if delivered.qos < 2 || self.unreleased.insert(delivered.packet_id.unwrap()) {
            self.record(Event::Received { client: self.id, message, qos: delivered.qos, retain: delivered.retain });
        }

        let Some(ack) = packet.answer(self.profile.version) else { return };
        let is_withheld = |(withheld, ack): &(MessageId, Vec<u8>)| *withheld == message && ack.is_empty();
        if self.acks == Acks::AllButOne && self.withheld.as_ref().is_none_or(is_withheld) {
            self.withheld = Some((message, ack));
        } else {
            self.delayed.push_back((Instant::now(), ack));
        }
    }

    fn answered(&mut self, packet: &Packet) {
        let (id, code) = packet.acknowledgement().expect("a well-formed acknowledgement");
        let Some(index) = self.in_flight.iter().position(|one| one.publish.id == id) else { return };

        self.last_answer = Instant::now();
        self.shared.answers.fetch_add(1, SeqCst);

        if code < 0x80 && !self.in_flight[index].released {
            self.record(Event::Acknowledged(self.in_flight[index].message));
        }

        if let Some(pubrel) = packet.answer(self.profile.version) {
            self.in_flight[index].released = true;
            self.output.extend(pubrel);
        } else {
            self.in_flight.remove(index);
        }
    }

    fn report_unfinished(&self) {
        let unfinished = if self.wants_connection { self.outbox.len() + self.in_flight.len() } else { 0 };
        self.shared.unfinished[self.id].store(unfinished, SeqCst);
    }

    fn current_user(&self) -> u32 {
        if self.profile.tenant { self.shared.user.load(SeqCst) } else { 0 }
    }

    fn running(&self) -> Option<()> {
        (!self.shared.stopped.load(SeqCst)).then_some(())
    }

    fn record(&self, event: Event) {
        self.shared.history.record(event);
    }
}
