//! Clients on the simulated nodes: single operations that are recorded, and a load of them that goes on and on.

use crate::{
    history::{History, Known, Outcome},
    world::chance::Chance,
};
use rollcall_contracts::{
    ClaimError, ClaimGranted, OnlineStatus, PresenceQueries as _, PresenceStore as _, StatusError,
};
use rollcall_presence::ClaimDetails;
use rollcall_raft::Replication;
use rollcall_types::{ClientId, DisconnectReason, Epoch, Protocol};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::sleep;

/// Client ids that the load uses: few, so that clients meet.
const KEYS: u64 = 6;
/// Longest wait for a release to be applied.
const RELEASED_WITHIN: Duration = Duration::from_secs(3);
/// How often a client of a load that pauses looks whether it goes on.
const PAUSE: Duration = Duration::from_millis(20);

/// Operations on one node, recorded.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) replication: Arc<Replication>,
    pub(crate) history: History,
}

impl Client {
    fn begin(&self, key: &str) -> usize {
        let groups = self.replication.groups();
        self.history.begin(groups.me(), key, groups.partition_of(&id(key)))
    }

    // Each operation begins with the call, not when its node first runs it: a node may stand still just then.

    pub(crate) fn claim(&self, key: &str) -> impl Future<Output = Result<ClaimGranted, ClaimError>> + Send + use<> {
        let number = self.begin(key);
        let client = self.clone();
        let details = details(key);
        async move {
            let result = client.replication.presence().claim(details).await;
            let outcome = match &result {
                Ok(granted) => Outcome::Claimed(granted.epoch),
                // It may have been applied, or may be yet.
                Err(ClaimError::Unavailable) => Outcome::Unknown,
                Err(error) => Outcome::Refused(error.to_string()),
            };
            client.history.end(number, outcome);
            result
        }
    }

    /// `true` once the release was applied.
    pub(crate) fn release(&self, key: &str, epoch: Epoch) -> impl Future<Output = bool> + Send + use<> {
        let number = self.begin(key);
        let client = self.clone();
        let id = id(key);
        async move {
            let presence = client.replication.presence();
            drop(presence.release(id, epoch, DisconnectReason::Normal));
            let released = presence.wait_for_releases(RELEASED_WITHIN).await;
            client.history.end(number, if released { Outcome::Released(epoch) } else { Outcome::Unknown });
            released
        }
    }

    pub(crate) fn status(&self, key: &str) -> impl Future<Output = Result<OnlineStatus, StatusError>> + Send + use<> {
        let number = self.begin(key);
        let client = self.clone();
        let id = id(key);
        async move {
            let result = client.replication.presence().status(id).await;
            let outcome = match &result {
                Ok(answer) => Outcome::Answered(Known::from(answer)),
                Err(error) => Outcome::Refused(error.to_string()),
            };
            client.history.end(number, outcome);
            result
        }
    }

    /// Asks for all of these at once; in the history each is an operation of its own.
    async fn statuses(&self, keys: Vec<String>) {
        let numbers: Vec<usize> = keys.iter().map(|key| self.begin(key)).collect();
        let outcomes = match self.replication.queries().statuses(keys.iter().map(|key| id(key)).collect()).await {
            Ok(answers) => answers.iter().map(|answer| Outcome::Answered(Known::from(answer))).collect(),
            Err(error) => vec![Outcome::Refused(error.to_string()); keys.len()],
        };
        assert_eq!(outcomes.len(), keys.len());
        numbers.into_iter().zip(outcomes).for_each(|(number, outcome)| self.history.end(number, outcome));
    }

    /// Claims, holds, asks and releases for as long as the node lives and the load is on.
    pub(crate) async fn load(self, on: Arc<AtomicBool>, mut chance: Chance) {
        loop {
            sleep(Duration::from_millis(chance.between(5, 60))).await;
            if !on.load(Ordering::SeqCst) {
                sleep(PAUSE).await;
                continue;
            }

            let key = format!("device-{}", chance.below(KEYS));
            if chance.percent(20) {
                self.statuses((0..KEYS).map(|number| format!("device-{number}")).collect()).await;
                continue;
            }

            if chance.percent(60) {
                let _ = self.status(&key).await;
                continue;
            }
            let Ok(granted) = self.claim(&key).await else { continue };

            let _ = self.status(&key).await;
            sleep(Duration::from_millis(chance.between(0, 60))).await;
            self.release(&key, granted.epoch).await;
        }
    }
}

fn id(key: &str) -> ClientId {
    ClientId::new(key).unwrap()
}

fn details(key: &str) -> ClaimDetails {
    ClaimDetails {
        client_id: id(key),
        username: "user".to_owned(),
        protocol: Protocol::V5,
        clean_start: true,
        keep_alive_s: 60,
        session_expiry_s: 0,
        peer: "10.0.0.1:5000".to_owned(),
        bind_account: true,
        will: None,
    }
}
