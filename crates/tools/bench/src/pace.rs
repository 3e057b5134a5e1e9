//! Paces operations at a fixed rate: a schedule of start times, and a precise timer to wait for them.
//!
//! Tokio's timers have a resolution of one millisecond, ten times the latency being measured. A `timerfd` has
//! microsecond precision and needs no busy-waiting.

use rollcall_terminal::failure::Failure;
use rustix::{
    io::Errno,
    time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime},
};
use std::{
    num::NonZeroU32,
    os::fd::OwnedFd,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};
use tokio::io::unix::AsyncFd;

/// The scheduled start times of operations at a fixed rate.
#[derive(Debug)]
pub(crate) struct Schedule {
    begin: Instant,
    per_second: NonZeroU32,
    /// Number of schedules that divide the rate equally, including this one.
    rate_divisor: u32,
    next: AtomicU64,
}

impl Schedule {
    pub(crate) fn new(begin: Instant, per_second: NonZeroU32) -> Schedule {
        Schedule::with_divided_rate(begin, per_second, 1)
    }

    /// Creates a schedule that runs at `per_second / sharers` operations per second.
    pub(crate) fn with_divided_rate(begin: Instant, per_second: NonZeroU32, rate_divisor: u32) -> Schedule {
        Schedule { begin, per_second, rate_divisor, next: AtomicU64::new(0) }
    }

    /// Returns the next scheduled start time. Each start time goes to exactly one caller.
    pub(crate) fn take_slot(&self) -> Instant {
        self.slot_time(self.next.fetch_add(1, Ordering::Relaxed))
    }

    /// Returns the scheduled times before `end` that no caller has taken.
    pub(crate) fn remaining_slots(&self, end: Instant) -> impl Iterator<Item = Instant> {
        (self.next.load(Ordering::Relaxed)..).map(|number| self.slot_time(number)).take_while(move |due| *due < end)
    }

    fn slot_time(&self, number: u64) -> Instant {
        let nanoseconds =
            u128::from(number) * 1_000_000_000 * u128::from(self.rate_divisor) / u128::from(self.per_second.get());
        self.begin + Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(u64::MAX))
    }
}

/// A timer with microsecond precision.
pub(crate) struct PreciseTimer(AsyncFd<OwnedFd>);

impl PreciseTimer {
    pub(crate) fn new() -> Result<PreciseTimer, Failure> {
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)
            .map_err(|error| Failure::io("cannot create a timer", &error.into()))?;
        #[expect(
            deprecated,
            reason = "the replacement is an unsafe function; an OwnedFd meets all of its requirements"
        )]
        let watched = AsyncFd::new(timer);
        watched.map(PreciseTimer).map_err(|error| Failure::io("cannot poll a timer", &error))
    }

    /// Sleeps until `moment`. Returns immediately if it is in the past.
    pub(crate) async fn sleep_until(&self, moment: Instant) -> Result<(), Failure> {
        let Some(left) = moment.checked_duration_since(Instant::now()).filter(|left| !left.is_zero()) else {
            return Ok(());
        };
        let value =
            Timespec { tv_sec: i64::try_from(left.as_secs()).unwrap_or(i64::MAX), tv_nsec: left.subsec_nanos().into() };
        let once = Itimerspec { it_interval: Timespec { tv_sec: 0, tv_nsec: 0 }, it_value: value };
        timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &once)
            .map_err(|error| Failure::io("cannot set a timer", &error.into()))?;
        loop {
            let mut ready = self.0.readable().await.map_err(|error| Failure::io("cannot poll a timer", &error))?;
            let mut expirations = [0_u8; 8];
            match rustix::io::read(&self.0, &mut expirations) {
                Ok(_) => return Ok(()),
                Err(Errno::AGAIN | Errno::INTR) => ready.clear_ready(),
                Err(error) => return Err(Failure::io("cannot read a timer", &error.into())),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{PreciseTimer, Schedule};
    use std::{
        num::NonZeroU32,
        time::{Duration, Instant},
    };

    #[test]
    fn each_operation_is_due_at_its_own_moment_and_the_rate_does_not_drift() {
        let begin = Instant::now();
        let schedule = Schedule::new(begin, NonZeroU32::new(3).unwrap());
        let taken: Vec<Duration> = (0..4).map(|_| schedule.take_slot() - begin).collect();
        assert_eq!(taken[0], Duration::ZERO);
        assert_eq!(taken[3], Duration::from_secs(1));
        assert_eq!(schedule.remaining_slots(begin + Duration::from_secs(2)).count(), 2);
        assert_eq!(schedule.slot_time(3_000_000) - begin, Duration::from_secs(1_000_000));
    }

    #[tokio::test]
    async fn the_timer_never_wakes_early_and_can_be_used_again() {
        let timer = PreciseTimer::new().unwrap();
        for _ in 0..20 {
            let moment = Instant::now() + Duration::from_micros(300);
            timer.sleep_until(moment).await.unwrap();
            assert!(Instant::now() >= moment);
        }
        timer.sleep_until(Instant::now()).await.unwrap();
    }
}
