//! A connection with expectations: each returns a sentence where the broker does not meet it.

use crate::Outcome;
use rollcall_client::mqtt::{Connect, DISCONNECT, PINGREQ, Packet, Publish, Version, kind, read_variable, subscribe};
use rollcall_test_cluster::mqtt::{Arrival, Connection};
use std::net::SocketAddr;
use std::time::Duration;

/// Packets read while waiting for a certain one, at most.
const PACKETS_MAX: usize = 1_000;

/// A connection.
pub struct Client {
    connection: Connection,
    version: Version,
    patience: Duration,
}

impl Client {
    /// A TCP connection on which nothing was sent yet.
    ///
    /// # Errors
    /// A sentence, when there is none.
    pub fn open(to: SocketAddr, version: Version, patience: Duration) -> Result<Self, String> {
        Ok(Client { connection: Connection::open(to, version)?, version, patience })
    }

    /// Sends bytes. That the other side is gone is seen at the next reading.
    pub fn send(&mut self, bytes: &[u8]) {
        // A broker may close in the middle of a wrong packet.
        drop(self.connection.send(bytes));
    }

    /// Sends a PUBLISH.
    pub fn publish(&mut self, publish: &Publish) {
        self.send(&publish.bytes(self.version));
    }

    /// The next packet, or what came instead.
    ///
    /// # Errors
    /// A sentence, when the bytes are no packet.
    pub fn receive(&mut self) -> Result<Arrival, String> {
        match self.connection.next(self.patience) {
            Arrival::Closed(rest) if rest.len() > 5 && read_variable(&rest[1..]).is_none() => {
                Err("a remaining length of five bytes".to_owned())
            }
            arrival => Ok(arrival),
        }
    }

    /// The next packet, which must be of this type.
    ///
    /// # Errors
    /// A sentence, when it is not.
    pub fn expect(&mut self, kind: u8) -> Result<Packet, String> {
        match self.receive()? {
            Arrival::Packet(packet) if packet.kind() == kind => Ok(packet),
            other => Err(format!("wanted a packet of type {kind}, got {other:?}")),
        }
    }

    /// The next packet, which must be a PUBLISH.
    ///
    /// # Errors
    /// A sentence, when it is not.
    pub fn message(&mut self) -> Result<Publish, String> {
        let packet = self.expect(kind::PUBLISH)?;
        Publish::read(self.version, packet.first, &packet.body).ok_or_else(|| format!("no PUBLISH: {packet:?}"))
    }

    /// The next packet, which must be a PUBLISH with this payload.
    ///
    /// # Errors
    /// A sentence, when it is not.
    pub fn message_of(&mut self, payload: &str) -> Result<Publish, String> {
        let message = self.message()?;
        let got = String::from_utf8_lossy(&message.payload);
        if got == payload { Ok(message) } else { Err(format!("wanted the message {payload:?}, got {got:?}")) }
    }

    /// Sends a CONNECT and reads the CONNACK, which must say yes.
    ///
    /// # Errors
    /// A sentence, when it does not.
    pub fn introduce(&mut self, connect: &Connect) -> Result<Packet, String> {
        self.send(&connect.bytes());
        let connack = self.expect(kind::CONNACK)?;
        match connack.body.get(1) {
            Some(0) => Ok(connack),
            _ => Err(format!("not connected: {connack:?}")),
        }
    }

    /// Subscribes to one filter with these options and reads the SUBACK, which must not refuse.
    ///
    /// # Errors
    /// A sentence, when it does.
    pub fn subscribe(&mut self, filter: &str, options: u8) -> Result<Packet, String> {
        self.send(&subscribe(self.version, 1, &[(filter, options)]));
        let suback = self.expect(kind::SUBACK)?;
        match suback.body.last() {
            Some(0..=2) => Ok(suback),
            _ => Err(format!("not subscribed: {suback:?}")),
        }
    }

    /// The other side must end the connection. Before that it may say why.
    ///
    /// # Errors
    /// A sentence, when it does not, or sends anything else.
    pub fn is_closed(&mut self) -> Outcome {
        loop {
            match self.receive()? {
                Arrival::Closed(_) => return Ok(()),
                Arrival::Packet(packet) if packet.kind() == kind::DISCONNECT && self.version == Version::V5 => {}
                other => return Err(format!("wanted the connection's end, got {other:?}")),
            }
        }
    }

    /// The other side must refuse the CONNECT: by ending the connection, or by a CONNACK that says no and the end.
    ///
    /// # Errors
    /// A sentence, when it does not.
    pub fn is_refused(&mut self) -> Outcome {
        match self.receive()? {
            Arrival::Closed(_) => Ok(()),
            Arrival::Packet(Packet { first: 0x20, body }) if body.first() == Some(&0) && body.get(1) != Some(&0) => {
                self.is_closed()
            }
            other => Err(format!("wanted a refusal, got {other:?}")),
        }
    }

    /// The connection must be there and in order: a ping is answered by the very next packet.
    ///
    /// # Errors
    /// A sentence, when it is not.
    pub fn is_alive(&mut self) -> Outcome {
        self.send(&PINGREQ);
        self.expect(kind::PINGRESP).map(drop)
    }

    /// Nothing may come for so long: also the way to let time pass, where a statement is about time.
    ///
    /// # Errors
    /// A sentence, when anything does.
    pub fn is_silent_for(&mut self, time: Duration) -> Outcome {
        let patience = std::mem::replace(&mut self.patience, time);
        let arrival = self.receive();
        self.patience = patience;
        match arrival? {
            Arrival::Silence => Ok(()),
            other => Err(format!("wanted silence, got {other:?}")),
        }
    }

    /// Reads until a packet of this type and gives it; what came before does not matter.
    ///
    /// # Errors
    /// A sentence, when it does not come.
    pub fn until(&mut self, kind: u8) -> Result<Packet, String> {
        for _ in 0..PACKETS_MAX {
            match self.receive()? {
                Arrival::Packet(packet) if packet.kind() == kind => return Ok(packet),
                Arrival::Packet(_) => {}
                other => return Err(format!("waited for a packet of type {kind}, got {other:?}")),
            }
        }

        Err(format!("no packet of type {kind} among {PACKETS_MAX}"))
    }

    /// Leaves properly and waits for the other side's end, so that the broker has seen it.
    ///
    /// # Errors
    /// A sentence, when the other side does not end.
    pub fn leave(mut self) -> Outcome {
        self.send(&DISCONNECT);
        self.connection.finish_sending();
        match self.until(u8::MAX) {
            Err(sentence) if sentence.contains("got Closed") => Ok(()),
            other => Err(format!("wanted the end after DISCONNECT, got {other:?}")),
        }
    }

    /// Is gone without a word.
    pub fn vanish(self) {
        drop(self.connection);
    }
}
