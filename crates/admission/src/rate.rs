//! A rate limiter for this node's share of an instance-wide rate. A `governor` limiter has a fixed rate, so it is
//! replaced whenever the share changes.

use crate::last_second::LastSecond;
use arc_swap::ArcSwap;
use governor::{
    Quota, RateLimiter,
    clock::{Clock, MonotonicClock},
    middleware::StateInformationMiddleware,
    state::{InMemoryState, NotKeyed},
};
use rollcall_contracts::QueryRefusal;
use std::{
    num::NonZeroU32,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

/// The retry delay for a large charge that does not fit into the one-second window.
const A_SECOND: Duration = Duration::from_secs(1);

/// This node's share of an instance-wide rate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Share {
    Unlimited,
    PerSecond(NonZeroU32),
    /// The node has no valid share, so it rejects all requests.
    NoGrant,
}

impl Share {
    /// Converts a configured limit to a share, where 0 means no limit.
    #[must_use]
    pub fn of_limit(per_second: u32) -> Share {
        NonZeroU32::new(per_second).map_or(Share::Unlimited, Share::PerSecond)
    }
}

pub(crate) struct Rate {
    burst_percent: u32,
    state: ArcSwap<State>,
    clock: MonotonicClock,
    began: Instant,
    asked: AtomicU64,
    spent: LastSecond,
}

enum State {
    Open,
    Limited(Bucket),
    Closed,
}

/// A limiter that reports its remaining capacity. governor's default clock is calibrated once and drifts from the system's, which
/// would make a retry time too short.
type Limiter = RateLimiter<NotKeyed, InMemoryState, MonotonicClock, StateInformationMiddleware>;

struct Bucket {
    limiter: Limiter,
    per_second: NonZeroU32,
    burst: NonZeroU32,
    /// The time at which the debt is repaid, in nanoseconds since the [`Rate`] was created, or 0 if there is no debt.
    /// Nothing is admitted before that time.
    owed_until: AtomicU64,
}

impl Rate {
    pub(crate) fn new(share: Share, burst_percent: u32) -> Self {
        let state = ArcSwap::from_pointee(State::new(share, burst_percent));
        Rate {
            burst_percent,
            state,
            clock: MonotonicClock,
            began: Instant::now(),
            asked: AtomicU64::new(0),
            spent: LastSecond::new(),
        }
    }

    /// Replaces the share. Unused tokens (up to the new burst size) and debt carry over, so a change neither grants nor
    /// removes a burst.
    pub(crate) fn set(&self, share: Share) {
        let state = State::new(share, self.burst_percent);
        if let State::Limited(bucket) = &state {
            let now = self.now();
            let (saved, owed, rate) = match &**self.state.load() {
                State::Limited(old) => (old.saved(), old.owed(now), old.per_second.get()),
                State::Open | State::Closed => (0, 0.0, 0),
            };
            // Count an increase as already used, because another node may have used it within the current second.
            self.spent.add(bucket.per_second.get().saturating_sub(rate));
            // A new limiter starts with a full burst, so remove the tokens that were not carried over.
            bucket.spend(bucket.burst.get().saturating_sub(saved));
            if owed > 0.0 {
                bucket.owe(owed, now);
            }
        }
        self.state.store(state.into());
    }

    /// Charges `n` units unconditionally and records them as debt if there are not enough tokens. Does nothing without
    /// a limited share.
    pub(crate) fn owe(&self, n: u32) {
        let state = self.state.load();
        let (State::Limited(bucket), Some(n)) = (&**state, NonZeroU32::new(n)) else { return };
        self.asked.fetch_add(u64::from(n.get()), Ordering::Relaxed);
        self.spent.add(n.get());
        let now = self.now();
        if bucket.settle(now).is_err() || n > bucket.burst || bucket.take(n, &self.clock).is_err() {
            bucket.owe(f64::from(n.get()), now);
        }
    }

    /// Returns the units charged beyond the rate that are not repaid yet.
    pub(crate) fn owed(&self) -> f64 {
        match &**self.state.load() {
            State::Limited(bucket) => bucket.owed(self.now()),
            State::Open | State::Closed => 0.0,
        }
    }

    /// Returns the largest charge that can be admitted: the per-second rate plus the burst.
    pub(crate) fn at_once_max(&self) -> u32 {
        match &**self.state.load() {
            State::Limited(bucket) => bucket.at_once_max(),
            State::Open => u32::MAX,
            State::Closed => 0,
        }
    }

    /// Returns the nanoseconds since this limiter was created.
    fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Returns the units requested while a limit applied, including rejected ones.
    pub(crate) fn asked(&self) -> u64 {
        self.asked.load(Ordering::Relaxed)
    }

    /// Returns true if a limit applies and this node has a share of it.
    pub(crate) fn is_limited(&self) -> bool {
        matches!(&**self.state.load(), State::Limited(_))
    }

    /// Charges all `n` units or none. Never waits.
    pub(crate) fn charge(&self, n: u32) -> Result<(), QueryRefusal> {
        let Some(n) = NonZeroU32::new(n) else { return Ok(()) };
        let state = self.state.load();
        if !matches!(&**state, State::Open) {
            self.asked.fetch_add(u64::from(n.get()), Ordering::Relaxed);
        }
        match &**state {
            State::Open => Ok(()),
            State::Limited(bucket) => self
                .charge_at(bucket, n)
                .map_err(|wait| QueryRefusal::OverQuota { retry_after_ms: whole_milliseconds(wait) }),
            State::Closed => Err(QueryRefusal::NoGrant),
        }
    }

    fn charge_at(&self, bucket: &Bucket, n: NonZeroU32) -> Result<(), Duration> {
        if bucket.owes() {
            bucket.settle(self.now())?;
        }
        if n <= bucket.burst {
            bucket.take(n, &self.clock)?;
        } else {
            // The charge exceeds the burst size. Admit it only if it fits into one second together with recent usage,
            // and record the excess as debt to delay later charges. Two such charges cannot pass at once, because each
            // takes the whole burst.
            if self.spent.spent() + u64::from(n.get()) > u64::from(bucket.at_once_max()) {
                return Err(A_SECOND);
            }
            bucket.take(bucket.burst, &self.clock)?;
            bucket.owe(f64::from(n.get() - bucket.burst.get()), self.now());
        }
        self.spent.add(n.get());
        Ok(())
    }
}

impl State {
    fn new(share: Share, burst_percent: u32) -> State {
        let per_second = match share {
            Share::Unlimited => return State::Open,
            Share::NoGrant => return State::Closed,
            Share::PerSecond(per_second) => per_second,
        };
        let burst = burst_of(per_second, burst_percent);
        State::Limited(Bucket {
            limiter: RateLimiter::direct_with_clock(Quota::per_second(per_second).allow_burst(burst), MonotonicClock)
                .with_middleware(),
            per_second,
            burst,
            owed_until: AtomicU64::new(0),
        })
    }
}

impl Bucket {
    /// Returns the per-second rate plus the burst.
    fn at_once_max(&self) -> u32 {
        self.per_second.get().saturating_add(self.burst.get())
    }

    /// Adds `units` to the debt, which is repaid over time at the configured rate.
    fn owe(&self, units: f64, now: u64) {
        let time = (units / f64::from(self.per_second.get()) * 1e9) as u64;
        let longer = |until: u64| Some(until.max(now).saturating_add(time));
        let _before = self.owed_until.fetch_update(Ordering::Relaxed, Ordering::Relaxed, longer);
    }

    fn owed(&self, now: u64) -> f64 {
        let time = self.owed_until.load(Ordering::Relaxed).saturating_sub(now);
        time as f64 / 1e9 * f64::from(self.per_second.get())
    }

    /// Returns true if a debt was recorded and `settle` has not cleared it yet.
    fn owes(&self) -> bool {
        self.owed_until.load(Ordering::Relaxed) > 0
    }

    /// Clears a repaid debt, or returns the time until it is repaid. Tokens that accrued during repayment are
    /// discarded.
    fn settle(&self, now: u64) -> Result<(), Duration> {
        let until = self.owed_until.load(Ordering::Relaxed);
        if until > now {
            return Err(Duration::from_nanos(until - now));
        }
        // Only the thread that wins the exchange discards the tokens.
        if until > 0 && self.owed_until.compare_exchange(until, 0, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
            let since = (now - until) as f64 / 1e9 * f64::from(self.per_second.get());
            self.spend(self.saved().saturating_sub(since as u32));
        }
        Ok(())
    }

    /// Removes tokens without admitting anything.
    fn spend(&self, units: u32) {
        if let Some(units) = NonZeroU32::new(units) {
            let _taken = self.limiter.check_n(units);
        }
    }

    /// Returns the number of available tokens. The check itself consumes one token, which is not included.
    fn saved(&self) -> u32 {
        self.limiter.check().map_or(0, |left| left.remaining_burst_capacity())
    }

    fn take(&self, n: NonZeroU32, clock: &MonotonicClock) -> Result<(), Duration> {
        let outcome = match n.get() {
            1 => self.limiter.check().map(drop),
            // `n` is at most the burst size, so `check_n` cannot report insufficient capacity.
            _ => self.limiter.check_n(n).map_or(Ok(()), |outcome| outcome.map(drop)),
        };
        outcome.map_err(|not_until| not_until.wait_time_from(clock.now()))
    }
}

/// Returns the burst size: the given percentage of the rate, and at least 1.
fn burst_of(per_second: NonZeroU32, burst_percent: u32) -> NonZeroU32 {
    let burst = u64::from(per_second.get()) * u64::from(burst_percent) / 100;
    NonZeroU32::new(u32::try_from(burst).unwrap_or(u32::MAX)).unwrap_or(NonZeroU32::MIN)
}

/// Rounds up to whole milliseconds, with a minimum of 1.
fn whole_milliseconds(wait: Duration) -> u64 {
    u64::try_from(wait.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX).max(1)
}

/// Rounds up to whole seconds, with a minimum of 1.
pub(crate) fn whole_seconds(wait: Duration) -> u32 {
    let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
    u32::try_from(seconds).unwrap_or(u32::MAX).max(1)
}
