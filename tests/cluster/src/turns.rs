//! Whose turn it is: most scenarios wait for most of their time, and machines are small.
//!
//! One that measures times, or wants the machine's disks or network, runs alone; the others a few at a time. Those who want to
//! be alone let all others pass, so that the machine is rarely emptied for one. They get their turn all the same: a test program
//! has only so many threads, and those who wait keep theirs. What does not belong here: what a scenario does in its turn.

use std::io::Write as _;
use std::sync::{Condvar, LazyLock, Mutex, MutexGuard, PoisonError};
use std::thread::{self, ThreadId};
use std::time::Instant;

/// Names a file that gets a line for each turn: its seconds, how many places it took, and the test.
const TIMES_VARIABLE: &str = "ROLLCALL_SCENARIO_TIMES";
/// Three unoptimized clusters keep two cores busy. More only make nodes miss their leases on a slow machine.
const SCENARIOS_PER_TWO_CORES: usize = 3;
const AT_ONCE_MIN: usize = 2;
/// All clusters sync to one disk, whatever the number of cores.
const AT_ONCE_MAX: usize = 16;

/// Scenarios that run at once, when none of them runs alone.
static AT_ONCE: LazyLock<usize> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    (cores * SCENARIOS_PER_TWO_CORES / 2).clamp(AT_ONCE_MIN, AT_ONCE_MAX)
});
static TURNS: Mutex<Turns> = Mutex::new(Turns { taken: 0, waiting_for_a_place: 0, holders: Vec::new() });
static CHANGED: Condvar = Condvar::new();

struct Turns {
    /// Places taken by those who run.
    taken: usize,
    /// Those who wait and would have company.
    waiting_for_a_place: usize,
    /// The thread of each turn in progress.
    holders: Vec<ThreadId>,
}

/// A scenario's turn, to its end.
pub(crate) struct Turn {
    places: usize,
    began: Instant,
    holder: ThreadId,
}

impl Turn {
    /// Waits until nobody else runs, nor would run beside others.
    pub(crate) fn alone() -> Turn {
        let mut turns = turns();
        while turns.taken > 0 || turns.waiting_for_a_place > 0 {
            turns = CHANGED.wait(turns).unwrap_or_else(PoisonError::into_inner);
        }
        Turn::take(&mut turns, *AT_ONCE)
    }

    /// Waits until there is a place. A second cluster of a scenario does not wait, because its first one is running.
    pub(crate) fn beside_others() -> Turn {
        let mut turns = turns();
        turns.waiting_for_a_place += 1;

        while turns.taken >= *AT_ONCE && !turns.holders.contains(&thread::current().id()) {
            turns = CHANGED.wait(turns).unwrap_or_else(PoisonError::into_inner);
        }

        turns.waiting_for_a_place -= 1;
        Turn::take(&mut turns, 1)
    }

    fn take(turns: &mut Turns, places: usize) -> Turn {
        let holder = thread::current().id();
        turns.taken += places;
        turns.holders.push(holder);

        Turn { places, began: Instant::now(), holder }
    }

    fn write_time(&self) {
        let Some(file) = std::env::var_os(TIMES_VARIABLE) else { return };
        let thread = thread::current();
        let seconds = self.began.elapsed().as_secs_f64();
        let test = thread.name().unwrap_or("?");
        let line = format!("{seconds:6.1} {} {test}\n", self.places);

        let written = std::fs::OpenOptions::new().create(true).append(true).open(file);
        if let Err(error) = written.and_then(|mut file| file.write_all(line.as_bytes())) {
            eprintln!("{TIMES_VARIABLE}: {error}");
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut turns = turns();
        turns.taken -= self.places;
        if let Some(at) = turns.holders.iter().position(|holder| *holder == self.holder) {
            turns.holders.swap_remove(at);
        }
        drop(turns);

        CHANGED.notify_all();
        self.write_time();
    }
}

fn turns() -> MutexGuard<'static, Turns> {
    TURNS.lock().unwrap_or_else(PoisonError::into_inner)
}
