//! What all workers of a cell share: the phase, the nodes, the client ids and the recorder.

use crate::history::{Nanos, Op, Operation, Outcome, Recorder};
use crate::placement::REPLICAS;
use rand::RngExt;
use rand::rngs::StdRng;
use rollcall_test_cluster::config::Addresses;
use rollcall_test_cluster::deadline;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

/// Holders of a cell; the first two share their client ids.
pub const HOLDERS: usize = 8;
/// Questions after which readers leave a client id alone.
pub(crate) const QUESTIONS_PER_KEY_MAX: u64 = 900;
/// From one ping of a held connection to the next.
pub(crate) const PING_EVERY: Duration = Duration::from_millis(60);

/// Connect, end and displace.
pub(crate) const RUN: u8 = 0;
/// Come to rest: half of the holders hold, the others end.
pub(crate) const SETTLE: u8 = 1;
/// End what is held.
pub(crate) const FINISH: u8 = 2;

/// What the workers of a cell share.
pub struct Shared {
    /// The cell's name.
    pub cell: String,
    /// Where the history goes.
    pub recorder: Arc<Recorder>,
    pub(crate) nodes: Vec<(String, Addresses)>,
    /// The nodes that have a client of every kind, including the fault's target.
    pub(crate) homes: [usize; REPLICAS],
    /// How often a node has had all its residents subscribed.
    pub(crate) populated_nodes: AtomicUsize,
    pub(crate) uses_quic: bool,
    /// The client id that each holder uses now, with the questions asked about it.
    pub(crate) keys: Mutex<Vec<(String, u64)>>,
    pub(crate) phase: AtomicU8,
    pub(crate) settled: AtomicUsize,
    pub(crate) connections: AtomicU64,
    pub(crate) fault_began: OnceLock<Instant>,
}

impl Shared {
    pub(crate) fn keys(&self) -> Vec<(String, u64)> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The client id of this place, if readers may still ask about it.
    pub(crate) fn key_to_ask(&self, place: usize) -> Option<String> {
        let mut keys = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
        let (key, questions) = keys.get_mut(place)?;
        *questions += 1;
        (*questions < QUESTIONS_PER_KEY_MAX).then(|| key.clone())
    }

    pub(crate) fn http_of(&self, node: usize) -> SocketAddr {
        self.nodes[node].1.http
    }

    pub(crate) fn node_count(&self) -> usize {
        self.nodes.len()
    }

    pub(crate) fn home(&self, worker: usize) -> usize {
        self.homes[worker % REPLICAS]
    }

    /// Prefers the homes, so that a fault in a large cluster still strikes many clients.
    pub(crate) fn random_node(&self, random: &mut StdRng) -> usize {
        if random.random() {
            self.home(random.random_range(0..REPLICAS))
        } else {
            random.random_range(0..self.nodes.len())
        }
    }

    /// The time since the fault began, if it has.
    pub(crate) fn since_fault(&self) -> Option<Duration> {
        self.fault_began.get().map(Instant::elapsed)
    }

    pub(crate) fn phase(&self) -> u8 {
        self.phase.load(Ordering::SeqCst)
    }

    pub(crate) fn line(&self, worker: usize, op: Op, key: &str, node: usize, start: Nanos) -> Operation {
        Operation {
            cell: self.cell.clone(),
            worker: u32::try_from(worker).unwrap_or(u32::MAX),
            op,
            key: key.to_owned(),
            node: self.nodes[node].0.clone(),
            start_ns: start,
            end_ns: None,
            outcome: Outcome::Unknown,
            online: None,
            epoch: None,
            partition: None,
            index: None,
            connection: None,
            reason: None,
            message: None,
            group: None,
            device: None,
            persistent: false,
            session_present: None,
        }
    }
}

pub(crate) fn key(cell: &str, holder: usize, generation: u64) -> String {
    format!("{cell}-{holder}-{generation}")
}

/// Holders 0 and 1 contend for the same ids.
pub(crate) fn slot(holder: usize) -> usize {
    if holder == 1 { 0 } else { holder }
}

pub(crate) fn wait(time: Duration) {
    let began = Instant::now();
    while began.elapsed() < time {
        deadline::pause();
    }
}
