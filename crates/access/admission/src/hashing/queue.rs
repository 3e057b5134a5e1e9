//! Decides which password hash runs next, and which logins are shed. The caller supplies the time.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// A login is rejected at once if its expected wait is longer. Devices typically wait 10 s for CONNACK.
const EXPECTED_WAIT_MAX: Duration = Duration::from_secs(4);
/// A login that has waited longer does not start its hash.
const WAIT_MAX: Duration = Duration::from_secs(6);
/// Decoys are skipped while the wait is longer.
const DECOY_WAIT_MAX: Duration = Duration::from_millis(250);
/// This many hashes per class are always queued, so that one stalled hash does not reject a small burst.
const QUEUED_MIN: u32 = 16;
/// The maximum number of jobs per class.
const QUEUED_MAX: usize = 2048;
/// One stalled hash must not make devices time out before their rejection.
const REJECTION_TIME_MAX: Duration = Duration::from_secs(1);
const INITIAL_HASH_TIME: Duration = Duration::from_millis(35);
/// A hash counts as at most this multiple of the average, so that one costly row does not get cheap logins rejected.
const OUTLIER_FACTOR: u32 = 8;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Class {
    Http,
    Mqtt,
    /// A login under a name that has failed recently or is being tried with several passwords.
    Suspect,
    /// A password that an administrator sets.
    NewPassword,
    /// Runs only while nothing else waits.
    Background,
}

/// A weighted round robin. Strict priorities would let wrong passwords over HTTP starve all devices.
const SCHEDULE: [Class; 12] = {
    use Class::{Http, Mqtt, NewPassword, Suspect};
    [Http, Mqtt, Http, NewPassword, Http, Mqtt, Http, NewPassword, Http, Mqtt, Http, Suspect]
};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    Needed,
    /// The login is known to fail. Its hash only hides whether the user exists.
    Decoy,
}

/// What to do with a job that leaves the queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Disposition {
    Run,
    /// The decoy's caller sleeps for this long instead.
    Skip(Duration),
    Shed,
}

struct Lane<J> {
    jobs: VecDeque<(J, Purpose, Instant)>,
    /// The number of jobs that are not decoys.
    needed: u32,
}

pub(crate) struct HashQueue<J> {
    /// Indexed by [`Class`].
    lanes: [Lane<J>; 5],
    /// The next position in [`SCHEDULE`].
    cursor: usize,
    threads: u32,
    /// A moving average of elapsed time, so it grows when other work takes the CPU.
    hash_time: Duration,
    slowest_hash: Duration,
}

impl Class {
    fn is_login(self) -> bool {
        matches!(self, Class::Http | Class::Mqtt | Class::Suspect)
    }
}

impl<J> HashQueue<J> {
    pub(crate) fn new(threads: u32) -> Self {
        let lanes = std::array::from_fn(|_| Lane { jobs: VecDeque::new(), needed: 0 });
        HashQueue { lanes, cursor: 0, threads, hash_time: INITIAL_HASH_TIME, slowest_hash: INITIAL_HASH_TIME }
    }

    /// Returns false if the job is rejected. That does not depend on `purpose`, which must stay secret.
    pub(crate) fn push(&mut self, job: J, class: Class, purpose: Purpose, now: Instant) -> bool {
        let is_late = class.is_login() && self.expected_wait(class) > EXPECTED_WAIT_MAX;
        let lane = &mut self.lanes[class as usize];
        if lane.jobs.len() >= QUEUED_MAX || (is_late && lane.needed >= QUEUED_MIN) {
            return false;
        }

        lane.needed += u32::from(purpose == Purpose::Needed);
        lane.jobs.push_back((job, purpose, now));
        true
    }

    pub(crate) fn pop(&mut self, now: Instant) -> Option<(J, Disposition)> {
        let mut positions = (0..SCHEDULE.len()).map(|step| (self.cursor + step) % SCHEDULE.len());
        let position = positions.find(|position| !self.lanes[SCHEDULE[*position] as usize].jobs.is_empty());
        let class = position.map_or(Class::Background, |position| SCHEDULE[position]);
        let backlog = self.duration_of(self.lanes.iter().map(|lane| lane.needed).sum());
        let lane = &mut self.lanes[class as usize];
        let (job, purpose, queued_at) = lane.jobs.pop_front()?;
        lane.needed -= u32::from(purpose == Purpose::Needed);

        let waited = now.saturating_duration_since(queued_at);
        let disposition = if class.is_login() && waited > WAIT_MAX {
            Disposition::Shed
        } else if purpose == Purpose::Decoy && waited.max(backlog) > DECOY_WAIT_MAX {
            Disposition::Skip(self.hash_time)
        } else {
            // Only a hash uses up the turn of its class.
            self.cursor = position.map_or(0, |position| position + 1);
            Disposition::Run
        };

        Some((job, disposition))
    }

    pub(crate) fn record_hash_time(&mut self, elapsed: Duration) {
        let max = WAIT_MAX.min(self.hash_time.max(INITIAL_HASH_TIME) * OUTLIER_FACTOR);
        self.hash_time = (self.hash_time * 7 + elapsed.min(max)) / 8;
        self.slowest_hash = self.slowest_hash.max(elapsed);
    }

    /// Returns a time within which a password is checked against any hash seen so far, unless the node is overloaded.
    pub(crate) fn rejection_time(&self) -> Duration {
        REJECTION_TIME_MAX.min(DECOY_WAIT_MAX + self.slowest_hash)
    }

    fn expected_wait(&self, class: Class) -> Duration {
        let weight = |lane: usize| SCHEDULE.iter().map(|turn| u32::from(*turn as usize == lane)).sum::<u32>();
        let rounds = self.lanes[class as usize].needed.div_ceil(weight(class as usize).max(1));
        self.duration_of(
            self.lanes.iter().enumerate().map(|(index, lane)| lane.needed.min(rounds * weight(index))).sum(),
        )
    }

    fn duration_of(&self, hashes: u32) -> Duration {
        self.hash_time * hashes / self.threads
    }
}

#[cfg(test)]
mod tests {
    use super::{Class::*, Purpose::*, *};

    const HASH_TIME: Duration = Duration::from_millis(50);
    /// The hashes that one thread computes in two minutes.
    const CAPACITY: u32 = 2400;

    /// Each source adds `count` jobs every `period` hash times. Returns its hashes and its longest wait.
    fn simulate<const N: usize>(sources: [(Class, Purpose, u32, u32); N]) -> [(u32, Duration); N] {
        let mut queue = HashQueue::new(1);
        let start = Instant::now();
        let mut results = [(0, Duration::ZERO); N];
        for step in 0..CAPACITY {
            let now = start + HASH_TIME * step;
            for (source, (class, purpose, count, period)) in sources.into_iter().enumerate() {
                for _ in (0..count).filter(|_| step % period == 0) {
                    queue.push((source, now), class, purpose, now);
                }
            }

            let run = std::iter::from_fn(|| queue.pop(now)).find(|(_, disposition)| *disposition == Disposition::Run);
            if let Some(((source, queued_at), _)) = run {
                results[source] = (results[source].0 + 1, results[source].1.max(now - queued_at));
                queue.record_hash_time(HASH_TIME);
            }
        }

        results
    }

    #[test]
    fn at_ten_times_the_capacity_every_hash_is_in_time_and_http_does_not_wait() {
        let [devices, http, upgrades] =
            simulate([(Mqtt, Needed, 10, 1), (Http, Needed, 1, 20), (Background, Needed, 1, 1)]);
        assert_eq!((devices.0 + http.0, http.0, upgrades.0), (CAPACITY, CAPACITY / 20, 0));
        assert!(devices.1 < Duration::from_secs(5) && http.1 <= HASH_TIME, "{devices:?} {http:?}");
    }

    #[test]
    fn a_flood_of_decoys_leaves_the_capacity_to_valid_logins() {
        for flooded in [Mqtt, Http] {
            let [_, devices] = simulate([(flooded, Decoy, 100, 1), (Mqtt, Needed, 9, 10)]);
            assert!(devices.0 > CAPACITY * 89 / 100 && devices.1 < Duration::from_secs(1), "{devices:?}");
        }
    }

    #[test]
    fn no_class_of_logins_starves_another() {
        let results = simulate([Http, Mqtt, Suspect].map(|class| (class, Needed, 10, 1)));
        // Rounded percentages: a class misses a turn when its whole first burst expires.
        assert_eq!(results.map(|(hashes, _)| (hashes * 100 + CAPACITY / 2) / CAPACITY), [60, 30, 10]);
    }

    #[test]
    fn one_costly_hash_rejects_no_small_burst_but_several_do() {
        for (costly, expected) in [(1, 50), (4, QUEUED_MIN as usize)] {
            let mut queue = HashQueue::new(1);
            (0..costly).for_each(|_| queue.record_hash_time(Duration::from_secs(3)));
            assert_eq!((0..50).filter(|job| queue.push(*job, Mqtt, Needed, Instant::now())).count(), expected);
        }
    }

    #[test]
    fn the_rejection_time_covers_the_slowest_hash_up_to_a_limit() {
        let mut queue = HashQueue::<()>::new(1);
        let times = [400, 1, 5000].map(|ms| {
            queue.record_hash_time(Duration::from_millis(ms));
            queue.rejection_time().as_millis()
        });
        assert_eq!(times, [650, 650, 1000]);
    }

    #[test]
    fn after_a_stall_logins_are_shed_and_new_passwords_are_not() {
        let mut queue = HashQueue::new(1);
        let start = Instant::now();
        assert!([Mqtt, NewPassword].into_iter().all(|class| queue.push(class, class, Needed, start)));
        assert_eq!(queue.pop(start + 2 * WAIT_MAX), Some((Mqtt, Disposition::Shed)));
        assert_eq!(queue.pop(start + 2 * WAIT_MAX), Some((NewPassword, Disposition::Run)));
    }
}
