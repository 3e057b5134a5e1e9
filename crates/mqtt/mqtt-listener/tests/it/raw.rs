//! A client of raw bytes, and CONNECT packets to send.

use crate::world::PATIENCE;
use rollcall_client::mqtt::{self, Connect, Publish, Version};
use std::net::SocketAddr;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

pub(crate) use rollcall_client::mqtt::packet;

pub(crate) const PINGREQ: &[u8] = b"\xc0\x00";
pub(crate) const PINGRESP: &[u8] = b"\xd0\x00";
pub(crate) const DISCONNECT: &[u8] = b"\xe0\x00";

/// A client that sends and reads bytes, over TCP or what lies over it.
pub(crate) struct Raw<S = TcpStream>(pub(crate) S);

impl Raw {
    pub(crate) async fn open(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        Raw(stream)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Raw<S> {
    pub(crate) async fn send(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).await.unwrap();
        self.0.flush().await.unwrap();
    }

    pub(crate) async fn exactly(&mut self, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        timeout(PATIENCE, self.0.read_exact(&mut bytes)).await.expect("bytes in time").expect("bytes");
        bytes
    }

    /// The next packet of fewer than 128 bytes, or of more.
    pub(crate) async fn packet(&mut self) -> Vec<u8> {
        let mut packet = self.exactly(2).await;
        let mut len = usize::from(packet[1] & 0x7F);
        let mut shift = 7;
        while packet[packet.len() - 1] & 0x80 != 0 {
            let byte = self.exactly(1).await[0];
            packet.push(byte);
            len |= usize::from(byte & 0x7F) << shift;
            shift += 7;
        }

        packet.extend(self.exactly(len).await);
        packet
    }

    /// The connection ends, and until then nothing more comes.
    pub(crate) async fn closed(&mut self) {
        assert_eq!(self.rest().await, b"", "nothing but the close");
    }

    /// Everything until the connection ends.
    pub(crate) async fn rest(&mut self) -> Vec<u8> {
        let mut rest = vec![];
        // A reset is an end like any other.
        let _ = timeout(PATIENCE, self.0.read_to_end(&mut rest)).await.expect("the end in time");
        rest
    }

    /// A ping is answered: the connection lives, and all that was sent before is processed.
    pub(crate) async fn is_alive(&mut self) {
        self.send(PINGREQ).await;
        assert_eq!(self.exactly(2).await, PINGRESP);
    }
}

pub(crate) fn text(text: &str) -> Vec<u8> {
    mqtt::text(text.as_bytes())
}

pub(crate) fn v31(client: &str, keep_alive_s: u16) -> Vec<u8> {
    Connect::new(Version::V31, client).keep_alive(keep_alive_s).bytes()
}

pub(crate) fn v311(client: &str, keep_alive_s: u16) -> Vec<u8> {
    Connect::new(Version::V311, client).keep_alive(keep_alive_s).bytes()
}

pub(crate) fn v5(client: &str, keep_alive_s: u16) -> Vec<u8> {
    v5_with(client, keep_alive_s, b"")
}

pub(crate) fn v5_with(client: &str, keep_alive_s: u16, properties: &[u8]) -> Vec<u8> {
    Connect::new(Version::V5, client).keep_alive(keep_alive_s).with(properties).bytes()
}

/// SUBSCRIBE with packet identifier 1 and no properties.
pub(crate) fn subscribe_v3(filter: &str) -> Vec<u8> {
    mqtt::subscribe(Version::V311, 1, &[(filter, 2)])
}

pub(crate) fn subscribe_v5(filter: &str) -> Vec<u8> {
    mqtt::subscribe(Version::V5, 1, &[(filter, 2)])
}

/// PUBLISH at QoS 0.
pub(crate) fn publish_v3(topic: &str, payload: &[u8]) -> Vec<u8> {
    Publish::new(topic, payload).bytes(Version::V311)
}

pub(crate) fn publish_v5(topic: &str, payload: &[u8]) -> Vec<u8> {
    Publish::new(topic, payload).bytes(Version::V5)
}

/// PUBLISH to topic `t`: first byte, packet identifier, payload.
pub(crate) fn publish(first: u8, packet_id: u8, properties: &[u8], payload: &[u8]) -> Vec<u8> {
    packet(first, &[&text("t")[..], &[0, packet_id], properties, payload].concat())
}
