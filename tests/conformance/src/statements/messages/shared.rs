//! Shared subscriptions of MQTT 5: who gets a message when its first member goes.

use crate::Outcome;
use crate::breakage::Breakage::{Ignores, MisreadsAt, MisreadsEnd, Turns};
use crate::client::Client;
use crate::statement::{Statement, v5};
use crate::world::World;
use rollcall_client::mqtt::{Publish, kind, packet};

pub(in crate::statements) const ROWS: &[Statement] = &[
    v5("MQTT-4.8.2-3", "The QoS granted to the chosen member is respected.", granted_qos, Turns(kind::PUBLISH, 0x06)),
    v5(
        "MQTT-4.8.2-4",
        "An in-flight QoS 2 delivery is completed when the member reconnects.",
        completed,
        MisreadsAt(kind::CONNECT, 7, 0x02),
    ),
    v5(
        "MQTT-4.8.2-5",
        "An in-flight QoS 2 message goes to no other member, even if the session ends.",
        not_for_others,
        MisreadsEnd(kind::SUBSCRIBE, 0x03),
    ),
    v5("MQTT-4.8.2-6", "A message that a member rejects goes to no other member.", refused, Ignores(kind::PUBACK)),
];

fn member(world: &World, id: &str, lasting: bool, qos: u8) -> Result<Client, String> {
    let connect = world.connect(id);
    let mut client = world.open_b()?;
    client.introduce(&if lasting { connect.persistent(false) } else { connect })?;
    client.subscribe(&format!("$share/{}/{}", world.name("group"), world.name("t")), qos)?;
    Ok(client)
}

fn send(world: &World, payload: &str, qos: u8) -> Outcome {
    let mut client = world.client_a()?;
    client.publish(&Publish::new(&world.name("t"), payload).at(qos, 1));
    client.expect(if qos == 2 { kind::PUBREC } else { kind::PUBACK }).map(drop)
}

fn granted_qos(world: &World) -> Outcome {
    let mut member = member(world, "B", false, 1)?;
    send(world, "x", 2)?;
    let message = member.message_of("x")?;
    if message.qos == 1 { Ok(()) } else { Err(format!("granted 1, got {message:?}")) }
}

fn completed(world: &World) -> Outcome {
    let mut chosen = member(world, "B", true, 2)?;
    send(world, "x", 2)?;

    let first = chosen.message_of("x")?;
    let _other = member(world, "C", false, 2)?;
    chosen.vanish();

    let mut back = world.open()?;
    back.introduce(&world.connect("B").persistent(false))?;

    let second = back.message_of("x")?;
    if (second.id, second.dup) == (first.id, true) { Ok(()) } else { Err(format!("{first:?}, then {second:?}")) }
}

/// The first member has the message and leaves for ever; the other one joined meanwhile.
fn other_finds(world: &World, qos: u8, answer: impl Fn(u16) -> Vec<u8>) -> Outcome {
    let mut chosen = member(world, "B", false, qos)?;
    send(world, "for one", qos)?;

    let message = chosen.message_of("for one")?;
    let mut other = member(world, "C", false, qos)?;
    chosen.send(&answer(message.id));
    chosen.is_alive()?;
    chosen.leave()?;

    // What goes to another member goes at once.
    other.is_alive()?;
    send(world, "marker", 1)?;
    other.message_of("marker")?;
    other.is_alive()
}

fn not_for_others(world: &World) -> Outcome {
    other_finds(world, 2, |_| Vec::new())
}

fn refused(world: &World) -> Outcome {
    other_finds(world, 1, |id| packet(0x40, &[&id.to_be_bytes()[..], &[0x80]].concat()))
}
