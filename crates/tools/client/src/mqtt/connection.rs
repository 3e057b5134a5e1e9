//! A lightweight MQTT connection that connects, subscribes, sends keep-alive pings and disconnects.

use super::{
    connect::Connect,
    packet::{DISCONNECT, PINGREQ, Packet, Version, kind, read_variable},
};
use crate::transport::{Endpoint, Stream};
use std::{
    future::Future,
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};
use tokio::{
    io::AsyncReadExt,
    net::TcpSocket,
    time::{Instant, MissedTickBehavior, interval_at, timeout, timeout_at},
};

/// The time limit for sending DISCONNECT and waiting for the broker to close. The broker may be down already.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The size limit for an MQTT 5 CONNACK, which may include a Reason String.
const CONNACK_BYTES_MAX: usize = 16 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("TCP connection failed: {0}")]
    Tcp(io::Error),
    #[error("TLS handshake failed: {0}")]
    Tls(io::Error),
    /// The broker rejected the connection with this return code (MQTT 3.1.1, 3.2.2.3) or reason code (MQTT 5, 3.2.2.2).
    #[error("the broker rejected the connection: {} (CONNACK code {})", connack_meaning(*.0), .0)]
    Refused(u8),
    #[error("the connection was closed before a CONNACK arrived")]
    Closed,
    /// The TCP connection or the CONNACK did not arrive before the deadline.
    #[error("timed out waiting for CONNACK")]
    Timeout,
    #[error("the response is not a CONNACK; check that this is an MQTT port")]
    Malformed,
    /// The client id, user name or password exceeds MQTT's length limit.
    #[error("a field is longer than 65535 bytes")]
    TooLong,
    /// The SUBACK has this code instead of the requested QoS.
    #[error("the broker did not grant the subscription: SUBACK code {0}")]
    NotGranted(u8),
    #[error("the connection was closed or timed out before a SUBACK arrived")]
    NoSuback,
}

impl ConnectError {
    /// Returns true if a retry may succeed: the broker did not respond, or it reported a temporary condition. The
    /// temporary codes are 3 in MQTT 3.1.1, and Server unavailable, Server busy, Quota exceeded and Connection rate
    /// exceeded in MQTT 5.
    pub fn is_retryable(&self) -> bool {
        match self {
            ConnectError::Tcp(_) | ConnectError::Closed | ConnectError::Timeout | ConnectError::NoSuback => true,
            ConnectError::Refused(code) => matches!(code, 3 | 0x88 | 0x89 | 0x97 | 0x9f),
            ConnectError::Tls(_) | ConnectError::Malformed | ConnectError::TooLong | ConnectError::NotGranted(_) => {
                false
            }
        }
    }

    /// Returns a stable name under which errors of this kind are counted.
    pub fn name(&self) -> String {
        match self {
            ConnectError::Tcp(error) => {
                format!("tcp_{}", error.kind().to_string().replace(|c: char| !c.is_ascii_alphanumeric(), "_"))
            }
            ConnectError::Refused(code) => format!("connack_{code}"),
            ConnectError::Tls(_) => "tls".to_owned(),
            ConnectError::Closed => "closed".to_owned(),
            ConnectError::Timeout => "timeout".to_owned(),
            ConnectError::Malformed => "malformed".to_owned(),
            ConnectError::TooLong => "too_long".to_owned(),
            ConnectError::NotGranted(code) => format!("suback_{code}"),
            ConnectError::NoSuback => "no_suback".to_owned(),
        }
    }

    /// Explains a [`Self::name`] that is not self-explanatory.
    pub fn explain_name(name: &str) -> Option<&'static str> {
        match name {
            "closed" => Some("closed before CONNACK"),
            "malformed" => Some("the response is not MQTT; check the port"),
            "too_long" => Some("client id or credentials too long"),
            _ => name.strip_prefix("connack_")?.parse().ok().map(connack_meaning),
        }
    }
}

/// Returns the meaning of a return code of MQTT 3.1.1 or a reason code of MQTT 5.
fn connack_meaning(code: u8) -> &'static str {
    match code {
        1 | 0x84 => "unsupported protocol version",
        2 | 0x85 => "invalid client id",
        3 | 0x88 => "server unavailable",
        4 | 0x86 => "bad user name or password",
        5 | 0x87 => "not authorized",
        0x89 => "server busy",
        0x8a => "banned",
        0x97 => "quota exceeded",
        0x9c | 0x9d => "use another server",
        0x9f => "connection rate exceeded",
        _ => "see the MQTT specification",
    }
}

/// A connection that the broker has accepted.
#[derive(Debug)]
pub struct MqttConnection {
    stream: Stream,
    keep_alive: Duration,
    session_present: bool,
}

impl MqttConnection {
    /// Connects and waits for the CONNACK, or fails at the deadline. Binds to the local address `source` if one is
    /// given.
    pub async fn open(
        target: impl Into<Endpoint>,
        source: Option<IpAddr>,
        connect: &Connect,
        deadline: Instant,
    ) -> Result<MqttConnection, ConnectError> {
        let mut fields = [&connect.id].into_iter().chain(&connect.username).chain(&connect.password);
        if fields.any(|field| u16::try_from(field.len()).is_err()) {
            return Err(ConnectError::TooLong);
        }

        let packet = connect.bytes();
        let (stream, session_present) =
            timeout_at(deadline, handshake(target.into(), source, &packet, connect.version))
                .await
                .map_err(|_| ConnectError::Timeout)??;

        Ok(MqttConnection { stream, keep_alive: Duration::from_secs(connect.keep_alive_s.into()), session_present })
    }

    /// Returns the Session Present flag of the CONNACK.
    pub fn session_present(&self) -> bool {
        self.session_present
    }

    /// Sends an encoded SUBSCRIBE for one filter and waits until the broker grants `qos`, or fails at the deadline.
    /// Discards the packets that precede the SUBACK.
    pub async fn subscribe(&mut self, packet: &[u8], qos: u8, deadline: Instant) -> Result<(), ConnectError> {
        let exchange = async {
            self.stream.send(packet).await.ok()?;
            loop {
                let packet = read_packet(&mut self.stream).await?;
                if packet.kind() == kind::SUBACK {
                    return packet.body.last().copied();
                }
            }
        };

        match timeout_at(deadline, exchange).await {
            Ok(Some(code)) if code == qos => Ok(()),
            Ok(Some(code)) => Err(ConnectError::NotGranted(code)),
            Ok(None) | Err(_) => Err(ConnectError::NoSuback),
        }
    }

    /// Returns the open stream, for callers that exchange further packets. Nothing after the CONNACK or the last
    /// SUBACK has been read.
    pub fn into_stream(self) -> Stream {
        self.stream
    }

    /// Keeps the connection alive with pings and ignores incoming packets. When `leave` completes, sends DISCONNECT and
    /// returns true. Returns false if the broker closes the connection first.
    pub async fn hold(mut self, leave: impl Future<Output = ()>) -> bool {
        let stayed = self.keep_alive_until(leave).await;
        if stayed {
            self.disconnect().await;
        }
        stayed
    }

    /// Like [`Self::hold`], but sends no DISCONNECT. The connection is still open if the result is true.
    pub async fn keep_alive_until(&mut self, until: impl Future<Output = ()>) -> bool {
        let mut ignored = [0_u8; 512];

        // Ping after three quarters of the keep-alive, so that a delayed ping still arrives in time. With a keep-alive
        // of zero, the interval is an unused placeholder.
        let every = match self.keep_alive {
            Duration::ZERO => Duration::from_secs(3_600),
            keep_alive => keep_alive * 3 / 4,
        };
        let mut pings = interval_at(Instant::now() + every, every);
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        tokio::pin!(until);

        loop {
            tokio::select! {
                () = &mut until => return true,
                read = self.stream.read(&mut ignored) => if !matches!(read, Ok(1..)) {
                    return false;
                },
                _ = pings.tick(), if !self.keep_alive.is_zero() => {
                    if self.stream.send(&PINGREQ).await.is_err() {
                        return false;
                    }
                }
            }
        }
    }

    /// Closes the connection with a TCP reset and no DISCONNECT, to simulate a device that loses power or network.
    pub fn reset(self) -> io::Result<()> {
        self.stream.set_zero_linger()
    }

    /// Sends DISCONNECT and shuts down the stream. Waits briefly for the broker to close, so that a TCP reset does not
    /// discard the packet.
    pub async fn disconnect(mut self) {
        let farewell = async {
            self.stream.send(&DISCONNECT).await?;
            self.stream.shutdown().await?;
            let mut ignored = [0_u8; 512];
            while self.stream.read(&mut ignored).await? > 0 {}
            Ok::<(), io::Error>(())
        };

        // The broker may have closed the connection first, which needs no handling.
        let _ = timeout(DISCONNECT_TIMEOUT, farewell).await;
    }
}

/// Returns the accepted connection and the Session Present flag.
async fn handshake(
    target: Endpoint,
    source: Option<IpAddr>,
    packet: &[u8],
    version: Version,
) -> Result<(Stream, bool), ConnectError> {
    let socket =
        if target.address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }.map_err(ConnectError::Tcp)?;
    if let Some(source) = source {
        socket.bind(SocketAddr::new(source, 0)).map_err(ConnectError::Tcp)?;
    }

    socket.set_nodelay(true).map_err(ConnectError::Tcp)?;
    let tcp = socket.connect(target.address).await.map_err(ConnectError::Tcp)?;
    let mut stream = target.handshake(tcp).await.map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => ConnectError::Tls(error),
        _ => ConnectError::Closed,
    })?;
    stream.send(packet).await.map_err(|_| ConnectError::Closed)?;

    let flags_and_code = match version {
        Version::V31 | Version::V311 => {
            let mut connack = [0; 4];
            stream.read_exact(&mut connack).await.map_err(|_| ConnectError::Closed)?;
            matches!(connack, [0x20, 2, 0 | 1, _]).then_some((connack[2], connack[3]))
        }
        Version::V5 => read_connack_v5(&mut stream).await.map_err(|_| ConnectError::Closed)?,
    };

    match flags_and_code {
        Some((flags, 0)) => Ok((stream, flags & 1 == 1)),
        Some((_, code)) => Err(ConnectError::Refused(code)),
        None => Err(ConnectError::Malformed),
    }
}

/// Reads exactly one packet. Returns `None` if the connection closes or the packet's length is malformed.
async fn read_packet(stream: &mut Stream) -> Option<Packet> {
    // The first byte, and a Remaining Length of one to four bytes.
    let mut header = [0; 5];
    let mut filled = 2;
    stream.read_exact(&mut header[..filled]).await.ok()?;

    while header[filled - 1] >= 0x80 && filled < header.len() {
        header[filled] = stream.read_u8().await.ok()?;
        filled += 1;
    }

    let (length, _) = read_variable(&header[1..filled])?;
    let mut body = Vec::new();
    let read = stream.take(length as u64).read_to_end(&mut body).await.ok()?;
    (read == length).then_some(Packet { first: header[0], body })
}

/// Reads exactly one MQTT 5 CONNACK and returns its flags and reason code, or `None` if the packet is invalid.
async fn read_connack_v5(stream: &mut Stream) -> io::Result<Option<(u8, u8)>> {
    if stream.read_u8().await? != 0x20 {
        return Ok(None);
    }

    let mut length = 0;
    for place in 0..4 {
        let byte = stream.read_u8().await?;
        length |= usize::from(byte & 0x7f) << (7 * place);
        if byte < 0x80 {
            break;
        }
    }

    if !(3..=CONNACK_BYTES_MAX).contains(&length) {
        return Ok(None);
    }

    let mut flags_code_and_properties = vec![0; length];
    stream.read_exact(&mut flags_code_and_properties).await?;
    Ok(Some((flags_code_and_properties[0], flags_code_and_properties[1])))
}

#[cfg(test)]
mod tests {
    use super::{ConnectError, MqttConnection};
    use crate::{
        mqtt::{Connect, DISCONNECT, PINGREQ, Version},
        test_server::serve,
    };
    use std::{net::IpAddr, time::Duration};
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpStream,
        sync::{mpsc, oneshot},
        time::Instant,
    };

    fn connect() -> Connect {
        Connect::new(Version::V311, "VIN0000001").keep_alive(1).account(Some("user0"), Some("secret0"))
    }

    async fn take_connect(stream: &mut TcpStream) {
        let expected = connect().bytes();
        let mut packet = vec![0; expected.len()];
        stream.read_exact(&mut packet).await.unwrap();
        assert_eq!(packet, expected);
    }

    fn soon() -> Instant {
        Instant::now() + Duration::from_secs(10)
    }

    #[tokio::test]
    async fn a_device_pings_within_its_keep_alive_and_leaves_with_a_disconnect() {
        let (seen, mut packets) = mpsc::channel(16);
        let server = serve(move |mut stream| {
            let seen = seen.clone();
            async move {
                take_connect(&mut stream).await;
                stream.write_all(&[0x20, 2, 0, 0]).await.unwrap();

                let mut packet = [0; 2];
                while stream.read_exact(&mut packet).await.is_ok() {
                    seen.send(packet).await.unwrap();
                    if packet == PINGREQ {
                        stream.write_all(&[0xD0, 0]).await.unwrap();
                    }
                }
            }
        })
        .await;

        let device = MqttConnection::open(server.address, None, &connect(), soon()).await.unwrap();
        let connected = Instant::now();
        let (leave, left) = oneshot::channel::<()>();
        let held = device.hold(async {
            let _ = left.await;
        });

        let watched = async {
            assert_eq!(packets.recv().await, Some(PINGREQ));
            assert!(connected.elapsed() < Duration::from_millis(1_500), "{:?}", connected.elapsed());
            leave.send(()).unwrap();
            assert_eq!(packets.recv().await, Some(DISCONNECT));
        };
        let (left_by_itself, ()) = tokio::join!(held, watched);
        assert!(left_by_itself);
    }

    #[tokio::test]
    async fn a_device_detects_a_server_disconnect() {
        let server = serve(async |mut stream| {
            take_connect(&mut stream).await;
            stream.write_all(&[0x20, 2, 0, 0]).await.unwrap();
        })
        .await;
        let device = MqttConnection::open(server.address, None, &connect(), soon()).await.unwrap();
        assert!(!device.hold(std::future::pending()).await);
    }

    #[tokio::test]
    async fn every_connect_rejection_has_a_name() {
        for (answer, expected) in [
            (&[0x20, 2, 0, 5][..], "connack_5"),
            (&[0x30, 2, 0, 0], "malformed"),
            (&[0x20, 2], "closed"),
            (&[], "closed"),
        ] {
            let server = serve(move |mut stream| async move {
                take_connect(&mut stream).await;
                stream.write_all(answer).await.unwrap();
            })
            .await;
            let refused = MqttConnection::open(server.address, None, &connect(), soon()).await.unwrap_err();
            assert_eq!(refused.name(), expected);
        }

        let silent = serve(async |mut stream| {
            let mut ignored = Vec::new();
            let _ = stream.read_to_end(&mut ignored).await;
        })
        .await;

        let deadline = Instant::now() + Duration::from_millis(50);
        let refused = MqttConnection::open(silent.address, None, &connect(), deadline).await.unwrap_err();
        assert!(matches!(refused, ConnectError::Timeout));

        let address = silent.address;
        silent.end().await;

        let refused = MqttConnection::open(address, None, &connect(), soon()).await.unwrap_err();
        assert_eq!(refused.name(), "tcp_connection_refused");

        let id = "x".repeat(70_000);
        let refused = MqttConnection::open(address, None, &Connect { id: id.into(), ..connect() }, soon()).await;
        assert!(matches!(refused, Err(ConnectError::TooLong)));
    }

    #[tokio::test]
    async fn an_mqtt_5_connack_yields_its_reason_string_and_retryability() {
        let long = [&[0x20, 0x8c, 0x01, 0, 0x89, 0x88, 0x01][..], &[0x1f, 0, 133], &[b'x'; 133]].concat();
        for (answer, refused) in [
            (long, Some(("connack_137", true))),
            (vec![0x20, 3, 0, 0x87, 0], Some(("connack_135", false))),
            (vec![0x20, 3, 0, 0, 0], None),
        ] {
            let server = serve(move |mut stream| {
                let answer = answer.clone();
                async move {
                    let mut packet = [0; 512];
                    let read = stream.read(&mut packet).await.unwrap();
                    assert_eq!(packet[8], 5, "{:?}", &packet[..read]);
                    stream.write_all(&answer).await.unwrap();
                    let _ = stream.read(&mut packet).await;
                }
            })
            .await;

            let connect = Connect { version: Version::V5, level: 5, ..connect() };
            let opened = MqttConnection::open(server.address, None, &connect, soon()).await;
            let actual = opened.as_ref().err().map(|error| (error.name(), error.is_retryable()));
            assert_eq!(actual, refused.map(|(name, may_pass)| (name.to_owned(), may_pass)));
        }
    }

    #[tokio::test]
    async fn a_device_can_come_from_another_loopback_address() {
        if !rollcall_test_platforms::linux_provides("other loopback addresses") {
            return;
        }

        let (seen, mut peers) = mpsc::channel(1);
        let server = serve(move |mut stream| {
            let seen = seen.clone();
            async move {
                seen.send(stream.peer_addr().unwrap().ip()).await.unwrap();
                take_connect(&mut stream).await;
                stream.write_all(&[0x20, 2, 0, 0]).await.unwrap();
            }
        })
        .await;

        let source: IpAddr = "127.1.2.3".parse().unwrap();
        MqttConnection::open(server.address, Some(source), &connect(), soon()).await.unwrap();
        assert_eq!(peers.recv().await, Some(source));
    }
}
