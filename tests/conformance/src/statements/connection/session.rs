//! Sessions that outlive their connections.

use crate::Outcome;
use crate::breakage::Breakage::{MisreadsAt, NeverClean, Silent, Swaps, Turns, TurnsAt};
use crate::client::Client;
use crate::statement::{Statement, v3, v5};
use crate::world::World;
use rollcall_client::mqtt::{Publish, acknowledge, kind};
use std::time::Duration;

/// Time in which nothing is said and nothing may be lost.
const QUIET: Duration = Duration::from_millis(300);

pub(in crate::statements) const ROWS: &[Statement] = &[
    v3(
        "MQTT-3.1.2-4",
        "With Clean Session 0, the stored session resumes.",
        resumes,
        MisreadsAt(kind::CONNECT, 7, 0x02),
    ),
    v5("MQTT-3.1.2-5", "With Clean Start 0, the stored session resumes.", resumes, MisreadsAt(kind::CONNECT, 7, 0x02)),
    v3("MQTT-3.2.2-2", "A stored session gives Session Present 1.", resumes, TurnsAt(kind::CONNACK, 0, 1)),
    v5(
        "MQTT-3.1.2-23",
        "A session with an expiry is kept when the connection ends.",
        resumes,
        TurnsAt(kind::CONNACK, 0, 1),
    ),
    v3(
        "MQTT-4.1.0-1",
        "Session state is stored for the lifetime of the session.",
        resumes,
        MisreadsAt(kind::CONNECT, 7, 0x02),
    ),
    v3("MQTT-4.1.0-2", "A session lasts at least as long as its connection.", lasts, Silent(kind::PUBLISH)),
    v5("MQTT-4.1.0-1", "A session lasts at least as long as its connection.", lasts, Silent(kind::PUBLISH)),
    v3("MQTT-3.1.4-3", "The server starts or resumes the session as CONNECT requests.", cleans, NeverClean),
    v5("MQTT-3.1.4-4", "The server starts or resumes the session as CONNECT requests.", cleans, NeverClean),
    v3("MQTT-3.1.2-6", "Clean Session 1 discards the previous session.", cleans, NeverClean),
    v5("MQTT-3.1.2-4", "A clean start discards the earlier session.", cleans, NeverClean),
    v3("MQTT-3.1.2-5", "QoS 1 and 2 messages for an offline client are stored.", keeps_messages, Silent(kind::PUBLISH)),
    v3("MQTT-4.5.0-1", "Matching messages are added to the session state.", keeps_messages, Swaps(kind::PUBLISH)),
    v5("MQTT-4.5.0-1", "Matching messages are added to the session state.", keeps_messages, Silent(kind::PUBLISH)),
    v3(
        "MQTT-4.4.0-1",
        "Unacknowledged packets are resent after a reconnect, with their original identifiers.",
        sends_again,
        Silent(kind::PUBLISH),
    ),
    v5(
        "MQTT-4.4.0-1",
        "Unacknowledged packets are resent after a reconnect, with their original identifiers.",
        sends_again,
        Silent(kind::PUBLISH),
    ),
    v3("MQTT-3.3.1-1", "A resent PUBLISH has DUP 1.", sends_again, Turns(kind::PUBLISH, 0x08)),
    v5("MQTT-3.3.1-1", "A resent PUBLISH has DUP 1.", sends_again, Turns(kind::PUBLISH, 0x08)),
];

/// Makes a session with one subscription at QoS 1, and leaves.
fn lasting_subscriber(world: &World, topic: &str) -> Outcome {
    let mut client = world.open_b()?;
    client.introduce(&world.connect("B").persistent(false))?;
    client.subscribe(topic, 1)?;
    client.leave()
}

/// Comes back at the other address.
fn back(world: &World, clean: bool) -> Result<(Client, bool), String> {
    let mut client = world.open()?;
    let connack = client.introduce(&world.connect("B").persistent(clean))?;
    Ok((client, connack.body.first() == Some(&1)))
}

fn resumes(world: &World) -> Outcome {
    let topic = world.name("t");
    lasting_subscriber(world, &topic)?;

    let (mut client, present) = back(world, false)?;
    if !present {
        return Err("Session Present is 0 for a stored session".to_owned());
    }

    let mut sender = world.client_a()?;
    sender.publish(&Publish::new(&topic, "still subscribed"));
    client.message_of("still subscribed").map(drop)
}

fn cleans(world: &World) -> Outcome {
    let topic = world.name("t");
    lasting_subscriber(world, &topic)?;

    let (client, present) = back(world, false)?;
    if !present {
        return Err("there was nothing to discard".to_owned());
    }

    client.leave()?;
    let (mut client, present) = back(world, true)?;
    if present {
        return Err("Session Present is 1 after a clean start".to_owned());
    }

    client.subscribe(&world.name("other"), 0)?;
    let mut sender = world.client_a()?;
    sender.publish(&Publish::new(&topic, "no more"));
    sender.publish(&Publish::new(&world.name("other"), "marker"));
    client.message_of("marker").map(drop)
}

fn keeps_messages(world: &World) -> Outcome {
    let topic = world.name("t");
    lasting_subscriber(world, &topic)?;

    let mut sender = world.client_a()?;
    for (id, payload) in [(1, "first"), (2, "second")] {
        sender.publish(&Publish::new(&topic, payload).at(1, id));
        sender.expect(kind::PUBACK)?;
    }

    let (mut client, _) = back(world, false)?;
    client.message_of("first")?;
    client.message_of("second").map(drop)
}

fn sends_again(world: &World) -> Outcome {
    let topic = world.name("t");
    let mut client = world.open_b()?;
    client.introduce(&world.connect("B").persistent(false))?;
    client.subscribe(&topic, 1)?;

    let mut sender = world.client_a()?;
    sender.publish(&Publish::new(&topic, "once more").at(1, 1));

    let first = client.message_of("once more")?;
    client.vanish();

    let (mut client, _) = back(world, false)?;
    let second = client.message_of("once more")?;
    client.send(&acknowledge(0x40, second.id));

    if first.dup || !second.dup || first.id != second.id {
        return Err(format!("first {first:?}, then {second:?}"));
    }

    Ok(())
}

/// A session that ends with its connection, and not before.
fn lasts(world: &World) -> Outcome {
    let topic = world.name("t");
    let mut subscriber = world.subscriber(&topic, 1)?;
    let mut client = world.client_a()?;
    for payload in ["soon", "later"] {
        client.publish(&Publish::new(&topic, payload).at(1, 1));
        client.expect(kind::PUBACK)?;
        let message = subscriber.message_of(payload)?;
        subscriber.send(&acknowledge(0x40, message.id));
        subscriber.is_silent_for(QUIET)?;
    }

    Ok(())
}
