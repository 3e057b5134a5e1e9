//! One connection to a broker: the handshake, and buffered reading and writing.

use super::{
    codec::{self, Connect, Incoming, Limits},
    oversized::discard_excess,
    reason,
};
use crate::{
    context::Context,
    dial::{Socket, dial, explain},
};
use bytes::BytesMut;
use rollcall_mqtt_codec::CONNACK_BYTE;
use rollcall_resources::integration::{ConnectorError, MqttConnectionSettings, MqttVersion};
use std::{fmt::Display, future::pending, io, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf},
    time::{Instant, timeout},
};

const KEEP_ALIVE_S_DEFAULT: u16 = 60;
const UNACCEPTABLE_PROTOCOL_VERSION: u8 = 1;
/// Two clients with one id disconnect each other within their reconnect delay, and many brokers send no reason.
const EARLY_CLOSE_PERIOD: Duration = Duration::from_secs(30);
const READ_BYTES: usize = 16 * 1024;

#[derive(Clone, PartialEq, Eq)]
pub(super) struct ConnectOptions {
    pub(super) settings: MqttConnectionSettings,
    pub(super) client_id: String,
    /// Without it, the session is clean and ends with the connection.
    pub(super) session_expiry_s: Option<u32>,
    pub(super) is_bridge: bool,
}

impl ConnectOptions {
    pub(super) fn for_each_address(&self) -> Vec<Self> {
        let all = std::iter::once(self.settings.clone()).chain(self.settings.fallbacks());
        all.map(|settings| ConnectOptions { settings, ..self.clone() }).collect()
    }
}

/// The broker, and what the handshake has negotiated with it.
#[derive(Clone)]
pub(super) struct Peer {
    pub(super) address: String,
    /// The address in `url`, also if the connection uses a fallback.
    pub(super) endpoint: String,
    pub(super) version: MqttVersion,
    pub(super) limits: Limits,
    pub(super) session_present: bool,
    /// True if the broker has accepted the bridge bit of MQTT 3.1.1.
    pub(super) is_bridge: bool,
    pub(super) timeout: Duration,
    keep_alive_s: u16,
    client_id: String,
    /// When CONNACK arrived.
    accepted_at: Option<Instant>,
}

impl Peer {
    pub(super) fn ping_interval(&self) -> Duration {
        let keep_alive_s = self.limits.keep_alive_s.filter(|seconds| *seconds != 0).unwrap_or(self.keep_alive_s);
        Duration::from_secs(keep_alive_s.min(self.keep_alive_s).into()) / 2
    }

    pub(super) fn error(&self, predicate: impl Display) -> ConnectorError {
        ConnectorError::new(format!("the broker at {} {predicate}", self.address))
    }

    pub(super) fn timed_out(&self, packet: &str) -> ConnectorError {
        self.error(format!("sent no {packet} within {:?}", self.timeout))
    }

    fn lost(&self, error: &io::Error) -> ConnectorError {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};

        let is_early = self.accepted_at.is_some_and(|at| at.elapsed() < EARLY_CLOSE_PERIOD);
        match error.kind() {
            BrokenPipe | ConnectionReset | UnexpectedEof if is_early => self.error(format!(
                "closed the connection soon after it opened; if this repeats, another client may use the client id {:?}",
                self.client_id
            )),
            BrokenPipe | ConnectionReset | UnexpectedEof => self.error("closed the connection"),
            _ => ConnectorError::new(format!("the connection to {} failed: {}", self.address, explain(error))),
        }
    }
}

/// Waiting on it is cancel safe: partial packets stay in its buffers.
pub(super) struct Connection {
    pub(super) peer: Peer,
    /// Whole packets. They are written while the caller waits on the connection.
    pub(super) output: BytesMut,
    input: BytesMut,
    /// What was removed from the input of the packet that is arriving.
    discarded_bytes: usize,
    reader: ReadHalf<Box<dyn Socket>>,
    writer: WriteHalf<Box<dyn Socket>>,
    /// TLS may hold back bytes until it is flushed.
    needs_flush: bool,
    /// Reading continues after a failed write, because the broker may have sent its reason before it closed.
    write_error: Option<io::Error>,
}

impl Connection {
    /// Connects to the first address that accepts the client. The error has the reason for each.
    pub(super) async fn open(options: &ConnectOptions, context: &Context) -> Result<Self, ConnectorError> {
        let mut errors = Vec::new();
        for one in options.for_each_address() {
            match Self::open_url(&one, context).await {
                Ok(mut connection) => {
                    connection.peer.endpoint = options.settings.endpoint();
                    if !errors.is_empty() {
                        let address = connection.peer.address.as_str();
                        tracing::warn!(connector = %context.name, address, ?errors, "connected to a fallback address");
                    }
                    return Ok(connection);
                }
                Err(error) => errors.push(error.message),
            }
        }

        Err(ConnectorError::new(errors.join("; ")))
    }

    /// Connects again without the bridge bit, or without the will's retain flag or QoS, if the broker rejects them.
    pub(super) async fn open_url(options: &ConnectOptions, context: &Context) -> Result<Self, ConnectorError> {
        let mut is_bridge = options.is_bridge && options.settings.version == MqttVersion::V311;
        let mut limits = Limits::new(None);
        loop {
            match Self::connect(options, context, is_bridge, limits).await? {
                (connection, 0) => return Ok(connection),
                (_, UNACCEPTABLE_PROTOCOL_VERSION) if is_bridge => is_bridge = false,
                (_, reason::RETAIN_NOT_SUPPORTED) if limits.supports_retain => limits.supports_retain = false,
                (_, reason::QOS_NOT_SUPPORTED) if limits.supports_qos_1 => limits.supports_qos_1 = false,
                (connection, code) => {
                    let reason = reason::describe(code);
                    let client_id = &options.client_id;
                    return Err(connection
                        .peer
                        .error(format!("refused the connection: {reason}. The client id is {client_id}")));
                }
            }
        }
    }

    /// Returns the connection and the code of its CONNACK.
    async fn connect(
        options: &ConnectOptions,
        context: &Context,
        is_bridge: bool,
        limits: Limits,
    ) -> Result<(Self, u8), ConnectorError> {
        let settings = &options.settings;
        let url = settings.target().map_err(|error| ConnectorError::new(error.to_string()))?;
        let password = settings.password.as_ref().map(|password| context.reveal(password)).transpose()?;
        let keep_alive_s = settings.keep_alive_s.unwrap_or(KEEP_ALIVE_S_DEFAULT);
        let connect = Connect {
            client_id: options.client_id.clone(),
            username: settings.username.clone().unwrap_or_default(),
            password: password.unwrap_or_default(),
            keep_alive_s,
            session_expiry_s: options.session_expiry_s,
            is_bridge,
            will: settings.notification.clone(),
            limits,
        };

        let mut output = BytesMut::new();
        codec::connect(settings.version, connect, &mut output).map_err(ConnectorError::new)?;

        let limit = Duration::from_millis(settings.timeout_ms.into());
        let (reader, writer) = tokio::io::split(dial(&url, settings.tls.as_ref(), context, limit).await?);
        let peer = Peer {
            address: url.address(),
            endpoint: url.address(),
            version: settings.version,
            limits: Limits::new(None),
            session_present: false,
            is_bridge,
            timeout: limit,
            keep_alive_s,
            client_id: options.client_id.clone(),
            accepted_at: None,
        };

        let mut connection = Connection {
            peer,
            output,
            input: BytesMut::new(),
            discarded_bytes: 0,
            reader,
            writer,
            needs_flush: false,
            write_error: None,
        };

        let code =
            timeout(limit, connection.handshake(url.tls)).await.map_err(|_| connection.peer.timed_out("CONNACK"))??;
        Ok((connection, code))
    }

    async fn handshake(&mut self, tls: bool) -> Result<u8, ConnectorError> {
        let advice = if tls { "check the port and tls.certificate" } else { "if this port uses TLS, use mqtts://" };
        loop {
            if let Err(error) = self.transfer(true).await {
                return Err(ConnectorError::new(format!("no CONNACK: {error}; {advice}")));
            }

            // The bytes of another protocol could pass for the start of a long packet.
            if self.input.first().is_some_and(|first| *first != CONNACK_BYTE) {
                return Err(self.peer.error(format!("did not respond in MQTT; {advice}")));
            }

            if let Some(Incoming::ConnAck { code, session_present, limits }) = self.decode()? {
                self.peer.session_present = session_present;
                self.peer.limits = limits;
                self.peer.accepted_at = Some(Instant::now());
                return Ok(code);
            }
        }
    }

    /// Returns the next packet that was read completely.
    pub(super) fn decode(&mut self) -> Result<Option<Incoming>, ConnectorError> {
        self.discarded_bytes += discard_excess(&mut self.input);
        let packet = codec::decode(self.peer.version, &mut self.input)
            .map_err(|problem| self.peer.error(format!("sent an invalid packet: {problem}")))?;
        if packet.is_some() {
            self.discarded_bytes = 0;
        }
        Ok(packet)
    }

    pub(super) fn undecoded_bytes(&self) -> usize {
        self.input.len() + self.discarded_bytes
    }

    pub(super) fn is_flushed(&self) -> bool {
        !self.needs_flush && self.output.is_empty()
    }

    /// Waits until some bytes were read or written.
    pub(super) async fn transfer(&mut self, may_read: bool) -> Result<(), ConnectorError> {
        if let Some(error) = self.write_error.as_ref().filter(|_| !may_read) {
            return Err(self.peer.lost(error));
        }

        self.input.reserve(READ_BYTES);
        let may_write = self.write_error.is_none() && !self.is_flushed();
        tokio::select! {
            biased;
            written = write_some(&mut self.writer, &mut self.output), if may_write => match written {
                Ok(needs_flush) => self.needs_flush = needs_flush,
                Err(error) => self.write_error = Some(error),
            },
            read = self.reader.read_buf(&mut self.input), if may_read => match read {
                Ok(0) => return Err(self.peer.lost(&io::ErrorKind::UnexpectedEof.into())),
                Ok(_) => {}
                Err(error) => return Err(self.peer.lost(&error)),
            },
            else => pending::<()>().await,
        }

        Ok(())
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
