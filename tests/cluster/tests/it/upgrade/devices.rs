//! Devices that receive numbered messages on `devices/ID/#` while nodes are replaced. Their subscriptions become pattern
//! routes.
//!
//! Every acknowledged message must arrive. Only a clean session is excused, and only if its node closes the connection.

use super::load::{Load, PATIENCE, acknowledged, attempt};
use rollcall_test_cluster::deadline;
use rollcall_test_cluster::mqtt::{Arrival, Connect, Connection, Version, user_connect};

/// For each node, half of them persistent. A node announces a pattern only after its first 16 subscriptions.
const DEVICES: usize = 48;
/// A device reconnects after this many messages, so that it returns to its node.
const MESSAGES_PER_CONNECTION: usize = 3;
/// Rounds after the last replacement, in which each device reconnects and then receives a message.
const FINAL_ROUNDS: usize = MESSAGES_PER_CONNECTION + 1;

/// Runs the devices of one node. Their messages are published on the next node.
pub(super) fn run(load: &Load<'_>, home: usize) {
    let device = |index: usize| Device {
        id: format!("device-{home}-{index}"),
        home,
        is_clean: index.is_multiple_of(2),
        is_subscribed: false,
        connection: None,
    };

    let mut devices: Vec<Device> = (0..DEVICES).map(device).collect();
    let backend_id = format!("backend-{home}");
    let mut round = 0;
    let mut final_rounds = 0;
    while final_rounds < FINAL_ROUNDS {
        final_rounds += usize::from(load.is_over());
        let mut backend = load.anywhere(home + 1, &backend_id);
        for (index, device) in devices.iter_mut().enumerate() {
            if device.connection.is_none() || (round + index).is_multiple_of(MESSAGES_PER_CONNECTION) {
                device.connect(load);
            }

            attempt("a message for a device is acknowledged", || {
                if acknowledged(&mut backend, &format!("devices/{}/cmd", device.id), &round.to_string(), 1) {
                    return Ok(());
                }
                backend = load.anywhere(home + 1, &backend_id);
                Err(format!("no PUBACK for {}", device.id))
            });

            device.receive(load, round);
            deadline::pause();
        }

        round += 1;
    }

    println!("{DEVICES} devices of n{}: {round} acknowledged messages each, none lost", home + 1);
}

struct Device {
    id: String,
    home: usize,
    is_clean: bool,
    is_subscribed: bool,
    connection: Option<Connection>,
}

impl Device {
    /// Takes over the previous connection. A persistent session subscribes only once.
    fn connect(&mut self, load: &Load<'_>) {
        let connect = Connect { clean: self.is_clean, ..user_connect(Version::V311, &self.id) };
        let mut nodes = load.nodes.iter().cycle().skip(self.home);
        self.connection = Some(attempt("a device connects and subscribes", || {
            let connected = Connection::connect(nodes.next().unwrap().mqtt, &connect);
            let (mut connection, connack) = connected.map_err(|refused| format!("{refused:?}"))?;
            if self.is_subscribed && !self.is_clean {
                assert!(connack.session_present, "{} has lost its session", self.id);
            } else {
                connection.subscribe_at(&format!("devices/{}/#", self.id), 1)?;
            }

            Ok(connection)
        }));

        self.is_subscribed = true;
    }

    /// Waits for the message with this number, and skips duplicates of earlier ones.
    fn receive(&mut self, load: &Load<'_>, number: usize) {
        attempt(&format!("{} receives message {number}", self.id), || {
            let connection = self.connection.as_mut().unwrap();
            match connection.next(PATIENCE) {
                Arrival::Packet(packet) => {
                    // The next read detects a closed connection.
                    drop(connection.answer(&packet));
                    let payload = packet.delivered(Version::V311).map(|message| message.payload);
                    if payload == Some(number.to_string().into_bytes()) { Ok(()) } else { Err(format!("{packet:?}")) }
                }
                Arrival::Closed(_) if self.is_clean => {
                    self.connection = None;
                    Ok(())
                }
                Arrival::Closed(_) => {
                    self.connect(load);
                    Err("the connection was closed".to_owned())
                }
                Arrival::Silence => Err("it was acknowledged, and the connection is open".to_owned()),
            }
        });
    }
}
