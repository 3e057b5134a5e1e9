//! One connection to a broker: the handshake, buffered reading and writing, and keep-alive.

use super::{
    codec::{self, CONNACK_BYTE, Connect, Incoming, Limits, PINGREQ},
    reason,
};
use crate::{
    context::Context,
    dial::{Socket, dial, explain},
};
use bytes::BytesMut;
use rollcall_contracts::integration::{ConnectorError, MqttConnectionSettings, MqttVersion};
use std::{fmt::Display, io, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf},
    time::{Instant, sleep_until, timeout},
};

const KEEP_ALIVE_S: u16 = 60;
const UNACCEPTABLE_PROTOCOL_VERSION: u8 = 1;
const READ_BYTES: usize = 16 * 1024;
/// How much is read while the caller takes no packets. Some brokers disconnect a client whose socket stays full.
const READ_AHEAD_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Waiting on it is cancel safe: partial packets stay in its buffers.
pub(super) struct Connection {
    pub(super) version: MqttVersion,
    pub(super) limits: Limits,
    pub(super) session_present: bool,
    pub(super) is_bridge: bool,
    pub(super) timeout: Duration,
    /// Whole packets. They are written while the caller waits on the connection.
    pub(super) output: BytesMut,
    input: BytesMut,
    reader: ReadHalf<Box<dyn Socket>>,
    writer: WriteHalf<Box<dyn Socket>>,
    /// TLS may hold back bytes until it is flushed.
    needs_flush: bool,
    /// Reading continues after a failed write, because the broker may have sent its reason before it closed.
    write_error: Option<io::Error>,
    address: String,
    ping_due: Instant,
    unanswered_pings: u32,
}

impl Connection {
    /// Without `session_expiry_s`, the session is clean and ends with the connection.
    pub(super) async fn open(
        settings: &MqttConnectionSettings,
        context: &Context,
        client_id: &str,
        session_expiry_s: Option<u32>,
    ) -> Result<Self, ConnectorError> {
        let (connection, code) = Self::connect(settings, context, client_id, session_expiry_s, false).await?;
        connection.accepted(code)
    }

    /// Opens an MQTT 3.1.1 connection as a bridge, or as a normal client if the broker does not know bridges.
    pub(super) async fn open_bridge(
        settings: &MqttConnectionSettings,
        context: &Context,
        client_id: &str,
        session_expiry_s: Option<u32>,
    ) -> Result<Self, ConnectorError> {
        match Self::connect(settings, context, client_id, session_expiry_s, true).await? {
            (_, UNACCEPTABLE_PROTOCOL_VERSION) => Self::open(settings, context, client_id, session_expiry_s).await,
            (connection, code) => connection.accepted(code),
        }
    }

    fn accepted(self, code: u8) -> Result<Self, ConnectorError> {
        if code == 0 {
            Ok(self)
        } else {
            Err(self.error(format!("refused the connection: {}", reason::describe(code))))
        }
    }

    /// Returns the connection and the code of its CONNACK.
    async fn connect(
        settings: &MqttConnectionSettings,
        context: &Context,
        client_id: &str,
        session_expiry_s: Option<u32>,
        is_bridge: bool,
    ) -> Result<(Self, u8), ConnectorError> {
        let url = settings.target().map_err(|error| ConnectorError::new(error.to_string()))?;
        let password = settings.password.as_ref().map(|password| context.reveal(password)).transpose()?;
        let connect = Connect {
            client_id: client_id.to_owned(),
            username: settings.username.clone().unwrap_or_default(),
            password: password.unwrap_or_default(),
            keep_alive_s: KEEP_ALIVE_S,
            session_expiry_s,
            is_bridge,
        };
        let mut output = BytesMut::new();
        codec::connect(settings.version, connect, &mut output).map_err(ConnectorError::new)?;
        let limit = Duration::from_millis(settings.timeout_ms.into());
        let (reader, writer) = tokio::io::split(dial(&url, settings.tls.as_ref(), context, limit).await?);
        let mut connection = Connection {
            version: settings.version,
            limits: Limits::new(None),
            session_present: false,
            is_bridge,
            timeout: limit,
            output,
            input: BytesMut::new(),
            reader,
            writer,
            needs_flush: false,
            write_error: None,
            address: url.address(),
            ping_due: Instant::now() + limit,
            unanswered_pings: 0,
        };
        let code =
            timeout(limit, connection.handshake(url.tls)).await.map_err(|_| connection.timed_out("CONNACK"))??;
        Ok((connection, code))
    }

    async fn handshake(&mut self, tls: bool) -> Result<u8, ConnectorError> {
        let advice = if tls { "check the port and tls.certificate" } else { "if this port uses TLS, use mqtts://" };
        while self.input.is_empty() {
            if let Err(error) = self.transfer(true).await {
                return Err(ConnectorError::new(format!("no CONNACK: {error}; {advice}")));
            }
        }
        // The bytes of another protocol could pass for the start of a long packet.
        if self.input[0] != CONNACK_BYTE {
            return Err(self.error(format!("did not respond in MQTT; {advice}")));
        }
        match self.next().await? {
            Incoming::ConnAck { code, session_present, limits } => {
                (self.session_present, self.limits) = (session_present, limits);
                self.ping_due = Instant::now() + self.ping_interval();
                Ok(code)
            }
            other => Err(self.unexpected(&other)),
        }
    }

    /// Returns the next packet. PINGRESP is returned only when all pings are answered. The caller sets the timeout.
    pub(super) async fn next(&mut self) -> Result<Incoming, ConnectorError> {
        loop {
            match codec::decode(self.version, &mut self.input) {
                Ok(Some(Incoming::PingResp)) => {
                    self.unanswered_pings = self.unanswered_pings.saturating_sub(1);
                    if self.unanswered_pings == 0 {
                        return Ok(Incoming::PingResp);
                    }
                }
                Ok(Some(packet)) => return Ok(packet),
                Ok(None) => self.transfer(true).await?,
                Err(problem) => return Err(self.error(format!("sent an invalid packet: {problem}"))),
            }
        }
    }

    pub(super) fn ping(&mut self) {
        self.output.extend_from_slice(&PINGREQ);
        self.unanswered_pings = self.unanswered_pings.saturating_add(1);
        self.ping_due = Instant::now() + self.ping_interval();
    }

    /// Writes the output. It reads too, so that a broker that is blocked on writing can continue.
    pub(super) async fn flush(&mut self) -> Result<(), ConnectorError> {
        let written = timeout(self.timeout, async {
            while self.wants_write() {
                self.transfer(self.input.len() < READ_AHEAD_BYTES_MAX).await?;
            }
            Ok::<_, ConnectorError>(())
        });
        written.await.map_err(|_| self.error(format!("did not read for {:?}", self.timeout)))??;
        self.write_error.as_ref().map_or(Ok(()), |error| Err(self.lost(error)))
    }

    /// Pings until the connection fails, without taking packets. Responses are not expected, since they may be queued
    /// behind messages that are not read yet.
    pub(super) async fn keep_alive(&mut self) -> ConnectorError {
        loop {
            if let Err(error) = self.transfer(self.input.len() < READ_AHEAD_BYTES_MAX).await {
                return error;
            }
        }
    }

    /// Waits until some bytes were read or written, or a ping is due.
    async fn transfer(&mut self, may_read: bool) -> Result<(), ConnectorError> {
        if Instant::now() >= self.ping_due {
            self.ping();
        }
        self.input.reserve(READ_BYTES);
        let may_write = self.wants_write();
        tokio::select! {
            biased;
            written = write_some(&mut self.writer, &mut self.output), if may_write => match written {
                Ok(needs_flush) => self.needs_flush = needs_flush,
                Err(error) => self.write_error = Some(error),
            },
            read = self.reader.read_buf(&mut self.input), if may_read => match read {
                Ok(0) => return Err(self.lost(&io::ErrorKind::UnexpectedEof.into())),
                Ok(_) => {}
                Err(error) => return Err(self.lost(&error)),
            },
            () = sleep_until(self.ping_due) => {}
        }
        Ok(())
    }

    fn wants_write(&self) -> bool {
        self.write_error.is_none() && (self.needs_flush || !self.output.is_empty())
    }

    fn ping_interval(&self) -> Duration {
        let keep_alive_s = self.limits.keep_alive_s.filter(|seconds| *seconds != 0).unwrap_or(KEEP_ALIVE_S);
        Duration::from_secs(keep_alive_s.min(KEEP_ALIVE_S).into()) / 2
    }

    pub(super) fn error(&self, predicate: impl Display) -> ConnectorError {
        ConnectorError::new(format!("the broker at {} {predicate}", self.address))
    }

    pub(super) fn timed_out(&self, packet: &str) -> ConnectorError {
        self.error(format!("sent no {packet} within {:?}", self.timeout))
    }

    pub(super) fn unexpected(&self, packet: &Incoming) -> ConnectorError {
        match packet {
            Incoming::Disconnect(code) => self.error(format!("closed the connection: {}", reason::describe(*code))),
            _ => self.error("sent an unexpected packet"),
        }
    }

    fn lost(&self, error: &io::Error) -> ConnectorError {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        match error.kind() {
            BrokenPipe | ConnectionReset | UnexpectedEof => self.error("closed the connection"),
            _ => ConnectorError::new(format!("the connection to {} failed: {}", self.address, explain(error))),
        }
    }
}

/// Writes a part of the output, or flushes if there is none. Returns whether a flush is still needed.
async fn write_some(writer: &mut WriteHalf<Box<dyn Socket>>, output: &mut BytesMut) -> io::Result<bool> {
    if output.is_empty() {
        return writer.flush().await.map(|()| false);
    }
    match writer.write_buf(output).await? {
        0 => Err(io::ErrorKind::WriteZero.into()),
        _ => Ok(true),
    }
}
