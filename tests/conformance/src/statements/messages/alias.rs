//! Topic aliases of MQTT 5, both ways.

use crate::Outcome;
use crate::breakage::Breakage::{Assumes, NeverCloses};
use crate::breakage::{Given, NONE};
use crate::statement::{Statement, v5};
use crate::world::World;
use rollcall_client::mqtt::{
    DISCONNECT, Publish, kind,
    properties::{self, ALIAS, ALIAS_MAXIMUM, number},
};

const TEN: Given = ("a Topic Alias Maximum of 10", &[ALIAS_MAXIMUM, 0, 10]);

pub(in crate::statements) const ROWS: &[Statement] = &[
    v5(
        "MQTT-3.1.2-26",
        "No topic alias above the client's maximum is sent.",
        within_maximum,
        Assumes(kind::CONNECT, TEN),
    ),
    v5(
        "MQTT-3.3.2-11",
        "A server's aliases are within the client's maximum.",
        within_maximum,
        Assumes(kind::CONNECT, TEN),
    ),
    v5(
        "MQTT-3.1.2-27",
        "Without a Topic Alias Maximum, no topic alias is sent.",
        none_unasked,
        Assumes(kind::CONNECT, TEN),
    ),
    v5("MQTT-3.2.2-17", "A topic alias above the server's maximum closes the connection.", one_more, NeverCloses),
    v5("MQTT-3.3.2-7", "Topic aliases do not outlive their connection.", not_carried_on, NeverCloses),
    v5(
        "MQTT-3.3.2-12",
        "The server accepts every topic alias up to its maximum.",
        all_taken,
        Assumes(kind::PUBLISH, NONE),
    ),
];

/// The highest alias that a client with these properties is sent, of three topics.
fn highest(world: &World, properties: &[u8]) -> Result<u32, String> {
    let own = world.name("");
    let mut subscriber = world.open_b()?;
    subscriber.introduce(&world.connect("B").with(properties))?;
    subscriber.subscribe(&format!("{own}/#"), 0)?;

    let mut client = world.client_a()?;
    let mut highest = 0;
    for topic in ["a", "b", "c", "a", "b", "c"] {
        client.publish(&Publish::new(&format!("{own}/{topic}"), topic));
        highest = highest.max(number(&subscriber.message_of(topic)?.properties, ALIAS).unwrap_or(0));
    }

    Ok(highest)
}

fn within_maximum(world: &World) -> Outcome {
    let highest = highest(world, &[ALIAS_MAXIMUM, 0, 2])?;
    if highest <= 2 { Ok(()) } else { Err(format!("alias {highest} for a maximum of 2")) }
}

fn none_unasked(world: &World) -> Outcome {
    let highest = highest(world, &[])?;
    if highest == 0 { Ok(()) } else { Err(format!("alias {highest} for a client that takes none")) }
}

fn with_alias(topic: &str, alias: u32) -> Publish {
    let [.., high, low] = alias.to_be_bytes();
    Publish::new(topic, alias.to_string()).with(&[ALIAS, high, low])
}

fn one_more(world: &World) -> Outcome {
    let mut client = world.open()?;
    let most = number(properties::of(&client.introduce(&world.connect("A"))?), ALIAS_MAXIMUM).unwrap_or(0);
    client.publish(&with_alias(&world.name("t"), most + 1));
    client.is_closed()
}

fn not_carried_on(world: &World) -> Outcome {
    let mut client = world.client_a()?;
    client.publish(&with_alias(&world.name("t"), 1));
    client.publish(&with_alias("", 1));
    client.is_alive()?;
    client.send(&DISCONNECT);
    client.is_closed()?;

    let mut client = world.client_a()?;
    client.publish(&with_alias("", 1));
    client.is_closed()
}

fn all_taken(world: &World) -> Outcome {
    let topic = world.name("t");
    let mut subscriber = world.subscriber(&topic, 0)?;
    let mut client = world.open()?;
    let connack = client.introduce(&world.connect("A"))?;
    for alias in 1..=number(properties::of(&connack), ALIAS_MAXIMUM).unwrap_or(0) {
        for named in [topic.as_str(), ""] {
            client.publish(&with_alias(named, alias));
            subscriber.message_of(&alias.to_string())?;
        }
    }

    Ok(())
}
