//! The clients of a storm: each connects, is dropped, and comes back or stays away. What does not belong here: who asks
//! about them meanwhile, and what becomes of the figures.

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
    /// Connect, and stay.
    Arrive,
    /// The drop, and when it was.
    Dropped(Instant),
    /// Leave.
    Over,
}

/// What becomes of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// It is not dropped.
    Stays,
    /// It is dropped and comes back.
    Returns,
    /// It is dropped and does not come back.
    StaysAway,
}

/// What all clients share.
pub(super) struct Clients {
    devices: Devices,
    /// One for each handshake that may be under way.
    handshakes: Semaphore,
    pause_max: Duration,
    tally: Mutex<Tally>,
    /// Notified whenever a count moves; one task waits for it.
    pub(super) moved: Notify,
}

/// What is counted.
pub(super) struct Tally {
    /// Before the drop.
    pub(super) arrival: Round,
    /// After it.
    pub(super) back: Round,
    /// From the drop to each client's CONNACK.
    pub(super) back_after: Latencies,
    /// The latest of those CONNACKs.
    pub(super) last_back: Option<Instant>,
    /// Connections that the other side ended although nobody asked for it.
    pub(super) lost: u64,
}

/// All clients connecting once.
pub(super) struct Round {
    pub(super) connected: u64,
    /// Of the try that succeeded, from the TCP connection's beginning on.
    pub(super) connack: Latencies,
    /// Tries that did not, by their CONNACK's code or what came instead.
    pub(super) refused: BTreeMap<String, u64>,
    /// Clients that were refused permanently.
    pub(super) given_up: u64,
}

impl Round {
    fn new() -> Result<Round, Failure> {
        Ok(Round { connected: 0, connack: Latencies::new()?, refused: BTreeMap::new(), given_up: 0 })
    }

    /// Clients that have nothing more to wait for.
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

    /// One client, from its first CONNECT to its end.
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
        // It may be gone already.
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

    /// Until all is over.
    async fn stay(&self, connection: MqttConnection, mut phase: watch::Receiver<Phase>) {
        let over = async move { drop(phase.wait_for(|phase| *phase == Phase::Over).await) };
        if !connection.hold(over).await {
            self.tally().lost += 1;
        }
    }

    /// Retries until connected or refused permanently.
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

    /// Each its own, so that those who were refused together do not come back together.
    fn pause(&self) -> Duration {
        rand::rng().random_range(self.pause_max / 5..=self.pause_max)
    }
}
