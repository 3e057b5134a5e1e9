//! The demo's devices. Each is a real MQTT connection, kept open by its own task until it disconnects or its node
//! exits.

use super::{PASSWORD, USERNAME, node_process::NodeProcess};
use rollcall_client::mqtt::{Connect, MqttConnection, Version};
use rollcall_terminal::failure::Failure;
use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};
use tokio::{sync::oneshot, task::JoinSet, time::Instant};

const KEEP_ALIVE_S: u16 = 30;
/// How long a device retries connecting. A newly bootstrapped cluster may reject the first attempts.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The connected devices. Dropping this closes their connections without a DISCONNECT.
#[derive(Default)]
pub(super) struct Devices {
    tasks: JoinSet<()>,
    disconnect_senders: BTreeMap<String, oneshot::Sender<()>>,
}

impl Devices {
    /// Connects a device to a node and waits for the CONNACK. It takes over any existing connection with the same
    /// client id.
    pub(super) async fn connect(&mut self, id: &str, node: &NodeProcess) -> Result<(), Failure> {
        let target = SocketAddr::from((Ipv4Addr::LOCALHOST, node.ports().mqtt));
        let connect = Connect::new(Version::V311, id).keep_alive(KEEP_ALIVE_S).account(Some(USERNAME), Some(PASSWORD));
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        let mut tries = tokio::time::interval(RETRY_INTERVAL);
        let connection = loop {
            tries.tick().await;
            match MqttConnection::open(target, None, &connect, deadline).await {
                Ok(connection) => break connection,
                Err(error) if Instant::now() >= deadline => {
                    return Err(Failure::new(format!("{id} cannot connect to {}: {error}", node.name())));
                }
                Err(_) => {}
            }
        };
        let (leave, left) = oneshot::channel();
        // If the client id is already connected, this drops the channel that signals the old connection to disconnect.
        // The node closes that connection as part of the takeover.
        self.disconnect_senders.insert(id.to_owned(), leave);
        self.tasks.spawn(async move {
            let leave = async {
                if left.await.is_err() {
                    // After a takeover, keep the connection open, so that it is the node that closes it.
                    std::future::pending::<()>().await;
                }
            };
            connection.hold(leave).await;
        });
        while self.tasks.try_join_next().is_some() {}
        Ok(())
    }

    /// Signals the device's task to send DISCONNECT. Does not wait for the packet to be sent.
    pub(super) fn disconnect(&mut self, id: &str) {
        if let Some(leave) = self.disconnect_senders.remove(id) {
            // The node may have closed the connection already.
            let _ = leave.send(());
        }
    }

    /// Removes devices whose node was killed. Their tasks exit when their connections close.
    pub(super) fn forget(&mut self, ids: &[&str]) {
        for id in ids {
            self.disconnect_senders.remove(*id);
        }
    }
}
