//! Receive Maximum, both ways.

use crate::Outcome;
use crate::breakage::Breakage::{Assumes, NeverCloses, Silent};
use crate::breakage::{Given, NONE};
use crate::client::Client;
use crate::statement::{Statement, v5};
use crate::world::World;
use rollcall_client::mqtt::{
    Publish, acknowledge, kind,
    properties::{self, RECEIVE_MAXIMUM, number},
};
use rollcall_test_cluster::mqtt::Arrival;

const THREE: Given = ("a Receive Maximum of 3", &[RECEIVE_MAXIMUM, 0, 3]);

pub(in crate::statements) const ROWS: &[Statement] = &[
    v5("MQTT-3.3.4-7", "A client that exceeds the server's Receive Maximum is disconnected.", too_many, NeverCloses),
    v5(
        "MQTT-3.3.4-10",
        "At Receive Maximum, the server delays only PUBLISH packets.",
        others_go_on,
        Silent(kind::SUBACK),
    ),
    v5("MQTT-4.9.0-1", "The initial send quota is at most Receive Maximum.", quota, Assumes(kind::CONNECT, NONE)),
    v5("MQTT-4.9.0-2", "At a send quota of 0, no message above QoS 0 is sent.", quota, Assumes(kind::CONNECT, THREE)),
    v5(
        "MQTT-4.9.0-3",
        "At a send quota of 0, all other packets are still answered.",
        others_go_on,
        Silent(kind::PUBACK),
    ),
];

fn too_many(world: &World) -> Outcome {
    let mut client = world.open()?;
    let connack = client.introduce(&world.connect("A"))?;
    let most = number(properties::of(&connack), RECEIVE_MAXIMUM).unwrap_or(u32::from(u16::MAX));
    let publish = Publish::new(&world.name("t"), "");
    for id in (1..=u16::MAX).take(usize::try_from(most).unwrap_or(usize::MAX).saturating_add(1)) {
        client.publish(&publish.clone().at(2, id));
    }

    // Each is received and none released.
    loop {
        match client.receive()? {
            Arrival::Packet(packet) if packet.kind() == kind::PUBREC => {}
            Arrival::Packet(packet) if packet.kind() == kind::DISCONNECT => return client.is_closed(),
            Arrival::Closed(_) => return Ok(()),
            other => return Err(format!("wanted the end, got {other:?}")),
        }
    }
}

/// A subscriber that takes two messages, has them, and is owed a third.
fn without_quota(world: &World) -> Result<(Client, Publish), String> {
    let mut subscriber = world.open_b()?;
    subscriber.introduce(&world.connect("B").with(&[RECEIVE_MAXIMUM, 0, 2]))?;
    subscriber.subscribe(&world.name("t"), 2)?;

    let mut client = world.client_a()?;
    for (id, payload) in [(1, "a"), (2, "b"), (3, "c")] {
        client.publish(&Publish::new(&world.name("t"), payload).at(1, id));
        client.expect(kind::PUBACK)?;
    }

    let first = subscriber.message_of("a")?;
    subscriber.message_of("b")?;
    Ok((subscriber, first))
}

fn quota(world: &World) -> Outcome {
    let (mut subscriber, first) = without_quota(world)?;
    subscriber.is_alive()?;
    subscriber.send(&acknowledge(0x40, first.id));
    subscriber.message_of("c").map(drop)
}

fn others_go_on(world: &World) -> Outcome {
    let (mut subscriber, _) = without_quota(world)?;
    subscriber.subscribe(&world.name("other"), 0)?;
    subscriber.publish(&Publish::new(&world.name("nobody"), "x").at(1, 1));
    subscriber.expect(kind::PUBACK)?;
    subscriber.is_alive()
}
