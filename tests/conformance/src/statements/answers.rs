//! Everything that a server answers with: its flags, its reason codes, its size, and what it may not say. One
//! conversation has every packet of a server in it but AUTH, and each is judged.

use crate::Outcome;
use crate::breakage::Breakage::{Assumes, Gives, Turns, TurnsAt};
use crate::breakage::{Given, NONE};
use crate::client::Client;
use crate::statement::{Statement, v3, v5};
use crate::world::World;
use rollcall_client::mqtt::{
    Packet, Publish, Version, acknowledge, kind, packet,
    properties::{
        self, METHOD, PACKET_MAXIMUM, PROBLEM_INFORMATION, REASON, RESPONSE_INFORMATION, SESSION_EXPIRY, USER, values,
    },
    subscribe, unsubscribe,
};
use rollcall_test_cluster::mqtt::Arrival;

/// The Maximum Packet Size of the clients: too small for most of what a server could explain.
const MOST: u8 = 40;
/// Longer than any topic may be on the servers that are tested.
const FILTER_TOO_LONG: usize = 2_000;

const fn filled<const N: usize>(head: &[u8]) -> [u8; N] {
    let mut all = [b'x'; N];
    let mut place = 0;
    while place < head.len() {
        all[place] = head[place];
        place += 1;
    }
    all
}

pub(super) const LONG_REASON: Given = ("a reason string of 250 bytes", &filled::<253>(&[REASON, 0, 250]));
pub(super) const LONG_PAIR: Given = ("a user property of 251 bytes", &filled::<256>(&[USER, 0, 1, b'x', 0, 250]));
const RESPONSE: Given = ("response information", &[RESPONSE_INFORMATION, 0, 1, b'x']);
const A_METHOD: Given = ("an authentication method", &[METHOD, 0, 1, b'x']);
const EXPIRY: Given = ("a session expiry", &[SESSION_EXPIRY, 0, 0, 0, 1]);

const KNOWN_CODE: &str = "The reason code is one that the standard defines for the packet.";
const SHORT_REASON: &str = "A reason string must not make the packet exceed the client's Maximum Packet Size.";
const SHORT_PAIR: &str = "A user property must not make the packet exceed the client's Maximum Packet Size.";

pub(super) const ROWS: &[Statement] = &[
    v3("MQTT-2.2.2-1", "Reserved flags have the values listed.", answers, Turns(kind::SUBACK, 0x01)),
    v5("MQTT-3.2.2-8", KNOWN_CODE, answers, TurnsAt(kind::CONNACK, 1, 0x40)),
    v5("MQTT-3.4.2-1", KNOWN_CODE, answers, TurnsAt(kind::PUBACK, 2, 0x40)),
    v5("MQTT-3.5.2-1", KNOWN_CODE, answers, TurnsAt(kind::PUBREC, 2, 0x40)),
    v5("MQTT-3.6.2-1", KNOWN_CODE, answers, TurnsAt(kind::PUBREL, 2, 0x40)),
    v5("MQTT-3.7.2-1", KNOWN_CODE, answers, TurnsAt(kind::PUBCOMP, 2, 0x40)),
    v5("MQTT-3.11.3-2", KNOWN_CODE, answers, TurnsAt(kind::UNSUBACK, 3, 0x40)),
    v5("MQTT-3.14.2-1", KNOWN_CODE, answers, TurnsAt(kind::DISCONNECT, 0, 0x40)),
    v5("MQTT-3.2.2-19", SHORT_REASON, answers, Gives(kind::CONNACK, LONG_REASON)),
    v5("MQTT-3.2.2-20", SHORT_PAIR, answers, Gives(kind::CONNACK, LONG_PAIR)),
    v5("MQTT-3.4.2-2", SHORT_REASON, answers, Gives(kind::PUBACK, LONG_REASON)),
    v5("MQTT-3.4.2-3", SHORT_PAIR, answers, Gives(kind::PUBACK, LONG_PAIR)),
    v5("MQTT-3.5.2-2", SHORT_REASON, answers, Gives(kind::PUBREC, LONG_REASON)),
    v5("MQTT-3.5.2-3", SHORT_PAIR, answers, Gives(kind::PUBREC, LONG_PAIR)),
    v5("MQTT-3.6.2-2", SHORT_REASON, answers, Gives(kind::PUBREL, LONG_REASON)),
    v5("MQTT-3.6.2-3", SHORT_PAIR, answers, Gives(kind::PUBREL, LONG_PAIR)),
    v5("MQTT-3.7.2-2", SHORT_REASON, answers, Gives(kind::PUBCOMP, LONG_REASON)),
    v5("MQTT-3.7.2-3", SHORT_PAIR, answers, Gives(kind::PUBCOMP, LONG_PAIR)),
    v5("MQTT-3.9.2-1", SHORT_REASON, answers, Assumes(kind::CONNECT, NONE)),
    v5("MQTT-3.9.2-2", SHORT_PAIR, answers, Gives(kind::SUBACK, LONG_PAIR)),
    v5("MQTT-3.11.2-1", SHORT_REASON, answers, Gives(kind::UNSUBACK, LONG_REASON)),
    v5("MQTT-3.11.2-2", SHORT_PAIR, answers, Gives(kind::UNSUBACK, LONG_PAIR)),
    v5("MQTT-3.14.2-3", SHORT_REASON, answers, Gives(kind::DISCONNECT, LONG_REASON)),
    v5("MQTT-3.14.2-4", SHORT_PAIR, answers, Gives(kind::DISCONNECT, LONG_PAIR)),
    v5("MQTT-3.14.2-2", "A server's DISCONNECT has no session expiry.", answers, Gives(kind::DISCONNECT, EXPIRY)),
    v5("MQTT-3.1.2-28", "Response Information is sent only on request.", answers, Gives(kind::CONNACK, RESPONSE)),
    v5(
        "MQTT-4.12.0-6",
        "If CONNECT has no authentication method, the server sends none.",
        answers,
        Gives(kind::CONNACK, A_METHOD),
    ),
    v5(
        "MQTT-3.1.2-29",
        "With Request Problem Information 0, acknowledgements carry no problem information.",
        no_explanations,
        Assumes(kind::CONNECT, NONE),
    ),
];

/// Reason codes of each packet (MQTT 5.0, 3.x.2.1 and 3.x.3), and where the packet has them.
fn codes(answer: &Packet) -> (&[u8], &'static [u8]) {
    let body = answer.body.as_slice();
    let at = |place: usize| body.get(place..=place).unwrap_or_default();
    match answer.kind() {
        kind::CONNACK => (
            at(1),
            &[
                0, 0x80, 0x81, 0x82, 0x83, 0x84, 0x85, 0x86, 0x87, 0x88, 0x89, 0x8A, 0x8C, 0x90, 0x95, 0x97, 0x99,
                0x9A, 0x9B, 0x9C, 0x9D, 0x9F,
            ],
        ),
        kind::PUBACK | kind::PUBREC => (at(2), &[0, 0x10, 0x80, 0x83, 0x87, 0x90, 0x91, 0x97, 0x99]),
        kind::PUBREL | kind::PUBCOMP => (at(2), &[0, 0x92]),
        kind::SUBACK => {
            (at(body.len().wrapping_sub(1)), &[0, 1, 2, 0x80, 0x83, 0x87, 0x8F, 0x91, 0x97, 0x9E, 0xA1, 0xA2])
        }
        kind::UNSUBACK => (at(body.len().wrapping_sub(1)), &[0, 0x11, 0x80, 0x83, 0x87, 0x8F, 0x91]),
        kind::DISCONNECT => (
            at(0),
            &[
                0, 0x80, 0x81, 0x82, 0x83, 0x87, 0x89, 0x8B, 0x8D, 0x8E, 0x8F, 0x90, 0x93, 0x94, 0x95, 0x96, 0x97,
                0x98, 0x99, 0x9A, 0x9B, 0x9C, 0x9D, 0x9E, 0x9F, 0xA0, 0xA1, 0xA2,
            ],
        ),
        _ => (&[], &[]),
    }
}

fn judge(version: Version, answer: &Packet) -> Outcome {
    let flags = match answer.kind() {
        kind::PUBLISH => answer.first & 0x0F,
        kind::PUBREL => 0b0010,
        _ => 0,
    };
    if answer.first & 0x0F != flags {
        return Err(format!("wrong flags: {answer:?}"));
    }

    if version != Version::V5 {
        return Ok(());
    }

    if packet(answer.first, &answer.body).len() > usize::from(MOST) {
        return Err(format!("more than {MOST} bytes: {answer:?}"));
    }

    let (said, known) = codes(answer);
    if said.iter().any(|code| !known.contains(code)) {
        return Err(format!("an unknown reason code: {answer:?}"));
    }

    for unasked in [RESPONSE_INFORMATION, METHOD, SESSION_EXPIRY] {
        if !values(properties::of(answer), unasked).is_empty() {
            return Err(format!("property {unasked:#04x} was not asked for: {answer:?}"));
        }
    }

    Ok(())
}

/// The next packet, of this type and as it should be.
fn next(world: &World, client: &mut Client, kind: u8) -> Result<Packet, String> {
    let answer = client.expect(kind)?;
    judge(world.version, &answer).map(|()| answer)
}

fn connected(world: &World, id: &str, to: fn(&World) -> Result<Client, String>) -> Result<Client, String> {
    let mut client = to(world)?;
    client.send(&world.connect(id).with(&[PACKET_MAXIMUM, 0, 0, 0, MOST]).bytes());
    next(world, &mut client, kind::CONNACK)?;
    Ok(client)
}

fn answers(world: &World) -> Outcome {
    let topic = world.name("t");
    let mut subscriber = connected(world, "B", World::open_b)?;
    let mut client = connected(world, "A", World::open)?;

    for filter in [topic.as_str(), &"x".repeat(FILTER_TOO_LONG)] {
        subscriber.send(&subscribe(world.version, 1, &[(filter, 2)]));
        next(world, &mut subscriber, kind::SUBACK)?;
    }

    client.publish(&Publish::new(&topic, "").at(1, 1));
    next(world, &mut client, kind::PUBACK)?;
    client.publish(&Publish::new(&topic, "").at(2, 2));
    next(world, &mut client, kind::PUBREC)?;
    client.send(&acknowledge(0x62, 2));
    next(world, &mut client, kind::PUBCOMP)?;

    let once = subscriber.message()?;
    let twice = subscriber.message()?;
    subscriber.send(&[acknowledge(0x40, once.id), acknowledge(0x50, twice.id)].concat());
    next(world, &mut subscriber, kind::PUBREL)?;
    subscriber.send(&acknowledge(0x70, twice.id));

    subscriber.send(&unsubscribe(world.version, 2, &[&topic]));
    next(world, &mut subscriber, kind::UNSUBACK)?;
    subscriber.is_alive()?;
    subscriber.send(&world.connect("B").bytes());

    loop {
        match subscriber.receive()? {
            Arrival::Packet(last) if last.kind() == kind::DISCONNECT => judge(world.version, &last)?,
            Arrival::Closed(_) => return Ok(()),
            other => return Err(format!("wanted the end after a second CONNECT, got {other:?}")),
        }
    }
}

fn no_explanations(world: &World) -> Outcome {
    let mut client = world.open()?;
    client.introduce(&world.connect("A").with(&[PROBLEM_INFORMATION, 0]))?;
    client.send(&subscribe(world.version, 1, &[(&"x".repeat(FILTER_TOO_LONG), 0)]));
    let suback = client.expect(kind::SUBACK)?;
    let said = [REASON, USER].map(|explanation| values(properties::of(&suback), explanation).len());
    if said == [0, 0] { Ok(()) } else { Err(format!("explained: {suback:?}")) }
}
