//! The MQTT clients of a reconnect storm. Each client connects. If the benchmark resets its connection, the client
//! either reconnects or stays offline.

use crate::{devices::Devices, latency::Latencies};
use rand::RngExt;
use rollcall_client::mqtt::MqttConnection;
use rollcall_terminal::failure::Failure;
use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use tokio::{
    sync::{Notify, Semaphore, watch},
    time::sleep,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The clients connect and hold their connections.
    Connecting,
    /// The selected clients reset their connections. The value is the time of the mass disconnect.
    Dropped(Instant),
    /// The benchmark has ended, and the clients disconnect.
    Finished,
}

/// How a client behaves when the connections are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DropBehavior {
    StaysConnected,
    Reconnects,
    StaysOffline,
}

/// State shared by all client tasks.
pub(super) struct Clients {
    devices: Devices,
    /// Limits the number of connects in flight.
    handshakes: Semaphore,
    max_retry_delay: Duration,
    tally: Mutex<Tally>,
    /// Notified when a client connects or gives up. Only one task waits on it.
    pub(super) count_changed: Notify,
}

pub(super) struct Tally {
    pub(super) initial_connects: ConnectStats,
    pub(super) reconnects: ConnectStats,
    /// Time from the mass disconnect to each client's CONNACK.
    pub(super) recovery_times: Latencies,
    /// When the most recent reconnect received its CONNACK.
    pub(super) last_reconnect_at: Option<Instant>,
    /// Number of connections that the broker closed unexpectedly.
    pub(super) lost: u64,
}

/// Statistics for either the initial connects or the reconnects after the mass disconnect.
pub(super) struct ConnectStats {
    pub(super) connected: u64,
    /// Latency of successful attempts, from the start of the TCP connect to the CONNACK.
    pub(super) connack: Latencies,
    /// Failed attempts, counted by CONNACK code or by the error that occurred instead of a CONNACK.
    pub(super) failed_attempts: BTreeMap<String, u64>,
    /// Number of clients that were rejected permanently and stopped retrying.
    pub(super) given_up: u64,
}

impl ConnectStats {
    fn new() -> Result<ConnectStats, Failure> {
        Ok(ConnectStats { connected: 0, connack: Latencies::new()?, failed_attempts: BTreeMap::new(), given_up: 0 })
    }

    /// Returns the number of clients that have either connected or given up.
    pub(super) fn completed(&self) -> u64 {
        self.connected + self.given_up
    }
}

impl Clients {
    pub(super) fn new(devices: Devices, inflight: u32, max_retry_delay: Duration) -> Result<Clients, Failure> {
        let tally = Tally {
            initial_connects: ConnectStats::new()?,
            reconnects: ConnectStats::new()?,
            recovery_times: Latencies::new()?,
            last_reconnect_at: None,
            lost: 0,
        };

        Ok(Clients {
            devices,
            handshakes: Semaphore::new(inflight as usize),
            max_retry_delay,
            tally: Mutex::new(tally),
            count_changed: Notify::new(),
        })
    }

    pub(super) fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs one client from its first CONNECT until the benchmark ends.
    pub(super) async fn run_client(&self, number: u64, fate: DropBehavior, mut phase: watch::Receiver<Phase>) {
        let Some(mut connection) = self.connect(number, |tally| &mut tally.initial_connects).await else { return };
        if fate == DropBehavior::StaysConnected {
            return self.hold_until_finished(connection, phase).await;
        }

        // The wait cannot fail, because the channel's sender outlives all clients.
        let dropped = async { drop(phase.wait_for(|phase| *phase != Phase::Connecting).await) };
        if !connection.keep_alive_until(dropped).await {
            self.tally().lost += 1;
            drop(phase.wait_for(|phase| *phase != Phase::Connecting).await);
        }

        // The reset can fail if the broker has already closed the connection.
        let _ = connection.reset();
        let Phase::Dropped(at) = *phase.borrow() else { return };
        if fate == DropBehavior::StaysOffline {
            return;
        }

        let Some(connection) = self.connect(number, |tally| &mut tally.reconnects).await else { return };
        {
            let mut tally = self.tally();
            let now = Instant::now();
            tally.recovery_times.record(now - at);
            tally.last_reconnect_at = tally.last_reconnect_at.max(Some(now));
        }

        self.count_changed.notify_one();
        self.hold_until_finished(connection, phase).await;
    }

    /// Holds the connection open until the benchmark ends.
    async fn hold_until_finished(&self, connection: MqttConnection, mut phase: watch::Receiver<Phase>) {
        let over = async move { drop(phase.wait_for(|phase| *phase == Phase::Finished).await) };
        if !connection.hold(over).await {
            self.tally().lost += 1;
        }
    }

    /// Retries until the client is connected or permanently rejected.
    async fn connect(&self, number: u64, round: impl Fn(&mut Tally) -> &mut ConnectStats) -> Option<MqttConnection> {
        loop {
            let error = {
                let _handshake = self.handshakes.acquire().await.ok()?;
                let begun = Instant::now();
                match self.devices.connect(number).await {
                    Ok(connection) => {
                        let took = begun.elapsed();
                        let mut tally = self.tally();
                        let round = round(&mut tally);
                        round.connected += 1;
                        round.connack.record(took);
                        self.count_changed.notify_one();
                        return Some(connection);
                    }
                    Err(error) => error,
                }
            };

            {
                let mut tally = self.tally();
                let round = round(&mut tally);
                *round.failed_attempts.entry(error.name()).or_default() += 1;

                if !error.is_retryable() {
                    round.given_up += 1;
                    self.count_changed.notify_one();
                    return None;
                }
            }

            sleep(self.retry_delay()).await;
        }
    }

    /// Returns a random delay, so that clients that were rejected together do not retry together.
    fn retry_delay(&self) -> Duration {
        rand::rng().random_range(self.max_retry_delay / 5..=self.max_retry_delay)
    }
}
