//! Publishers and subscribers with persistent sessions. Each keeps its client id for the whole cell, goes to any node when its
//! connection ends, and resumes its handshakes there (MQTT 5.0, 4.4). What does not belong here: faults, and any judgement.

use crate::devices::{self, Audience};
use crate::history::{MessageLine, Op, Operation, Outcome};
use crate::holders::{Held, Holder};
use crate::workers::{FINISH, RUN, Shared, wait};
use rand::RngExt;
use rand::rngs::StdRng;
use rollcall_test_cluster::mqtt::{Arrival, Packet, Publish, Version, kind, packet, subscribe, user_connect};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// One of QoS 1 and one of QoS 2 begins at each home.
pub(crate) const PUBLISHERS: usize = 6;
/// One begins at each home.
pub(crate) const LISTENERS: usize = 3;
/// How long one that roams stays, in milliseconds.
const STAYS_MS: std::ops::Range<u64> = 500..3_000;
const PUBLISH_EVERY: Duration = Duration::from_millis(600);
/// Shorter, because each message is for only one device.
const COMMAND_EVERY: Duration = Duration::from_millis(250);
/// Unfinished handshakes of one publisher.
const UNDER_WAY_MAX: usize = 8;
const PING_EVERY: Duration = Duration::from_millis(500);
/// A client gives up a connection that has been silent for so long.
const SILENCE_MAX: Duration = Duration::from_secs(3);
const CONNECT_AGAIN_AFTER: Duration = Duration::from_millis(250);
/// How long to wait for a packet before looking at anything else.
const LOOK: Duration = Duration::from_millis(20);
/// Apart from those of `messengers`, whose acknowledgements are to wait for no commit.
const LISTENING: Audience = Audience::All("kept/");
const DEVICES: Audience = Audience::Devices("kept");

/// The client's side of a session. An error is the end of the connection.
trait Session {
    fn resume(&mut self, holder: &Holder<'_>, held: &mut Held) -> Result<(), String>;
    /// Notes the packet, if one came, and sends what is due. The caller answers the packet.
    fn step(&mut self, holder: &Holder<'_>, held: &mut Held, packet: Option<&Packet>) -> Result<(), String>;
}

/// Publishes until the cell comes to rest, and each message until it is acknowledged.
pub(crate) fn publish(shared: &Shared, worker: usize, random: StdRng) {
    publish_to(LISTENING, PUBLISH_EVERY, shared, worker, random);
}

/// The same, to each device with a persistent session in turn.
pub(crate) fn command(shared: &Shared, worker: usize, random: StdRng) {
    publish_to(DEVICES, COMMAND_EVERY, shared, worker, random);
}

fn publish_to(audience: Audience, interval: Duration, shared: &Shared, worker: usize, random: StdRng) {
    let mut publisher = Publisher {
        audience,
        interval,
        qos: if worker.is_multiple_of(2) { 1 } else { 2 },
        number: 0,
        published: Instant::now(),
        unacknowledged: BTreeMap::new(),
        uncompleted: BTreeSet::new(),
    };

    live(&Holder { shared, worker }, &mut publisher, false, random);
    publisher.unacknowledged.into_values().for_each(|line| shared.recorder.operation(line));
}

/// Subscribes once, and listens until the cell is over.
pub(crate) fn listen(shared: &Shared, worker: usize, random: StdRng) {
    live(&Holder { shared, worker }, &mut Subscriber::new(LISTENING), false, random);
}

/// The same, and leaves without a word again and again.
pub(crate) fn roam(shared: &Shared, worker: usize, random: StdRng) {
    live(&Holder { shared, worker }, &mut Subscriber::new(LISTENING), true, random);
}

/// Subscribes once to one device's messages, and receives them until the cell is over.
pub(crate) fn device(shared: &Shared, worker: usize, mut random: StdRng) {
    let id = DEVICES.device(shared, worker).expect("a device");
    let home = devices::home(shared, worker);
    let node = home.unwrap_or_else(|| shared.random_node(&mut random));
    live_as(&id, node, &Holder { shared, worker }, &mut Subscriber::new(DEVICES), home.is_none(), random);
}

fn live(holder: &Holder<'_>, session: &mut impl Session, roams: bool, random: StdRng) {
    let id = format!("{}-k{}", holder.shared.cell, holder.worker);
    live_as(&id, holder.shared.home(holder.worker), holder, session, roams, random);
}

fn live_as(
    id: &str,
    mut node: usize,
    holder: &Holder<'_>,
    session: &mut impl Session,
    roams: bool,
    mut random: StdRng,
) {
    let shared = holder.shared;
    let version = if random.random() { Version::V5 } else { Version::V311 };
    let connect = user_connect(version, id).persistent(false);
    while shared.phase() != FINISH {
        if let Some(mut held) = holder.connect_as(connect.clone(), node) {
            let leaves = roams.then(|| Instant::now() + Duration::from_millis(random.random_range(STAYS_MS)));
            match converse(holder, &mut held, session, leaves) {
                Ok(()) => holder.close(held, Op::Drop),
                Err(reason) => holder.over(&held, &reason),
            }
        }

        node = shared.random_node(&mut random);
        wait(CONNECT_AGAIN_AFTER);
    }
}

/// One connection, until the client has had enough of it.
fn converse(
    holder: &Holder<'_>,
    held: &mut Held,
    session: &mut impl Session,
    leaves: Option<Instant>,
) -> Result<(), String> {
    session.resume(holder, held)?;

    let mut pinged = Instant::now();
    let mut heard = Instant::now();
    loop {
        let phase = holder.shared.phase();
        let is_time = phase == RUN && leaves.is_some_and(|leaves| Instant::now() >= leaves);
        if phase == FINISH || is_time || heard.elapsed() > SILENCE_MAX {
            return Ok(());
        }

        if pinged.elapsed() >= PING_EVERY {
            pinged = Instant::now();
            held.connection.send(&packet(0xc0, &[]))?;
        }

        match held.connection.next(LOOK) {
            Arrival::Packet(packet) if packet.kind() != kind::DISCONNECT => {
                heard = Instant::now();
                session.step(holder, held, Some(&packet))?;
                held.connection.answer(&packet)?;
            }
            Arrival::Silence => session.step(holder, held, None)?,
            end => return Err(format!("{end:?}")),
        }
    }
}

fn begun(holder: &Holder<'_>, held: &Held, op: Op) -> Operation {
    let line = holder.shared.line(holder.worker, op, &held.key, held.node, holder.shared.recorder.now());
    Operation { connection: Some(held.number), persistent: true, ..line }
}

fn ended(holder: &Holder<'_>, line: Operation, code: u8) {
    let recorder = &holder.shared.recorder;
    let reason = (code >= 0x80).then(|| format!("{code:#04x}"));
    let outcome = if reason.is_some() { Outcome::Refused } else { Outcome::Ok };
    recorder.operation(Operation { end_ns: Some(recorder.now()), outcome, reason, ..line });
}

struct Publisher {
    audience: Audience,
    interval: Duration,
    qos: u8,
    /// Of the last message; also its packet identifier.
    number: u16,
    published: Instant,
    /// Without PUBACK or PUBREC.
    unacknowledged: BTreeMap<u16, Operation>,
    /// Without PUBCOMP.
    uncompleted: BTreeSet<u16>,
}

impl Publisher {
    fn send(&self, shared: &Shared, held: &mut Held, number: u16, dup: bool) -> Result<(), String> {
        let publish =
            Publish::new(&self.audience.topic(shared, &held.key, number), number.to_string()).at(self.qos, number);
        held.connection.send(&Publish { dup, ..publish }.bytes(held.connection.version()))
    }
}

impl Session for Publisher {
    fn resume(&mut self, holder: &Holder<'_>, held: &mut Held) -> Result<(), String> {
        self.uncompleted.iter().try_for_each(|id| held.connection.send(&packet(0x62, &id.to_be_bytes())))?;
        self.unacknowledged.keys().try_for_each(|number| self.send(holder.shared, held, *number, true))
    }

    fn step(&mut self, holder: &Holder<'_>, held: &mut Held, packet: Option<&Packet>) -> Result<(), String> {
        if let Some(packet) = packet
            && let Some((id, code)) = packet.acknowledgement()
        {
            if packet.kind() == kind::PUBCOMP {
                self.uncompleted.remove(&id);
            } else if let Some(line) = self.unacknowledged.remove(&id) {
                self.uncompleted.extend((packet.kind() == kind::PUBREC && code < 0x80).then_some(id));
                ended(holder, line, code);
            }
        }

        let has_room = self.unacknowledged.len() + self.uncompleted.len() < UNDER_WAY_MAX;
        if holder.shared.phase() == RUN && has_room && self.published.elapsed() >= self.interval {
            self.number += 1;
            self.published = Instant::now();

            let message = MessageLine { publisher: held.key.clone(), number: self.number.into(), qos: self.qos };
            let device = self.audience.device(holder.shared, self.number.into());
            let line = Operation { device, message: Some(message), ..begun(holder, held, Op::Publish) };
            self.unacknowledged.insert(self.number, line);
            self.send(holder.shared, held, self.number, false)?;
        }

        Ok(())
    }
}

struct Subscriber {
    audience: Audience,
    subscribing: Option<Operation>,
    is_subscribed: bool,
    /// Identifiers that await PUBREL. A PUBLISH under one of them is no new message (MQTT 5.0, 4.3.3).
    unreleased: BTreeSet<u16>,
}

impl Subscriber {
    fn new(audience: Audience) -> Self {
        Subscriber { audience, subscribing: None, is_subscribed: false, unreleased: BTreeSet::new() }
    }
}

impl Session for Subscriber {
    fn resume(&mut self, holder: &Holder<'_>, held: &mut Held) -> Result<(), String> {
        if self.is_subscribed {
            return Ok(());
        }
        self.subscribing = Some(self.audience.describe(begun(holder, held, Op::Subscribe), None));
        held.connection.send(&subscribe(held.connection.version(), 1, &[(&self.audience.filter(&held.key), 2)]))
    }

    fn step(&mut self, holder: &Holder<'_>, held: &mut Held, packet: Option<&Packet>) -> Result<(), String> {
        let Some(packet) = packet else { return Ok(()) };
        if let Some(line) = self.subscribing.take_if(|_| packet.kind() == kind::SUBACK) {
            let code = packet.body.last().copied().unwrap_or(u8::MAX);
            self.is_subscribed = code < 0x80;
            ended(holder, line, code);
        } else if packet.kind() == kind::PUBREL {
            self.unreleased.remove(&packet.id());
        } else if let Some(message) = packet.delivered(held.connection.version())
            && message.packet_id.filter(|_| message.qos == 2).is_none_or(|id| self.unreleased.insert(id))
        {
            ended(holder, self.audience.describe(begun(holder, held, Op::Receive), Some(&message)), 0);
        }

        Ok(())
    }
}
