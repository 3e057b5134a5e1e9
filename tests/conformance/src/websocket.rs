//! Between a client and a broker that is broken towards WebSockets: frames are looked at on the way.

use crate::breakage::Breakage;
use crate::socket::read_more;
use rollcall_client::mqtt::Packet;
use std::io::Write;
use std::net::{Shutdown, TcpStream};

/// The end of a handshake.
const HEAD_END: &[u8] = b"\r\n\r\n";
/// Bytes in front of the payload of a client's short frame: its kind, its length and the mask.
const SHORT_HEAD: usize = 6;
/// The longest payload of a short frame.
const SHORT_MAX: usize = 125;

impl Breakage {
    /// Whether it is about WebSockets.
    #[must_use]
    pub fn is_of_websockets(self) -> bool {
        matches!(self, Breakage::TakesText | Breakage::WholeFramesOnly | Breakage::OtherSubprotocol)
    }
}

/// From the client to the broker, until either side ends.
pub(crate) fn to_broker(mut client: TcpStream, mut broker: TcpStream, breakage: Breakage) {
    let mut unread = Vec::new();
    let mut is_open = false;
    while read_more(&mut client, &mut unread) {
        if let (false, Some(end)) = (is_open, head_end(&unread)) {
            drop(broker.write_all(&unread[..end]));
            unread.drain(..end);
            is_open = true;
        }

        while let Some(frame) = is_open.then(|| take_frame(&mut unread)).flatten() {
            drop(broker.write_all(&spoiled(breakage, frame)));
        }
    }

    drop(broker.shutdown(Shutdown::Write));
}

/// From the broker to the client.
pub(crate) fn to_client(mut broker: TcpStream, mut client: TcpStream, breakage: Breakage) {
    let mut unread = Vec::new();
    let mut is_open = false;
    while read_more(&mut broker, &mut unread) {
        if let (false, Some(end)) = (is_open, head_end(&unread)) {
            let head = String::from_utf8_lossy(&unread[..end]).into_owned();
            let named = if breakage == Breakage::OtherSubprotocol { "Protocol: other" } else { "Protocol: mqtt" };
            drop(client.write_all(head.replace("Protocol: mqtt", named).as_bytes()));
            unread.drain(..end);
            is_open = true;
        }

        if is_open {
            drop(client.write_all(&unread));
            unread.clear();
        }
    }

    drop(client.shutdown(Shutdown::Both));
}

fn head_end(bytes: &[u8]) -> Option<usize> {
    bytes.windows(HEAD_END.len()).position(|four| four == HEAD_END).map(|place| place + HEAD_END.len())
}

/// The next short frame of a client; the tests send no others.
fn take_frame(unread: &mut Vec<u8>) -> Option<Vec<u8>> {
    let length = usize::from(unread.get(1)? & 0x7f);
    let end = SHORT_HEAD + length;
    (length <= SHORT_MAX && unread.len() >= end).then(|| unread.drain(..end).collect())
}

fn spoiled(breakage: Breakage, mut frame: Vec<u8>) -> Vec<u8> {
    match breakage {
        Breakage::TakesText if frame[0] == 0x81 => frame[0] = 0x82,
        Breakage::WholeFramesOnly => {
            let (head, masked) = frame.split_at(SHORT_HEAD);
            let mut payload: Vec<u8> =
                masked.iter().zip(head[2..].iter().cycle()).map(|(byte, mask)| byte ^ mask).collect();
            if Packet::take(&mut payload).is_none() || !payload.is_empty() {
                return Vec::new();
            }
        }
        _ => {}
    }

    frame
}
