//! Whose turn it is: most scenarios wait for most of their time, and machines are small.
//!
//! One that measures times, or wants the machine's disks or network, runs alone; the others a few at a time. Those who want to
//! be alone let all others pass, so that the machine is rarely emptied for one. They get their turn all the same: a test program
//! has only so many threads, and those who wait keep theirs. What does not belong here: what a scenario does in its turn.

use std::io::Write as _;
use std::sync::{Condvar, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// Names a file that gets a line for each turn: its seconds, how many places it took, and the test.
const TIMES_VARIABLE: &str = "ROLLCALL_SCENARIO_TIMES";
const SCENARIOS_PER_CORE: usize = 2;
/// Leaves capacity for scenarios that run two clusters.
const AT_ONCE_MIN: usize = 4;
/// All clusters sync to one disk, whatever the number of cores.
const AT_ONCE_MAX: usize = 16;

/// Scenarios that run at once, when none of them runs alone.
static AT_ONCE: LazyLock<usize> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    (cores * SCENARIOS_PER_CORE).clamp(AT_ONCE_MIN, AT_ONCE_MAX)
});
static TURNS: Mutex<Turns> = Mutex::new(Turns { taken: 0, waiting_for_a_place: 0 });
static CHANGED: Condvar = Condvar::new();

struct Turns {
    /// Places taken by those who run.
    taken: usize,
    /// Those who wait and would have company.
    waiting_for_a_place: usize,
}

/// A scenario's turn, to its end.
pub(crate) struct Turn {
    places: usize,
    began: Instant,
}

impl Turn {
    /// Waits until nobody else runs, nor would run beside others.
    pub(crate) fn alone() -> Turn {
        let mut turns = turns();
        while turns.taken > 0 || turns.waiting_for_a_place > 0 {
            turns = CHANGED.wait(turns).unwrap_or_else(PoisonError::into_inner);
        }
        turns.taken = *AT_ONCE;
        Turn { places: *AT_ONCE, began: Instant::now() }
    }

    /// Waits until there is a place.
    pub(crate) fn beside_others() -> Turn {
        let mut turns = turns();
        turns.waiting_for_a_place += 1;

        while turns.taken == *AT_ONCE {
            turns = CHANGED.wait(turns).unwrap_or_else(PoisonError::into_inner);
        }

        turns.waiting_for_a_place -= 1;
        turns.taken += 1;
        Turn { places: 1, began: Instant::now() }
    }
}

impl Turn {
    fn write_time(&self) {
        let Some(file) = std::env::var_os(TIMES_VARIABLE) else { return };
        let thread = std::thread::current();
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
        turns().taken -= self.places;
        CHANGED.notify_all();
        self.write_time();
    }
}

fn turns() -> MutexGuard<'static, Turns> {
    TURNS.lock().unwrap_or_else(PoisonError::into_inner)
}
