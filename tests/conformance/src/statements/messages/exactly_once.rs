//! Handshakes over the end of a connection, and identifiers that are used again.

use super::expiry::{A_SECOND, MORE_THAN_A_SECOND};
use crate::Outcome;
use crate::breakage::Breakage;
use crate::breakage::Breakage::{Doubles, Ignores, IgnoresWith, MisreadsAt, Silent, Swaps, Turns, TurnsAt};
use crate::client::Client;
use crate::statement::{Statement, v3, v5};
use crate::world::World;
use rollcall_client::mqtt::{Publish, acknowledge, kind, packet, unsubscribe};
use std::collections::BTreeSet;

const DUP: u8 = 0x08;
/// A broker that begins each session afresh which is to go on.
const FORGETS: Breakage = MisreadsAt(kind::CONNECT, 7, 0x02);
/// An identifier that is under way is not given to a second message.
const UNUSED: &str = "In-flight messages have distinct identifiers.";

pub(in crate::statements) const ROWS: &[Statement] = &[
    v3("MQTT-2.3.1-4", UNUSED, own_ids, Doubles(kind::PUBLISH)),
    v5("MQTT-2.2.1-4", UNUSED, own_ids, Doubles(kind::PUBLISH)),
    v5("MQTT-4.3.2-1", "QoS 1: a new message gets an unused identifier.", own_ids, Doubles(kind::PUBLISH)),
    v5("MQTT-4.3.3-1", "QoS 2: a new message gets an unused identifier.", own_ids, Doubles(kind::PUBLISH)),
    v5("MQTT-4.3.2-3", "QoS 1: a PUBLISH is unacknowledged until its PUBACK arrives.", published_again_at_1, FORGETS),
    v5("MQTT-4.3.3-2", "QoS 2: a PUBLISH with an identifier, QoS 2 and DUP 0.", first_time, Turns(kind::PUBLISH, DUP)),
    v5("MQTT-4.3.3-3", "QoS 2: a PUBLISH is unacknowledged until its PUBREC arrives.", published_again_at_2, FORGETS),
    v5("MQTT-4.3.3-5", "QoS 2: a PUBREL without PUBCOMP is resent.", released_again, FORGETS),
    v5("MQTT-4.3.3-6", "QoS 2: a PUBLISH is not resent after its PUBREL.", released_again, Ignores(kind::PUBREC)),
    v5("MQTT-4.3.3-7", "QoS 2: a message does not expire once it has been sent.", sent_though_expired, FORGETS),
    v3("MQTT-4.6.0-1", "Messages are resent in their original order.", again_in_order, Swaps(kind::PUBLISH)),
    v5("MQTT-4.6.0-1", "Messages are resent in their original order.", again_in_order, Swaps(kind::PUBLISH)),
    v3("MQTT-4.6.0-4", "PUBRELs are sent in the order of the PUBRECs.", released_in_order, Swaps(kind::PUBREL)),
    v5("MQTT-4.6.0-4", "PUBRELs are sent in the order of the PUBRECs.", released_in_order, Swaps(kind::PUBREL)),
    v5("MQTT-4.4.0-2", "A message that the client rejects is not resent.", refused, Ignores(kind::PUBACK)),
    v3("MQTT-3.10.4-3", "In-flight deliveries are completed after UNSUBSCRIBE.", completed, Silent(kind::PUBREL)),
    v5("MQTT-3.10.4-3", "In-flight deliveries are completed after UNSUBSCRIBE.", completed, Silent(kind::PUBREL)),
    v5(
        "MQTT-4.3.2-5",
        "QoS 1: after PUBACK, the same identifier denotes a new message.",
        new_at_1,
        IgnoresWith(kind::PUBLISH, DUP),
    ),
    v5(
        "MQTT-4.3.3-9",
        "QoS 2: after a PUBREC with an error code, the same identifier denotes a new message.",
        new_after_refusal,
        TurnsAt(kind::PUBREC, 2, 0x80),
    ),
    v5(
        "MQTT-4.3.3-12",
        "QoS 2: after PUBCOMP, the same identifier denotes a new message.",
        new_at_2,
        IgnoresWith(kind::PUBLISH, DUP),
    ),
];

/// B, with a session that lasts.
fn lasting(world: &World, qos: u8) -> Result<Client, String> {
    let mut subscriber = world.open_b()?;
    subscriber.introduce(&world.connect("B").persistent(false))?;
    subscriber.subscribe(&world.name("t"), qos)?;
    Ok(subscriber)
}

/// B again, on A's node.
fn back(world: &World) -> Result<Client, String> {
    let mut client = world.open()?;
    client.introduce(&world.connect("B").persistent(false))?;
    Ok(client)
}

/// The whole handshake of a publisher.
fn hand_over(client: &mut Client, publish: &Publish) -> Outcome {
    client.publish(publish);
    if publish.qos == 1 {
        return client.expect(kind::PUBACK).map(drop);
    }
    client.expect(kind::PUBREC)?;
    client.send(&acknowledge(0x62, publish.id));
    client.expect(kind::PUBCOMP).map(drop)
}

fn send(world: &World, payloads: &[&str], qos: u8) -> Outcome {
    let mut client = world.client_a()?;
    let mut publishes = (1..).zip(payloads).map(|(id, payload)| Publish::new(&world.name("t"), payload).at(qos, id));
    publishes.try_for_each(|publish| hand_over(&mut client, &publish))
}

fn own_ids(world: &World) -> Outcome {
    let mut subscriber = lasting(world, 2)?;
    send(world, &["a", "b"], 1)?;
    send(world, &["c", "d"], 2)?;
    let ids: Vec<u16> = (0..4).map(|_| subscriber.message().map(|message| message.id)).collect::<Result<_, _>>()?;
    let different = ids.iter().collect::<BTreeSet<_>>().len();
    if different == ids.len() { Ok(()) } else { Err(format!("the identifiers are {ids:?}")) }
}

fn first_time(world: &World) -> Outcome {
    let mut subscriber = lasting(world, 2)?;
    send(world, &["x"], 2)?;
    let message = subscriber.message_of("x")?;
    if message.qos == 2 && !message.dup && message.id > 0 { Ok(()) } else { Err(format!("{message:?}")) }
}

fn published_again(world: &World, qos: u8) -> Outcome {
    let mut subscriber = lasting(world, qos)?;
    send(world, &["x"], qos)?;
    let first = subscriber.message_of("x")?;
    subscriber.vanish();
    let second = back(world)?.message_of("x")?;
    let again = Publish { dup: true, ..first };
    if second == again { Ok(()) } else { Err(format!("wanted {again:?}, got {second:?}")) }
}

fn published_again_at_1(world: &World) -> Outcome {
    published_again(world, 1)
}

fn published_again_at_2(world: &World) -> Outcome {
    published_again(world, 2)
}

fn released_again(world: &World) -> Outcome {
    let mut subscriber = lasting(world, 2)?;
    send(world, &["x"], 2)?;

    let message = subscriber.message_of("x")?;
    subscriber.send(&acknowledge(0x50, message.id));
    subscriber.expect(kind::PUBREL)?;
    subscriber.vanish();

    let mut subscriber = back(world)?;
    let again = subscriber.expect(kind::PUBREL)?;
    subscriber.send(&acknowledge(0x70, message.id));
    subscriber.is_alive()?;
    if again.id() == message.id { Ok(()) } else { Err(format!("{message:?}, then {again:?}")) }
}

fn sent_though_expired(world: &World) -> Outcome {
    let mut subscriber = lasting(world, 2)?;
    let mut client = world.client_a()?;
    hand_over(&mut client, &Publish::new(&world.name("t"), "x").at(2, 1).with(&A_SECOND))?;
    subscriber.message_of("x")?;
    subscriber.vanish();
    client.is_silent_for(MORE_THAN_A_SECOND)?;
    back(world)?.message_of("x").map(drop)
}

fn again_in_order(world: &World) -> Outcome {
    let payloads = ["a", "b", "c", "d"];
    let mut subscriber = lasting(world, 1)?;
    send(world, &payloads, 1)?;

    for _ in payloads {
        subscriber.message()?;
    }

    subscriber.vanish();
    let mut subscriber = back(world)?;
    payloads.iter().try_for_each(|payload| subscriber.message_of(payload).map(drop))
}

fn released_in_order(world: &World) -> Outcome {
    let mut subscriber = lasting(world, 2)?;
    send(world, &["a", "b", "c", "d"], 2)?;

    let ids: Vec<u16> = (0..4).map(|_| subscriber.message().map(|message| message.id)).collect::<Result<_, _>>()?;
    for id in &ids {
        subscriber.send(&acknowledge(0x50, *id));
    }

    let released: Vec<u16> =
        (0..4).map(|_| subscriber.expect(kind::PUBREL).map(|pubrel| pubrel.id())).collect::<Result<_, _>>()?;
    if released == ids { Ok(()) } else { Err(format!("received {ids:?}, released {released:?}")) }
}

/// An acknowledgement with reason code 0x80.
fn refusal(first: u8, id: u16) -> Vec<u8> {
    packet(first, &[&id.to_be_bytes()[..], &[0x80]].concat())
}

fn refused(world: &World) -> Outcome {
    let mut subscriber = lasting(world, 2)?;
    send(world, &["x"], 1)?;
    send(world, &["y"], 2)?;

    let one = subscriber.message_of("x")?;
    let other = subscriber.message_of("y")?;
    subscriber.send(&refusal(0x40, one.id));
    subscriber.send(&refusal(0x50, other.id));
    subscriber.is_alive()?;
    subscriber.vanish();

    let mut subscriber = back(world)?;
    send(world, &["new"], 1)?;
    subscriber.message_of("new").map(drop)
}

fn completed(world: &World) -> Outcome {
    let mut subscriber = lasting(world, 2)?;
    send(world, &["x"], 2)?;
    let message = subscriber.message_of("x")?;
    subscriber.send(&unsubscribe(world.version, 5, &[&world.name("t")]));
    subscriber.expect(kind::UNSUBACK)?;
    subscriber.send(&acknowledge(0x50, message.id));
    subscriber.expect(kind::PUBREL).map(drop)
}

/// The second message has the identifier of the first, and a DUP that says nothing.
fn used_again(world: &World, qos: u8) -> Outcome {
    let topic = world.name("t");
    let mut subscriber = world.subscriber(&topic, 0)?;
    let mut client = world.client_a()?;
    for (payload, dup) in [("first", false), ("second", true)] {
        hand_over(&mut client, &Publish { dup, ..Publish::new(&topic, payload).at(qos, 9) })?;
        subscriber.message_of(payload)?;
    }

    Ok(())
}

fn new_at_1(world: &World) -> Outcome {
    used_again(world, 1)
}

fn new_at_2(world: &World) -> Outcome {
    used_again(world, 2)
}

fn new_after_refusal(world: &World) -> Outcome {
    let topic = world.name("t");
    let mut subscriber = world.subscriber(&topic, 0)?;
    let mut client = world.client_a()?;

    // A topic that is the server's own.
    client.publish(&Publish::new("$SYS/x", "refused").at(2, 9));

    let pubrec = client.expect(kind::PUBREC)?;
    if pubrec.body.get(2).is_none_or(|code| *code < 0x80) {
        return Err(format!("wanted a refusal: {pubrec:?}"));
    }

    hand_over(&mut client, &Publish::new(&topic, "taken").at(2, 9))?;
    subscriber.message_of("taken").map(drop)
}
