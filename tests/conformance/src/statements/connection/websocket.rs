//! MQTT over WebSocket.

use crate::Outcome;
use crate::breakage::Breakage::{OtherSubprotocol, TakesText, WholeFramesOnly};
use crate::statement::{Statement, v3, v5};
use crate::world::World;
use rollcall_client::mqtt::{PINGREQ, kind};
use rollcall_test_cluster::mqtt::WebSocket;
use std::io::ErrorKind;

const TEXT: u8 = 0x81;
const BINARY_ONLY: &str = "A WebSocket text frame closes the connection.";
const NOT_ALIGNED: &str = "Packets need not be aligned with WebSocket frames.";
const SUBPROTOCOL: &str = "The server selects the sub-protocol `mqtt`.";

pub(in crate::statements) const ROWS: &[Statement] = &[
    v3("MQTT-6.0.0-1", BINARY_ONLY, text_frame, TakesText),
    v5("MQTT-6.0.0-1", BINARY_ONLY, text_frame, TakesText),
    v3("MQTT-6.0.0-2", NOT_ALIGNED, in_pieces, WholeFramesOnly),
    v5("MQTT-6.0.0-2", NOT_ALIGNED, in_pieces, WholeFramesOnly),
    v3("MQTT-6.0.0-4", SUBPROTOCOL, connected, OtherSubprotocol),
    v5("MQTT-6.0.0-4", SUBPROTOCOL, connected, OtherSubprotocol),
];

/// Sends these frames, each with its first byte, and gives the types of the packets that come until there are so many, or
/// the connection ends.
fn answers(world: &World, frames: &[(u8, &[u8])], count: usize) -> Result<Vec<u8>, String> {
    let mut socket = WebSocket::open(world.a.ws, "/mqtt")?;
    for (first, bytes) in frames {
        socket.send_frame(*first, bytes).map_err(|error| error.to_string())?;
    }

    let mut unread = Vec::new();
    let mut kinds = Vec::new();
    while kinds.len() < count {
        let mut bytes = [0; 256];
        match socket.receive(&mut bytes, world.patience) {
            Ok(read @ 1..) => unread.extend(&bytes[..read]),
            Err(error) if matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock) => {
                return Err(format!("nothing came after {kinds:?}"));
            }
            Ok(0) | Err(_) => break,
        }

        while let Some(packet) = rollcall_client::mqtt::Packet::take(&mut unread) {
            kinds.push(packet.kind());
        }
    }

    Ok(kinds)
}

fn are(kinds: &[u8], wanted: &[u8]) -> Outcome {
    if kinds == wanted { Ok(()) } else { Err(format!("wanted packets {wanted:?}, got {kinds:?}")) }
}

fn text_frame(world: &World) -> Outcome {
    are(&answers(world, &[(TEXT, &world.connect("A").bytes())], 1)?, &[])
}

fn in_pieces(world: &World) -> Outcome {
    let connect = world.connect("A").bytes();
    let (begin, end) = connect.split_at(7);
    let rest = [end, &PINGREQ, &PINGREQ[..1]].concat();
    let kinds = answers(world, &[(0x82, begin), (0x82, &rest), (0x82, &PINGREQ[1..])], 3)?;
    are(&kinds, &[kind::CONNACK, kind::PINGRESP, kind::PINGRESP])
}

fn connected(world: &World) -> Outcome {
    are(&answers(world, &[(0x82, &world.connect("A").bytes())], 1)?, &[kind::CONNACK])
}
