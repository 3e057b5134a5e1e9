//! The demo's devices. Each is a real MQTT connection, kept open by its own task until it disconnects or its node
//! exits.

use super::{mqtt_client::MqttClient, node_process::NodeProcess};
use rollcall_terminal::failure::Failure;
use serde_json::json;
use std::{collections::BTreeMap, pin::pin, time::Duration};
use tokio::{sync::oneshot, task::JoinSet};

const KEEP_ALIVE_S: u16 = 30;
/// Telemetry keeps a connection alive, and gives the console's trace and test client something to show.
const TELEMETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The connected devices. Dropping this closes their connections without a DISCONNECT.
#[derive(Default)]
pub(super) struct Devices {
    tasks: JoinSet<Option<()>>,
    disconnect_senders: BTreeMap<String, oneshot::Sender<()>>,
}

impl Devices {
    /// Connects a device to a node and waits for the SUBACK. It takes over any existing connection with the same
    /// client id.
    pub(super) async fn connect(&mut self, id: &str, node: &NodeProcess) -> Result<(), Failure> {
        let client = MqttClient::open(id, node, &format!("commands/{id}/+"), KEEP_ALIVE_S).await?;
        let (leave, left) = oneshot::channel();
        // If the client id is already connected, this drops the channel that signals the old connection to disconnect.
        // The node closes that connection as part of the takeover.
        self.disconnect_senders.insert(id.to_owned(), leave);
        self.tasks.spawn(run_device(client, format!("telemetry/{id}"), left));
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

/// Publishes telemetry and answers commands, until the device leaves or its connection closes.
async fn run_device(mut client: MqttClient, telemetry_topic: String, leave: oneshot::Receiver<()>) -> Option<()> {
    let mut leave = pin!(async {
        if leave.await.is_err() {
            // After a takeover, keep the connection open, so that it is the node that closes it.
            std::future::pending::<()>().await;
        }
    });

    let mut readings = tokio::time::interval(TELEMETRY_INTERVAL);
    let mut odometer_m = 0_u64;
    loop {
        let (topic, payload) = tokio::select! {
            () = &mut leave => return client.disconnect().await,
            message = client.receive() => {
                let (topic, command) = message?;
                (format!("{topic}/reply"), format!("done: {}", String::from_utf8_lossy(&command)))
            }
            _ = readings.tick() => {
                odometer_m += 30;
                (telemetry_topic.clone(), json!({ "odometer_m": odometer_m }).to_string())
            }
        };
        client.publish(&topic, &payload).await?;
    }
}
