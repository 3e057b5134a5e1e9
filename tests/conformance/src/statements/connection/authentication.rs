//! Enhanced authentication of MQTT 5, with SCRAM-SHA-256.

use crate::Outcome;
use crate::breakage::Breakage::{Gives, NeverCloses, TurnsAt};
use crate::breakage::NONE;
use crate::client::Client;
use crate::statement::{Statement, v5};
use crate::statements::answers::{LONG_PAIR, LONG_REASON};
use crate::world::World;
use rollcall_client::mqtt::{
    Connect, PINGREQ, Packet, kind, packet,
    properties::{self, DATA, METHOD, PACKET_MAXIMUM, values},
    property_list, text,
};
use rollcall_test_cluster::config::USER;
use rollcall_test_cluster::scram;

/// Reason codes of AUTH.
const SUCCESS: u8 = 0;
const CONTINUE: u8 = 0x18;
const AGAIN: u8 = 0x19;
/// The largest packet that the client takes: enough for the exchange.
const MOST: u8 = 200;

pub(in crate::statements) const ROWS: &[Statement] = &[
    v5("MQTT-3.1.2-30", "Before CONNACK a client sends only AUTH or DISCONNECT.", nothing_else, NeverCloses),
    v5(
        "MQTT-3.15.2-1",
        "The reason code is one that the standard defines for AUTH.",
        proved,
        TurnsAt(kind::AUTH, 0, 0x40),
    ),
    v5(
        "MQTT-3.15.2-2",
        "A reason string must not make AUTH exceed the client's Maximum Packet Size.",
        proved,
        Gives(kind::AUTH, LONG_REASON),
    ),
    v5(
        "MQTT-3.15.2-3",
        "A user property must not make AUTH exceed the client's Maximum Packet Size.",
        proved,
        Gives(kind::AUTH, LONG_PAIR),
    ),
    v5(
        "MQTT-4.12.0-2",
        "The server requests more authentication data with AUTH 0x18.",
        proved,
        TurnsAt(kind::AUTH, 0, 0x01),
    ),
    v5("MQTT-4.12.0-4", "A server that rejects the authentication closes the connection.", not_proved, NeverCloses),
    v5(
        "MQTT-4.12.0-5",
        "Each AUTH and the CONNACK carry the authentication method from CONNECT.",
        proved,
        Gives(kind::CONNACK, NONE),
    ),
    v5("MQTT-4.12.0-7", "If CONNECT has no authentication method, the client sends no AUTH.", unasked, NeverCloses),
    v5("MQTT-4.12.1-1", "A client re-authenticates with the method from CONNECT.", other_method, NeverCloses),
    v5("MQTT-4.12.1-2", "A failed re-authentication closes the connection.", not_proved_again, NeverCloses),
];

fn exchange(method: &str, data: &[u8]) -> Vec<u8> {
    [&[METHOD][..], &text(method.as_bytes()), &[DATA], &text(data)].concat()
}

fn auth(world: &World, code: u8, method: &str, data: &[u8]) -> Vec<u8> {
    packet(0xF0, &[&[code], property_list(world.version, &exchange(method, data)).as_slice()].concat())
}

/// A client that has sent its CONNECT with the first message.
fn begun(world: &World) -> Result<Client, String> {
    let mut client = world.open()?;
    let named = world.connect("A").with(&exchange(scram::METHOD, &scram::first(USER.0)));
    let connect = Connect { username: None, password: None, ..named.with(&[PACKET_MAXIMUM, 0, 0, 0, MOST]) };
    client.send(&connect.bytes());
    Ok(client)
}

fn names_the_method(answer: &Packet) -> Outcome {
    let size = packet(answer.first, &answer.body).len();
    let named = values(properties::of(answer), METHOD) == [text(scram::METHOD.as_bytes())];
    if named && size <= usize::from(MOST) { Ok(()) } else { Err(format!("no method, or too large: {answer:?}")) }
}

/// Reads the server's challenge and answers it with this password.
fn answer(world: &World, client: &mut Client, password: &str) -> Outcome {
    let challenge = client.expect(kind::AUTH)?;
    names_the_method(&challenge)?;

    let data = values(properties::of(&challenge), DATA).first().and_then(|data| data.get(2..)).unwrap_or_default();
    let last = scram::last(USER.0, password, &String::from_utf8_lossy(data));
    match (challenge.body.first(), last) {
        (Some(&CONTINUE), Some(last)) => client.send(&auth(world, CONTINUE, scram::METHOD, &last)),
        _ => return Err(format!("no challenge: {challenge:?}")),
    }

    Ok(())
}

fn connected(world: &World) -> Result<Client, String> {
    let mut client = begun(world)?;
    answer(world, &mut client, USER.1)?;
    let connack = client.expect(kind::CONNACK)?;
    names_the_method(&connack)?;
    if connack.body.get(1) == Some(&0) { Ok(client) } else { Err(format!("not connected: {connack:?}")) }
}

/// In CONNECT, and again on the open connection.
fn proved(world: &World) -> Outcome {
    let mut client = connected(world)?;
    client.send(&auth(world, AGAIN, scram::METHOD, &scram::first(USER.0)));
    answer(world, &mut client, USER.1)?;
    let last = client.expect(kind::AUTH)?;
    names_the_method(&last)?;
    if last.body.first() == Some(&SUCCESS) { client.is_alive() } else { Err(format!("not proved: {last:?}")) }
}

fn not_proved(world: &World) -> Outcome {
    let mut client = begun(world)?;
    answer(world, &mut client, "another password")?;
    client.is_refused()
}

fn not_proved_again(world: &World) -> Outcome {
    let mut client = connected(world)?;
    client.send(&auth(world, AGAIN, scram::METHOD, &scram::first(USER.0)));
    answer(world, &mut client, "another password")?;
    client.is_closed()
}

fn nothing_else(world: &World) -> Outcome {
    let mut client = begun(world)?;
    client.expect(kind::AUTH)?;
    client.send(&PINGREQ);
    client.is_refused()
}

fn unasked(world: &World) -> Outcome {
    let mut client = world.client_a()?;
    client.send(&auth(world, AGAIN, scram::METHOD, &scram::first(USER.0)));
    client.is_closed()
}

fn other_method(world: &World) -> Outcome {
    let mut client = connected(world)?;
    client.send(&auth(world, AGAIN, "a method of nobody", b"x"));
    client.is_closed()
}
