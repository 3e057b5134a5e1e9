//! Starts, settles and stops the clients of a cell. Each kind of client has its own module.

use crate::cells::{Cell, Setting};
use crate::devices::{self, DEVICES};
use crate::history::Recorder;
use crate::holders::hold;
use crate::messengers::{self, LISTENERS, MEMBERS, PUBLISHERS};
use crate::persistent;
use crate::placement::REPLICAS;
use crate::probes;
use crate::readers::read;
use crate::stayers::{STAYERS, stay};
use crate::workers::{FINISH, RUN, SETTLE, key, slot};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rollcall_test_cluster::config::Addresses;
use rollcall_test_cluster::deadline;
use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

pub use crate::workers::{HOLDERS, Shared};

/// Readers of a cell.
pub const READERS: usize = 5;
/// The worker after the last reader asks the last questions; messengers come after it.
const LAST_READER: usize = HOLDERS + READERS;
const RESIDENTS_TIMEOUT: Duration = Duration::from_secs(60);

type Worker = fn(&Shared, usize, StdRng);

/// The running workers.
pub struct Workload {
    shared: Arc<Shared>,
    holders: Vec<JoinHandle<()>>,
    readers: Vec<JoinHandle<()>>,
    messengers: Vec<JoinHandle<()>>,
}

impl Workload {
    /// Starts holders, readers, listeners, publishers and members of a shared group on these nodes, and probes if wanted.
    /// With more nodes than replicas, it also starts devices and their publishers.
    #[must_use]
    pub fn start(
        cell: &Cell,
        recorder: &Arc<Recorder>,
        nodes: Vec<(String, Addresses)>,
        homes: [usize; REPLICAS],
        seed: u64,
    ) -> Self {
        let keys = (0..HOLDERS).map(|holder| (key(cell.name, holder, 0), 0)).collect();
        let shared = Arc::new(Shared {
            cell: cell.name.to_owned(),
            uses_quic: cell.setting == Setting::Quic,
            recorder: Arc::clone(recorder),
            nodes,
            homes,
            populated_nodes: AtomicUsize::new(0),
            keys: Mutex::new(keys),
            phase: AtomicU8::new(RUN),
            settled: AtomicUsize::new(0),
            connections: AtomicU64::new(1),
            fault_began: OnceLock::new(),
        });

        let spawn = |worker: usize, body: Worker| {
            let shared = Arc::clone(&shared);
            let random = StdRng::seed_from_u64(seed.wrapping_mul(31).wrapping_add(worker as u64));
            std::thread::spawn(move || body(&shared, worker, random))
        };

        let scaled_out = |count: usize| if shared.node_count() > REPLICAS { count } else { 0 };
        let contained = |count: usize| if cell.is_contained() { count } else { 0 };
        let populate = |node| spawn(node, |shared, node, _| devices::keep_residents(shared, node));
        let mut messengers: Vec<_> = (0..scaled_out(shared.node_count())).map(populate).collect();

        // A panic would leak these threads. Without residents, the cell fails later for its lack of pattern routes.
        let began = Instant::now();
        while shared.populated_nodes.load(Ordering::SeqCst) < messengers.len() && began.elapsed() < RESIDENTS_TIMEOUT {
            deadline::pause();
        }

        let holders = (0..HOLDERS).map(|worker| spawn(worker, hold)).collect();
        let readers = (HOLDERS..LAST_READER).map(|worker| spawn(worker, read)).collect();
        let roles: [(Worker, usize); 13] = [
            (messengers::listen, LISTENERS),
            (messengers::publish, PUBLISHERS),
            (messengers::serve, MEMBERS),
            (persistent::listen, persistent::LISTENERS),
            (persistent::roam, 1),
            (persistent::publish, persistent::PUBLISHERS),
            (stay, STAYERS),
            (probes::leave, contained(REPLICAS)),
            (probes::probe, contained(shared.node_count())),
            (messengers::device, scaled_out(DEVICES)),
            (messengers::command, scaled_out(PUBLISHERS)),
            (persistent::device, scaled_out(DEVICES)),
            (persistent::command, scaled_out(persistent::PUBLISHERS)),
        ];

        let bodies = roles.into_iter().flat_map(|(body, count)| std::iter::repeat_n(body, count));
        messengers.extend(bodies.zip(LAST_READER + 1..).map(|(body, worker)| spawn(worker, body)));
        Workload { shared, holders, readers, messengers }
    }

    /// Notifies the workers that the fault begins.
    pub fn fault_begins(&self) {
        self.shared.fault_began.get_or_init(Instant::now);
    }

    /// Lets the holders come to rest, and waits until all have.
    pub fn settle(&self, limit: Duration) {
        self.shared.phase.store(SETTLE, Ordering::SeqCst);
        deadline::until("the holders come to rest", limit, || {
            let settled = self.shared.settled.load(Ordering::SeqCst);
            if settled >= HOLDERS { Ok(()) } else { Err(format!("{settled} have")) }
        });
    }

    /// The client ids in use now.
    #[must_use]
    pub fn keys(&self) -> Vec<String> {
        let keys = self.shared.keys();
        (0..HOLDERS).filter(|holder| slot(*holder) == *holder).map(|holder| keys[holder].0.clone()).collect()
    }

    /// What the workers share.
    #[must_use]
    pub fn shared(&self) -> &Shared {
        &self.shared
    }

    /// Ends everything and waits for it.
    pub fn finish(self) {
        self.shared.phase.store(FINISH, Ordering::SeqCst);
        for worker in self.readers.into_iter().chain(self.holders).chain(self.messengers) {
            worker.join().expect("a worker does not panic");
        }
    }
}
