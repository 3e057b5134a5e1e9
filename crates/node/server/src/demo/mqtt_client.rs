//! A subscribed MQTT connection of the demo. Everything is sent and received at QoS 0.

use super::{PASSWORD, USERNAME, node_process::NodeProcess};
use rollcall_client::{
    mqtt::{Connect, ConnectError, DISCONNECT, MqttConnection, Packet, Publish, Version, subscribe},
    transport::Stream,
};
use rollcall_terminal::failure::Failure;
use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};
use tokio::{io::AsyncReadExt, time::Instant};

const VERSION: Version = Version::V311;
/// How long a client retries connecting. A newly bootstrapped cluster may reject the first attempts.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Its methods return `None` once the connection is closed. It sends no pings.
pub(super) struct MqttClient {
    stream: Stream,
    unread: Vec<u8>,
}

impl MqttClient {
    pub(super) async fn open(id: &str, node: &NodeProcess, filter: &str, keep_alive_s: u16) -> Result<Self, Failure> {
        let target = SocketAddr::from((Ipv4Addr::LOCALHOST, node.ports().mqtt));
        let connect = Connect::new(VERSION, id).keep_alive(keep_alive_s).account(Some(USERNAME), Some(PASSWORD));
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        let mut tries = tokio::time::interval(RETRY_INTERVAL);
        loop {
            tries.tick().await;

            let attempt = async {
                let mut connection = MqttConnection::open(target, None, &connect, deadline).await?;
                connection.subscribe(&subscribe(VERSION, 1, &[(filter, 0)]), 0, deadline).await?;
                Ok::<_, ConnectError>(connection.into_stream())
            };

            match attempt.await {
                Ok(stream) => return Ok(MqttClient { stream, unread: Vec::new() }),
                Err(error) if Instant::now() >= deadline => {
                    return Err(Failure::new(format!("{id} cannot connect to {}: {error}", node.name())));
                }
                Err(_) => {}
            }
        }
    }

    /// Returns the topic and the payload of the next message. Cancelling it loses nothing.
    pub(super) async fn receive(&mut self) -> Option<(String, Vec<u8>)> {
        loop {
            while let Some(packet) = Packet::take(&mut self.unread) {
                if let Some(message) = packet.publish(VERSION) {
                    return Some(message);
                }
            }
            self.stream.read_buf(&mut self.unread).await.ok().filter(|count| *count > 0)?;
        }
    }

    pub(super) async fn publish(&mut self, topic: &str, payload: &str) -> Option<()> {
        self.stream.send(&Publish::new(topic, payload).bytes(VERSION)).await.ok()
    }

    pub(super) async fn disconnect(&mut self) -> Option<()> {
        self.stream.send(&DISCONNECT).await.ok()
    }
}
