//! The MQTT clients of a reconnect storm. Each client connects; a dropped client then either reconnects or stays
//! offline.

use crate::{devices::Devices, latency::Latencies};
use rand::Rng;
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
    Arrive,
    /// The selected clients reset their connections. Holds the time of the drop.
    Dropped(Instant),
    /// The benchmark has ended, and the clients disconnect.
    Over,
}

/// How a client behaves when the connections are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Stays,
    Returns,
    StaysAway,
}

/// State shared by all client tasks.
pub(super) struct Clients {
    devices: Devices,
    /// Limits the number of connects in flight.
    handshakes: Semaphore,
    pause_max: Duration,
    tally: Mutex<Tally>,
    /// Notified when a client connects or gives up. Only one task waits on it.
    pub(super) moved: Notify,
}

pub(super) struct Tally {
    pub(super) arrival: Round,
    pub(super) back: Round,
    /// Time from the drop to each client's CONNACK.
    pub(super) back_after: Latencies,
    /// When the most recent reconnect received its CONNACK.
    pub(super) last_back: Option<Instant>,
    /// Number of connections that the broker closed unexpectedly.
    pub(super) lost: u64,
}

/// Statistics for one wave of connects, either before or after the drop.
pub(super) struct Round {
    pub(super) connected: u64,
    /// Latency of successful attempts, from the start of the TCP connect to the CONNACK.
    pub(super) connack: Latencies,
    /// Failed attempts, counted by CONNACK code or by the error that occurred instead of a CONNACK.
    pub(super) refused: BTreeMap<String, u64>,
    /// Number of clients that were rejected permanently and stopped retrying.
    pub(super) given_up: u64,
}

impl Round {
    fn new() -> Result<Round, Failure> {
        Ok(Round { connected: 0, connack: Latencies::new()?, refused: BTreeMap::new(), given_up: 0 })
    }

    /// Returns the number of clients that have either connected or given up.
    pub(super) fn settled(&self) -> u64 {
        self.connected + self.given_up
    }
}

impl Clients {
    pub(super) fn new(devices: Devices, inflight: u32, pause_max: Duration) -> Result<Clients, Failure> {
        let tally = Tally {
            arrival: Round::new()?,
            back: Round::new()?,
            back_after: Latencies::new()?,
            last_back: None,
            lost: 0,
        };
        Ok(Clients {
            devices,
            handshakes: Semaphore::new(inflight as usize),
            pause_max,
            tally: Mutex::new(tally),
            moved: Notify::new(),
        })
    }

    pub(super) fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs one client from its first CONNECT until the benchmark ends.
    pub(super) async fn live(&self, number: u64, fate: Fate, mut phase: watch::Receiver<Phase>) {
        let Some(mut connection) = self.connect(number, |tally| &mut tally.arrival).await else { return };
        if fate == Fate::Stays {
            return self.stay(connection, phase).await;
        }
        // The sender outlives all clients.
        let dropped = async { drop(phase.wait_for(|phase| *phase != Phase::Arrive).await) };
        if !connection.stay(dropped).await {
            self.tally().lost += 1;
            drop(phase.wait_for(|phase| *phase != Phase::Arrive).await);
        }
        // The reset can fail if the broker has already closed the connection.
        let _ = connection.reset();
        let Phase::Dropped(at) = *phase.borrow() else { return };
        if fate == Fate::StaysAway {
            return;
        }
        let Some(connection) = self.connect(number, |tally| &mut tally.back).await else { return };
        {
            let (mut tally, now) = (self.tally(), Instant::now());
            tally.back_after.record(now - at);
            tally.last_back = tally.last_back.max(Some(now));
        }
        self.moved.notify_one();
        self.stay(connection, phase).await;
    }

    /// Holds the connection open until the benchmark ends.
    async fn stay(&self, connection: MqttConnection, mut phase: watch::Receiver<Phase>) {
        let over = async move { drop(phase.wait_for(|phase| *phase == Phase::Over).await) };
        if !connection.hold(over).await {
            self.tally().lost += 1;
        }
    }

    /// Retries until the client is connected or permanently rejected.
    async fn connect(&self, number: u64, round: impl Fn(&mut Tally) -> &mut Round) -> Option<MqttConnection> {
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
                        self.moved.notify_one();
                        return Some(connection);
                    }
                    Err(error) => error,
                }
            };
            {
                let mut tally = self.tally();
                let round = round(&mut tally);
                *round.refused.entry(error.name()).or_default() += 1;
                if !error.may_pass() {
                    round.given_up += 1;
                    self.moved.notify_one();
                    return None;
                }
            }
            sleep(self.pause()).await;
        }
    }

    /// Returns a random delay, so that clients that were rejected together do not retry together.
    fn pause(&self) -> Duration {
        rand::rng().random_range(self.pause_max / 5..=self.pause_max)
    }
}
