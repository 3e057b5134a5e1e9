//! An MQTT connection: the CONNECT exchange, keep-alive, and receiving with a deadline.

use super::{
    arguments::{ConnectArguments, FIELD_BYTES_MAX, Protocol},
    codec::{self, Incoming, Limits},
    socket::{Advice, Socket, is_timeout},
};
use crate::mqtt_address::Address;
use crate::port::Port;
use bytes::BytesMut;
use rollcall_mqtt_codec::{self as wire, CONNACK_BYTE, v5};
use rollcall_terminal::failure::Failure;
use std::{
    hash::{BuildHasher, RandomState},
    io::ErrorKind,
    time::{Duration, Instant},
};

const KEEP_ALIVE_S: u16 = 30;
/// The longest silence after a PINGREQ.
const PING_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest wait for the server to close the connection after DISCONNECT.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
const READ_BYTES_MAX: usize = 16 * 1024;
const TLS_ALERT_BYTE: u8 = 0x15;
const CLOSED: &str = "the server closed the connection";

pub(super) struct Connection {
    socket: Socket,
    protocol: Protocol,
    /// Holds at most one packet and one read.
    buffer: BytesMut,
    limits: Limits,
    last_ping: Instant,
    /// Set while a PINGREQ has been sent and nothing has been received since.
    silent_since: Option<Instant>,
    pub(super) client_id: String,
}

impl Connection {
    /// Connects with a clean session.
    pub(super) fn open(arguments: &ConnectArguments, timeout: Duration) -> Result<Connection, Failure> {
        let target = arguments.login.target(Port::Mqtt, arguments.url.as_deref(), arguments.ca_file.as_deref())?;
        let address = Address::parse(&target.url).map_err(|why| format!("--url: {why}"))?;
        let failed = |why| Failure::new(format!("cannot connect to {}: {why}", target.url));
        let advice = Advice {
            unreachable: "check --url, and that the node is running and ready (`rollcall alarms`)",
            port: Port::Mqtt.advice(),
            ca_option: "--ca-file",
            user_option: "--user",
        };

        let socket = Socket::open(&address, target.ca_file.as_deref(), advice, timeout).map_err(failed)?;
        let login = target.user.as_ref().map(|user| v5::Login::new(user, target.password.clone().unwrap_or_default()));
        Connection::over(socket, arguments.protocol, arguments.client_id.clone(), login, timeout).map_err(failed)
    }

    /// Sends CONNECT on an open socket.
    pub(super) fn over(
        socket: Socket,
        protocol: Protocol,
        client_id: Option<String>,
        login: Option<v5::Login>,
        timeout: Duration,
    ) -> Result<Connection, String> {
        let mut connection = Connection {
            socket,
            protocol,
            buffer: BytesMut::new(),
            limits: Limits::default(),
            last_ping: Instant::now(),
            silent_since: None,
            client_id: client_id.unwrap_or_else(random_client_id),
        };

        connection.limits = connection.handshake(login, Instant::now() + timeout)?;
        Ok(connection)
    }

    fn handshake(&mut self, login: Option<v5::Login>, deadline: Instant) -> Result<Limits, String> {
        if login.as_ref().is_some_and(|login| login.username.len().max(login.password.len()) > FIELD_BYTES_MAX) {
            return Err(format!("the user name or password is longer than {FIELD_BYTES_MAX} bytes"));
        }

        let option = self.socket.advice.user_option;
        let hint = if login.is_none() { format!("; no {option} was given") } else { String::new() };
        let client_id = self.client_id.clone();
        let connect = v5::Connect { keep_alive: KEEP_ALIVE_S, client_id, clean_start: true, properties: None };
        self.send_packet(v5::Packet::Connect(connect, None, login))?;

        let read = self.fill(deadline);
        if self.buffer.first() != Some(&CONNACK_BYTE) {
            let what = read.err().unwrap_or_else(|| "no CONNACK was received".to_owned());
            return Err(explain_wrong_port(&self.buffer, self.socket.is_tls(), &what, self.socket.advice.port));
        }

        match self.receive(Some(deadline))? {
            Some(Incoming::ConnAck(result)) => result.map_err(|why| format!("rejected: {why}{hint}")),
            _ => Err("no CONNACK was received".to_owned()),
        }
    }

    pub(super) fn send_packet(&mut self, packet: v5::Packet) -> Result<(), String> {
        let bytes = codec::encode(self.protocol, packet)?;
        match self.limits.packet_bytes {
            Some(limit) if bytes.len() > limit as usize => {
                Err(format!("packet too large: it has {} bytes, and the server accepts {limit}", bytes.len()))
            }
            _ => self.send(&bytes),
        }
    }

    pub(super) fn send(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.socket.send(bytes).map_err(|error| match is_timeout(&error) {
            true => "sending timed out".to_owned(),
            false => format!("{CLOSED}: {error}"),
        })
    }

    /// Returns the next packet, or `None` at the deadline. A DISCONNECT is an error.
    pub(super) fn receive(&mut self, deadline: Option<Instant>) -> Result<Option<Incoming>, String> {
        let keep_alive_s = self.limits.keep_alive_s.filter(|seconds| *seconds > 0).unwrap_or(KEEP_ALIVE_S);
        let ping_interval = Duration::from_secs(keep_alive_s.into()) / 2;
        loop {
            match codec::decode(self.protocol, &mut self.buffer).map_err(|why| format!("invalid packet: {why}"))? {
                Some(Incoming::Disconnect(why)) => return Err(format!("{CLOSED}: {why}")),
                Some(Incoming::PingResp) => continue,
                Some(packet) => return Ok(Some(packet)),
                None => {}
            }

            let now = Instant::now();
            if deadline.is_some_and(|deadline| now >= deadline) {
                return Ok(None);
            }

            if self.silent_since.is_some_and(|since| now >= since + PING_TIMEOUT) {
                return Err("the server stopped responding".to_owned());
            }

            if now >= self.last_ping + ping_interval {
                self.send(&wire::PINGREQ)?;
                self.last_ping = now;
                self.silent_since.get_or_insert(now);
            }

            let next_ping = self.last_ping + ping_interval;
            self.fill(deadline.map_or(next_ping, |deadline| deadline.min(next_ping)))?;
        }
    }

    /// Reads once. The buffer is unchanged if nothing arrives before `until`.
    fn fill(&mut self, until: Instant) -> Result<(), String> {
        let mut chunk = [0; READ_BYTES_MAX];
        match self.socket.receive(&mut chunk, until.saturating_duration_since(Instant::now())) {
            Ok(0) => return Err(CLOSED.to_owned()),
            Ok(read) => {
                self.buffer.extend_from_slice(&chunk[..read]);
                self.silent_since = None;
            }
            Err(error) if is_timeout(&error) || error.kind() == ErrorKind::Interrupted => {}
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Err(CLOSED.to_owned()),
            Err(error) => return Err(format!("{CLOSED}: {error}")),
        }

        Ok(())
    }

    /// Disconnects and waits for the server to close. Closing first, with unread data, would reset the connection and
    /// could discard the last packets.
    pub(super) fn close(mut self) {
        let deadline = Instant::now() + CLOSE_TIMEOUT;
        let mut result = self.send(&wire::DISCONNECT);
        while result.is_ok() && Instant::now() < deadline {
            self.buffer.clear();
            result = self.fill(deadline);
        }
    }
}

/// Returns an id within the 23 bytes that every server must accept. Fleets ignore ids of exactly this form.
fn random_client_id() -> String {
    format!("rollcall{:012x}", RandomState::new().hash_one(std::process::id()) >> 16)
}

/// Explains a response to CONNECT that is not a CONNACK.
fn explain_wrong_port(response: &[u8], is_tls: bool, what: &str, advice: &str) -> String {
    match response {
        [b'H', ..] => format!("this is an HTTP or WebSocket port; {advice}"),
        [TLS_ALERT_BYTE, ..] if !is_tls => format!("this port uses TLS; use mqtts://; {advice}"),
        _ if is_tls => format!("{what}; check the port: {advice}"),
        _ => format!("{what}; use mqtts:// if this port uses TLS, or check the port: {advice}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_bytes_identify_a_wrong_port() {
        assert!(explain_wrong_port(b"HTTP/1.1 400", false, CLOSED, "").starts_with("this is an HTTP"));
        assert!(explain_wrong_port(&[0x15, 3, 3], false, CLOSED, "").starts_with("this port uses TLS"));
        assert!(explain_wrong_port(&[], false, CLOSED, "").contains("use mqtts://"));
        assert!(!explain_wrong_port(&[], true, CLOSED, "").contains("use mqtts://"));
    }
}
