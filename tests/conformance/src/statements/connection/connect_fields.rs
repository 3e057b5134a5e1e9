//! The fields of CONNECT that go with each other, and what CONNACK tells in return.

use super::connect::{keep_alive, refused};
use crate::Outcome;
use crate::breakage::Breakage::{Accepts, Gives, InventsWills, MisreadsAt, MisreadsEnd, NeverCloses, Silent, TurnsAt};
use crate::breakage::Given;
use crate::statement::{Statement, v3, v5};
use crate::world::World;
use rollcall_client::mqtt::{
    Connect, PINGREQ, Publish, Version, acknowledge, kind,
    properties::{self, ASSIGNED_ID, PACKET_MAXIMUM, QOS_MAXIMUM, number, values},
    variable,
};
use rollcall_test_cluster::mqtt::user_connect;
use std::collections::BTreeSet;

/// Longer than the servers that are tested allow.
const ID_TOO_LONG: usize = 1_000;
const IN_ORDER: &str = "The fields of the payload are in the order listed, the password last.";
const STREAM: &str = "The server works over any ordered, lossless byte stream, however it is fragmented.";
const ONE_ID: Given = ("the same assigned id", &[ASSIGNED_ID, 0, 1, b'x']);

pub(in crate::statements) const ROWS: &[Statement] = &[
    v5("MQTT-3.1.2-6", "If no session is stored, a new one is created.", new_session, TurnsAt(kind::CONNACK, 0, 1)),
    v5("MQTT-3.1.2-9", "With the Will Flag, CONNECT has a will topic and payload.", will_missing, Accepts),
    v3("MQTT-3.1.2-11", "Without the Will Flag, CONNECT has no will fields.", will_unannounced, Accepts),
    v3("MQTT-3.1.2-12", "Without the Will Flag, no will is published.", no_will, InventsWills),
    v3("MQTT-3.1.2-18", "Without the User Name Flag, there is no user name.", username_unannounced, Accepts),
    v5("MQTT-3.1.2-16", "Without the User Name Flag, there is no user name.", username_unannounced, Accepts),
    v3("MQTT-3.1.3-1", IN_ORDER, in_order, MisreadsEnd(kind::CONNECT, 1)),
    v5("MQTT-3.1.3-1", IN_ORDER, in_order, MisreadsEnd(kind::CONNECT, 1)),
    v3("MQTT-3.1.3-9", "A rejected client id gets 0x02, and the connection is closed.", id_rejected, Accepts),
    v5("MQTT-3.1.3-8", "After a client id is rejected, the connection is closed.", id_rejected, NeverCloses),
    v5("MQTT-3.1.4-2", "A client that is not allowed to connect is disconnected.", refused, NeverCloses),
    v3("MQTT-3.2.2-6", "If no return code applies, the connection is closed without a CONNACK.", no_code, Accepts),
    v5("MQTT-3.2.2-9", "A server that announces no Maximum QoS accepts every QoS.", every_qos, Silent(kind::PUBREC)),
    v5(
        "MQTT-3.2.2-15",
        "A packet above the server's Maximum Packet Size closes the connection.",
        packet_too_large,
        NeverCloses,
    ),
    v5(
        "MQTT-3.2.2-16",
        "An assigned client id is returned, and no other session uses it.",
        new_ids,
        Gives(kind::CONNACK, ONE_ID),
    ),
    v5(
        "MQTT-3.2.2-22",
        "Without a Server Keep Alive, the client's value applies.",
        keep_alive,
        MisreadsAt(kind::CONNECT, 9, 0x3C),
    ),
    v5("MQTT-4.13.2-1", "A CONNACK or DISCONNECT with an error closes the connection.", refused, NeverCloses),
    v3("MQTT-7.1.1-1", STREAM, byte_by_byte, Silent(kind::PINGRESP)),
    v5("MQTT-4.2.0-1", STREAM, byte_by_byte, Silent(kind::PINGRESP)),
];

fn is_refused(world: &World, connect: &Connect) -> Outcome {
    let mut client = world.open()?;
    client.send(&connect.bytes());
    client.is_refused()
}

fn new_session(world: &World) -> Outcome {
    let mut client = world.open()?;
    let connack = client.introduce(&world.connect("A").persistent(false))?;
    if connack.body.first() != Some(&0) {
        return Err(format!("a session of nobody: {connack:?}"));
    }

    client.subscribe(&world.name("t"), 0)?;
    client.publish(&Publish::new(&world.name("t"), "x"));
    client.message_of("x").map(drop)
}

fn anonymous(world: &World) -> Connect {
    Connect { username: None, password: None, ..world.connect("A") }
}

fn will_missing(world: &World) -> Outcome {
    is_refused(world, &Connect { wrong_flags: 0x04, ..anonymous(world) })
}

fn will_unannounced(world: &World) -> Outcome {
    is_refused(world, &Connect { wrong_flags: 0x04, ..anonymous(world).will("w", "x", 0, false) })
}

/// The topic is the client id; the last message only shows the end.
fn no_will(world: &World) -> Outcome {
    let mut watcher = world.subscriber(&world.name("A"), 0)?;
    world.client_a()?.vanish();
    let mut client = world.open()?;
    client.introduce(&world.connect("A").will(&world.name("A"), "marker", 0, false))?;
    client.vanish();
    watcher.message_of("marker").map(drop)
}

fn username_unannounced(world: &World) -> Outcome {
    is_refused(world, &Connect { password: None, wrong_flags: 0x80, ..world.connect("A") })
}

fn in_order(world: &World) -> Outcome {
    let topic = world.name("will");
    let mut watcher = world.subscriber(&topic, 0)?;
    let mut client = world.open()?;
    client.introduce(&world.connect("A").will(&topic, "a payload", 0, false))?;
    client.vanish();
    watcher.message_of("a payload").map(drop)
}

fn id_rejected(world: &World) -> Outcome {
    let mut client = world.open()?;
    client.send(&world.connect(&"x".repeat(ID_TOO_LONG)).bytes());

    let connack = client.expect(kind::CONNACK)?;
    let wanted = if world.version == Version::V5 { 0x85 } else { 0x02 };
    if connack.body.get(1) != Some(&wanted) {
        return Err(format!("wanted {wanted:#04x}, got {connack:?}"));
    }

    client.is_closed()
}

fn no_code(world: &World) -> Outcome {
    let mut client = world.open()?;
    client.send(&Connect { wrong_flags: 1, ..world.connect("A") }.bytes());
    client.is_closed()
}

fn every_qos(world: &World) -> Outcome {
    let mut client = world.open()?;
    let connack = client.introduce(&world.connect("A"))?;
    if let Some(most) = number(properties::of(&connack), QOS_MAXIMUM) {
        return if most < 2 { Ok(()) } else { Err(format!("Maximum QoS {most}")) };
    }

    client.publish(&Publish::new(&world.name("t"), "x").at(1, 1));
    client.expect(kind::PUBACK)?;
    client.publish(&Publish::new(&world.name("t"), "x").at(2, 2));
    client.expect(kind::PUBREC)?;
    client.send(&acknowledge(0x62, 2));
    client.expect(kind::PUBCOMP).map(drop)
}

fn packet_too_large(world: &World) -> Outcome {
    let mut client = world.open()?;
    let connack = client.introduce(&world.connect("A"))?;
    let most = number(properties::of(&connack), PACKET_MAXIMUM).ok_or("this server takes packets of any size")?;
    // Its length is enough.
    let length = variable(usize::try_from(most).map_err(|error| error.to_string())?);
    client.send(&[&[0x30], length.as_slice(), &[0, 1, b't']].concat());
    client.is_closed()
}

fn new_ids(world: &World) -> Outcome {
    let mut clients = Vec::new();
    let mut ids = BTreeSet::new();
    for open in [World::open, World::open_b] {
        let mut client = open(world)?;
        let connack = client.introduce(&user_connect(world.version, ""))?;
        let told = values(properties::of(&connack), ASSIGNED_ID);
        ids.insert(told.first().ok_or_else(|| format!("no id: {connack:?}"))?.to_vec());
        clients.push(client);
    }

    if ids.len() == 2 { Ok(()) } else { Err(format!("one id for two: {ids:?}")) }
}

fn byte_by_byte(world: &World) -> Outcome {
    let mut client = world.open()?;
    for byte in world.connect("A").bytes() {
        client.send(&[byte]);
    }
    client.expect(kind::CONNACK)?;
    client.send(&PINGREQ.repeat(3));
    (0..3).try_for_each(|_| client.expect(kind::PINGRESP).map(drop))
}
