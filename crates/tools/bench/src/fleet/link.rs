//! A client's MQTT connection with one request in flight, and the backoff between connections.

use super::plan::Plan;
use crate::source_address::loopback_source;
use rand::seq::SliceRandom as _;
use rollcall_client::mqtt::{
    Connect, ConnectError, DISCONNECT, Delivered, MqttConnection, PINGREQ, Packet, Publish, Version, kind, subscribe,
};
use rollcall_client::transport::Stream;
use std::time::Duration;
use tokio::{
    io::AsyncReadExt as _,
    time::{Instant, timeout},
};

const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(16);
/// A link receives only acknowledgements and status messages.
const UNREAD_BYTES_MAX: usize = 64 << 10;
const FAILURE_CODE_MIN: u8 = 0x80;
const NOT_AUTHORIZED: u8 = 0x87;

/// Returns the delay before a reconnect: exponential in the number of consecutive failures, with jitter.
pub(super) fn backoff(failures: u32) -> Duration {
    let limit = BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(failures)).min(BACKOFF_MAX);
    rand::random_range(limit / 2..=limit)
}

#[derive(Debug)]
pub(super) enum LinkError {
    /// A reconnect may help. Holds the name under which the error is counted.
    Temporary(String),
    /// Holds a message for the user.
    Permanent(String),
}

impl From<ConnectError> for LinkError {
    fn from(error: ConnectError) -> LinkError {
        if error.is_retryable() { LinkError::Temporary(error.name()) } else { LinkError::Permanent(error.to_string()) }
    }
}

fn timed_out() -> LinkError {
    LinkError::Temporary("response_timeout".to_owned())
}

fn connection_lost() -> LinkError {
    LinkError::Temporary("connection_lost".to_owned())
}

/// Connects to a random target. Like a load balancer, it skips targets that refuse the TCP connection.
pub(super) async fn dial(plan: &Plan, client: u32, connect: &Connect) -> Result<MqttConnection, ConnectError> {
    let mut targets = plan.targets.clone();
    targets.shuffle(&mut rand::rng());

    let mut result = Err(ConnectError::Closed);
    for target in targets {
        let source = match plan.sources.len() {
            0 => loopback_source(client.into(), target.ip()),
            count => Some(plan.sources[client as usize % count]),
        };
        result = MqttConnection::open(target.endpoint(), source, connect, Instant::now() + plan.response_timeout).await;

        if !matches!(result, Err(ConnectError::Tcp(_))) {
            break;
        }
    }

    result
}

pub(super) struct Link {
    stream: Stream,
    unread: Vec<u8>,
    version: Version,
    response_timeout: Duration,
    pub(super) last_sent: Instant,
    pub(super) session_present: bool,
}

impl Link {
    pub(super) async fn open(plan: &Plan, client: u32, connect: Connect) -> Result<Link, LinkError> {
        let connection = dial(plan, client, &connect).await?;
        let session_present = connection.session_present();
        let stream = connection.into_stream();

        // Dropping the link resets the connection, which leaves no port in TIME_WAIT.
        stream.set_zero_linger().map_err(|_| connection_lost())?;

        let version = connect.version;
        let response_timeout = plan.response_timeout;
        Ok(Link { stream, unread: Vec::new(), version, response_timeout, last_sent: Instant::now(), session_present })
    }

    /// Publishes at QoS 1 and waits for a successful PUBACK.
    pub(super) async fn publish(&mut self, message: Publish) -> Result<(), LinkError> {
        let response = self.request(&message.at(1, 1).bytes(self.version), kind::PUBACK).await?;
        check_code("puback", response.acknowledgement().map(|(_, code)| code))
    }

    pub(super) async fn subscribe(&mut self, filter: &str) -> Result<(), LinkError> {
        let response = self.request(&subscribe(self.version, 2, &[(filter, 1)]), kind::SUBACK).await?;
        check_code("suback", response.body.last().copied())
    }

    /// Receives and acknowledges one message.
    pub(super) async fn next_message(&mut self) -> Result<Delivered, LinkError> {
        let exchange = timeout(self.response_timeout, async {
            let packet = self.receive(kind::PUBLISH).await?;
            let acknowledgement = packet.answer(self.version).unwrap_or_default();
            self.stream.send(&acknowledgement).await.map_err(|_| connection_lost())?;
            packet.delivered(self.version).ok_or_else(connection_lost)
        });
        exchange.await.map_err(|_| timed_out())?
    }

    pub(super) async fn ping(&mut self) -> Result<(), LinkError> {
        self.request(&PINGREQ, kind::PINGRESP).await.map(drop)
    }

    /// Sends DISCONNECT and waits for the broker to close, so that the next connection cannot trigger the will.
    pub(super) async fn disconnect(&mut self) {
        let _closed = self.request(&DISCONNECT, kind::DISCONNECT).await;
    }

    /// Waits until the connection fails. It is cancel-safe.
    pub(super) async fn closed(&mut self) -> LinkError {
        self.receive(kind::DISCONNECT).await.err().unwrap_or_else(connection_lost)
    }

    async fn request(&mut self, packet: &[u8], response_kind: u8) -> Result<Packet, LinkError> {
        self.last_sent = Instant::now();
        let exchange = timeout(self.response_timeout, async {
            self.stream.send(packet).await.map_err(|_| connection_lost())?;
            self.receive(response_kind).await
        });
        exchange.await.map_err(|_| timed_out())?
    }

    async fn receive(&mut self, wanted_kind: u8) -> Result<Packet, LinkError> {
        loop {
            while let Some(packet) = Packet::take(&mut self.unread) {
                if packet.kind() == wanted_kind {
                    return Ok(packet);
                }
            }

            if self.unread.len() > UNREAD_BYTES_MAX || !matches!(self.stream.read_buf(&mut self.unread).await, Ok(1..))
            {
                return Err(connection_lost());
            }
        }
    }
}

fn check_code(packet: &str, code: Option<u8>) -> Result<(), LinkError> {
    match code.unwrap_or(FAILURE_CODE_MIN) {
        ..FAILURE_CODE_MIN => Ok(()),
        NOT_AUTHORIZED => Err(LinkError::Permanent("not authorized for a topic under bench-fleet/".to_owned())),
        code => Err(LinkError::Temporary(format!("{packet}_{code}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_doubles_up_to_its_limit() {
        for (failures, limit_ms) in [(0, 1_000), (2, 4_000), (5, 16_000), (u32::MAX, 16_000)] {
            assert!((limit_ms / 2..=limit_ms).contains(&backoff(failures).as_millis()));
        }
    }

    #[test]
    fn a_rejected_publish_does_not_count_as_acknowledged() {
        assert!(check_code("puback", Some(0x10)).is_ok());
        assert!(matches!(check_code("puback", Some(0x97)), Err(LinkError::Temporary(name)) if name == "puback_151"));
        assert!(matches!(check_code("puback", Some(0x87)), Err(LinkError::Permanent(_))));
    }
}
