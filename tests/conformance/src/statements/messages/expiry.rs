//! What ends with time: messages, sessions, and the delay of a will.

use crate::Outcome;
use crate::breakage::Breakage::{Assumes, Gives, Silent};
use crate::breakage::{Given, NONE};
use crate::statement::{Statement, v5};
use crate::world::World;
use rollcall_client::mqtt::{
    Publish, acknowledge, kind,
    properties::{MESSAGE_EXPIRY, SESSION_EXPIRY, WILL_DELAY, number},
};
use std::time::Duration;

/// Enough for what expires in a second.
pub(in crate::statements) const MORE_THAN_A_SECOND: Duration = Duration::from_millis(1_500);
/// Expires in a second.
pub(in crate::statements) const A_SECOND: [u8; 5] = [MESSAGE_EXPIRY, 0, 0, 0, 1];
const HUNDRED_SECONDS: [u8; 5] = [MESSAGE_EXPIRY, 0, 0, 0, 100];
const AS_PUBLISHED: Given = ("the expiry as it was published", &HUNDRED_SECONDS);
const TWO_MINUTES: Given = ("a session expiry of two minutes", &[SESSION_EXPIRY, 0, 0, 0, 120]);

pub(in crate::statements) const ROWS: &[Statement] = &[
    v5(
        "MQTT-3.1.3-9",
        "The will is not published if the client reconnects within the will delay.",
        will_is_called_off,
        Assumes(kind::CONNECT, NONE),
    ),
    v5("MQTT-3.3.2-5", "A message that has expired is not delivered any more.", expired, Assumes(kind::PUBLISH, NONE)),
    v5(
        "MQTT-3.3.2-6",
        "A message is forwarded with its remaining expiry interval.",
        time_left,
        Gives(kind::PUBLISH, AS_PUBLISHED),
    ),
    v5(
        "MQTT-4.1.0-2",
        "A session is discarded once its expiry has passed.",
        session_ends,
        Assumes(kind::CONNECT, TWO_MINUTES),
    ),
    v5(
        "MQTT-4.3.3-13",
        "QoS 2: the handshake continues even if the message has expired.",
        handshake_goes_on,
        Silent(kind::PUBCOMP),
    ),
];

/// The second will of the same client id is due later, and would come after the first.
fn will_is_called_off(world: &World) -> Outcome {
    let topic = world.name("will");
    let mut watcher = world.subscriber(&topic, 0)?;
    for payload in ["first", "second"] {
        let connect = world.connect("A").persistent(false).will(&topic, payload, 0, false);
        let mut client = world.open()?;
        client.introduce(&connect.will_properties(&[WILL_DELAY, 0, 0, 0, 2]))?;
        client.vanish();
    }

    watcher.message_of("second").map(drop)
}

/// What a client finds first that was away for more than a second: one message had a second, the next a hundred.
fn found_later(world: &World) -> Result<Publish, String> {
    let topic = world.name("t");
    let mut subscriber = world.open_b()?;
    subscriber.introduce(&world.connect("B").persistent(true))?;
    subscriber.subscribe(&topic, 1)?;
    subscriber.leave()?;

    let mut client = world.client_a()?;
    for (id, payload, expiry) in [(1, "short", A_SECOND), (2, "long", HUNDRED_SECONDS)] {
        client.publish(&Publish::new(&topic, payload).at(1, id).with(&expiry));
        client.expect(kind::PUBACK)?;
    }

    client.is_silent_for(MORE_THAN_A_SECOND)?;
    let mut back = world.open()?;
    back.introduce(&world.connect("B").persistent(false))?;
    back.message()
}

fn expired(world: &World) -> Outcome {
    let found = found_later(world)?;
    if found.payload == b"long" { Ok(()) } else { Err(format!("an expired message: {found:?}")) }
}

fn time_left(world: &World) -> Outcome {
    let found = found_later(world)?;
    match number(&found.properties, MESSAGE_EXPIRY) {
        Some(1..=99) => Ok(()),
        left => Err(format!("of 100 s, {left:?} were left after more than one")),
    }
}

fn session_ends(world: &World) -> Outcome {
    let connect = |clean| {
        let mut connect = world.connect("B").with(&[SESSION_EXPIRY, 0, 0, 0, 1]);
        connect.clean = clean;
        connect
    };

    let mut client = world.open_b()?;
    client.introduce(&connect(true))?;
    client.leave()?;
    world.client_a()?.is_silent_for(2 * MORE_THAN_A_SECOND)?;

    let connack = world.open()?.introduce(&connect(false))?;
    if connack.body.first() == Some(&0) { Ok(()) } else { Err(format!("still there: {connack:?}")) }
}

fn handshake_goes_on(world: &World) -> Outcome {
    let mut client = world.client_a()?;
    client.publish(&Publish::new(&world.name("t"), "x").at(2, 9).with(&A_SECOND));
    client.expect(kind::PUBREC)?;
    client.is_silent_for(MORE_THAN_A_SECOND)?;
    client.send(&acknowledge(0x62, 9));
    client.expect(kind::PUBCOMP).map(drop)
}
