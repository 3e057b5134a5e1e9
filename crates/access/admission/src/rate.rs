//! A rate limiter for this node's share of a cluster-wide rate limit. A limiter from the `governor` crate has a fixed
//! rate, so it is replaced whenever the share changes.

use crate::last_second::SlidingWindow;
use arc_swap::ArcSwap;
use governor::{
    Quota, RateLimiter,
    clock::{Clock, MonotonicClock},
    middleware::StateInformationMiddleware,
    state::{InMemoryState, NotKeyed},
};
use rollcall_contracts::QuotaRefusal;
use std::{
    num::NonZeroU32,
    sync::atomic::{AtomicU32, AtomicU64, Ordering},
    time::{Duration, Instant},
};

/// The retry delay for a request that exceeds the burst size and does not fit into what is left of the last second's
/// quota.
const WINDOW_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Low-priority work pauses when this fraction of the burst is used, until the bucket has refilled.
const LOW_PRIORITY_BURST_DIVISOR: u32 = 8;
/// Low-priority work fills the node's share up to this level. It then asks for less than the share, which lets the
/// leader move quota to the nodes that deliver its messages.
const LOW_PRIORITY_FILL_PERCENT: u64 = 80;
/// Above that level, it gets one of this many tokens, and at least one per second.
const LOW_PRIORITY_FLOOR_DIVISOR: u32 = 50;
/// After a refusal it waits this many times as long as other work, so that a large fan-out rarely blocks the node.
const LOW_PRIORITY_WAIT_FACTOR: u32 = 5;
const LOW_PRIORITY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// A caller may use this fraction of the available tokens on credit. Only more threads than this can overdraw the bucket
/// together, and later requests then wait for the refill.
const CREDIT_DIVISOR: u32 = 32;

/// This node's share of a cluster-wide rate limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Share {
    Unlimited,
    PerSecond(NonZeroU32),
    /// The node has no valid share of the rate limit, so it rejects all requests.
    NoGrant,
}

impl Share {
    /// Converts a configured limit to a share, where 0 means no limit.
    #[must_use]
    pub fn from_limit(per_second: u32) -> Share {
        NonZeroU32::new(per_second).map_or(Share::Unlimited, Share::PerSecond)
    }
}

pub(crate) struct ShareLimiter {
    burst_percent: AtomicU32,
    state: ArcSwap<State>,
    clock: MonotonicClock,
    started_at: Instant,
    requested: AtomicU64,
    spent: SlidingWindow,
    /// Low-priority work is refused before this time, in nanoseconds since `started_at`.
    low_priority_from: AtomicU64,
}

enum State {
    Unlimited,
    Limited(Bucket),
    NoGrant,
}

/// A rate limiter that reports its remaining capacity. It avoids the `governor` crate's default clock, which is
/// calibrated once and drifts from the system clock, making retry times too short.
type Limiter = RateLimiter<NotKeyed, InMemoryState, MonotonicClock, StateInformationMiddleware>;

struct Bucket {
    limiter: Limiter,
    per_second: NonZeroU32,
    burst: NonZeroU32,
    /// The time at which refills will have covered all overdrawn tokens, in nanoseconds since the [`ShareLimiter`] was
    /// created, or 0 if none are overdrawn. Nothing is admitted before that time.
    debt_until: AtomicU64,
    /// The tokens that the last request left. Refills only add to them.
    last_remaining: AtomicU32,
}

impl ShareLimiter {
    pub(crate) fn new(share: Share, burst_percent: u32) -> Self {
        let state = ArcSwap::from_pointee(State::new(share, burst_percent));
        ShareLimiter {
            burst_percent: AtomicU32::new(burst_percent),
            state,
            clock: MonotonicClock,
            started_at: Instant::now(),
            requested: AtomicU64::new(0),
            spent: SlidingWindow::new(),
            low_priority_from: AtomicU64::new(0),
        }
    }

    /// Sets the burst of the shares that are set from now on.
    pub(crate) fn set_burst_percent(&self, burst_percent: u32) {
        self.burst_percent.store(burst_percent, Ordering::Relaxed);
    }

    /// Replaces this node's share of the rate limit. Unused tokens (up to the new burst size) and overdrawn tokens
    /// carry over, so a change neither allows an extra burst nor takes one away.
    pub(crate) fn set(&self, share: Share) {
        let state = State::new(share, self.burst_percent.load(Ordering::Relaxed));
        if let State::Limited(bucket) = &state {
            let now = self.now();
            let (saved, owed, rate) = match &**self.state.load() {
                State::Limited(old) => (old.available_tokens(), old.debt(now), old.per_second.get()),
                State::Unlimited | State::NoGrant => (0, 0.0, 0),
            };

            // Count any increase of this node's share as already used, because another node may have used that quota
            // within the current second.
            self.spent.add(bucket.per_second.get().saturating_sub(rate));

            // A new limiter starts with a full burst, so remove the tokens that were not carried over.
            bucket.discard_tokens(bucket.burst.get().saturating_sub(saved));

            if owed > 0.0 {
                bucket.add_debt(owed, now);
            }
        }

        self.state.store(state.into());
    }

    /// Takes `n` tokens unconditionally, and overdraws the bucket if it has too few. Does nothing if there is no limit
    /// or this node has no share of it.
    pub(crate) fn force_charge(&self, n: u32) {
        let state = self.state.load();
        let (State::Limited(bucket), Some(n)) = (&**state, NonZeroU32::new(n)) else { return };
        self.requested.fetch_add(u64::from(n.get()), Ordering::Relaxed);
        self.spent.add(n.get());

        let is_overdrawn = bucket.has_debt() && bucket.settle_debt(self.now()).is_err();
        if is_overdrawn || n > bucket.burst || bucket.take(n, &self.clock).is_err() {
            bucket.add_debt(f64::from(n.get()), self.now());
        }
    }

    /// Counts `n` operations that take no tokens as demand, by which the leader assigns the shares.
    pub(crate) fn record_demand(&self, n: u32) {
        self.requested.fetch_add(u64::from(n), Ordering::Relaxed);
    }

    /// Returns how many tokens a caller may use before it charges them, or `None` if there is no limit. Reads no clock.
    pub(crate) fn credit(&self) -> Option<u32> {
        match &**self.state.load() {
            State::Unlimited => None,
            State::Limited(bucket) if !bucket.has_debt() => {
                Some(bucket.last_remaining.load(Ordering::Relaxed) / CREDIT_DIVISOR)
            }
            State::Limited(_) | State::NoGrant => Some(0),
        }
    }

    /// Returns the number of overdrawn tokens that refills have not covered yet.
    pub(crate) fn debt(&self) -> f64 {
        match &**self.state.load() {
            State::Limited(bucket) => bucket.debt(self.now()),
            State::Unlimited | State::NoGrant => 0.0,
        }
    }

    /// Returns the most tokens that one request can take: the per-second rate plus the burst size.
    pub(crate) fn max_charge(&self) -> u32 {
        match &**self.state.load() {
            State::Limited(bucket) => bucket.max_charge(),
            State::Unlimited => u32::MAX,
            State::NoGrant => 0,
        }
    }

    /// Returns the nanoseconds since this limiter was created.
    fn now(&self) -> u64 {
        u64::try_from(self.started_at.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Returns the number of tokens requested while a limit applied, including those of rejected requests.
    pub(crate) fn requested(&self) -> u64 {
        self.requested.load(Ordering::Relaxed)
    }

    /// Returns true if a limit applies and this node has a share of it.
    pub(crate) fn is_limited(&self) -> bool {
        matches!(&**self.state.load(), State::Limited(_))
    }

    /// Takes all `n` tokens or none. Never waits.
    pub(crate) fn charge(&self, n: u32) -> Result<(), QuotaRefusal> {
        let Some(n) = NonZeroU32::new(n) else { return Ok(()) };
        let state = self.state.load();
        if !matches!(&**state, State::Unlimited) {
            self.requested.fetch_add(u64::from(n.get()), Ordering::Relaxed);
        }

        match &**state {
            State::Unlimited => Ok(()),
            State::Limited(bucket) => self
                .charge_bucket(bucket, n)
                .map_err(|wait| QuotaRefusal::OverQuota { retry_after_ms: whole_milliseconds(wait) }),
            State::NoGrant => Err(QuotaRefusal::NoGrant),
        }
    }

    /// Takes one token, at a pace that keeps the bucket nearly full. Never waits.
    pub(crate) fn charge_low_priority(&self) -> Result<(), QuotaRefusal> {
        let state = self.state.load();
        let State::Limited(bucket) = &**state else { return self.charge(1) };

        let refusal = |wait| QuotaRefusal::OverQuota { retry_after_ms: whole_milliseconds(wait) };
        let now = self.now();
        let from = self.low_priority_from.load(Ordering::Relaxed);
        if now < from {
            return Err(refusal(Duration::from_nanos(from - now)));
        }

        self.requested.fetch_add(1, Ordering::Relaxed);

        let remaining = bucket.settle_debt(now).and_then(|()| bucket.take(NonZeroU32::MIN, &self.clock));
        let pause = bucket.low_priority_pause(remaining, self.spent.spent()).min(LOW_PRIORITY_PAUSE_MAX);
        self.low_priority_from.store(now.saturating_add(pause.as_nanos() as u64), Ordering::Relaxed);
        remaining.map_err(|_| refusal(pause))?;
        self.spent.add(1);
        Ok(())
    }

    fn charge_bucket(&self, bucket: &Bucket, n: NonZeroU32) -> Result<(), Duration> {
        if bucket.has_debt() {
            bucket.settle_debt(self.now())?;
        }

        if n <= bucket.burst {
            bucket.take(n, &self.clock)?;
        } else {
            // The request exceeds the burst size. Admit it only if it fits into one second's quota together with recent
            // usage, and overdraw the bucket by the excess to delay later requests. Two such requests cannot pass at
            // once, because each takes the whole burst.
            if self.spent.spent() + u64::from(n.get()) > u64::from(bucket.max_charge()) {
                return Err(WINDOW_RETRY_DELAY);
            }
            bucket.take(bucket.burst, &self.clock)?;
            bucket.add_debt(f64::from(n.get() - bucket.burst.get()), self.now());
        }

        self.spent.add(n.get());
        Ok(())
    }
}

impl State {
    fn new(share: Share, burst_percent: u32) -> State {
        let per_second = match share {
            Share::Unlimited => return State::Unlimited,
            Share::NoGrant => return State::NoGrant,
            Share::PerSecond(per_second) => per_second,
        };

        let burst = burst_size(per_second, burst_percent);
        State::Limited(Bucket {
            limiter: RateLimiter::direct_with_clock(Quota::per_second(per_second).allow_burst(burst), MonotonicClock)
                .with_middleware(),
            per_second,
            burst,
            debt_until: AtomicU64::new(0),
            last_remaining: AtomicU32::new(0),
        })
    }
}

impl Bucket {
    /// Returns the pause after an attempt that left `remaining` tokens, or was refused with a delay.
    fn low_priority_pause(&self, remaining: Result<u32, Duration>, spent_last_second: u64) -> Duration {
        let rate = self.per_second.get();
        let burst = self.burst.get();
        let refill_time = |tokens: u32| Duration::from_secs(tokens.into()) / rate;
        let used = match remaining {
            Ok(remaining) => burst.saturating_sub(remaining),
            Err(wait) => return wait.saturating_mul(LOW_PRIORITY_WAIT_FACTOR).max(refill_time(burst)),
        };

        let is_busy = 100 * spent_last_second >= LOW_PRIORITY_FILL_PERCENT * u64::from(rate);
        let spacing = if is_busy { LOW_PRIORITY_FLOOR_DIVISOR.min(rate) } else { 0 };
        refill_time(spacing.max(if used > burst / LOW_PRIORITY_BURST_DIVISOR { used } else { 0 }))
    }

    /// Returns the per-second rate plus the burst.
    fn max_charge(&self) -> u32 {
        self.per_second.get().saturating_add(self.burst.get())
    }

    /// Overdraws the bucket by `units` tokens, which refills at the configured rate must then cover.
    fn add_debt(&self, units: f64, now: u64) {
        self.last_remaining.store(0, Ordering::Relaxed);
        let time = (units / f64::from(self.per_second.get()) * 1e9) as u64;
        let longer = |until: u64| Some(until.max(now).saturating_add(time));
        let _before = self.debt_until.try_update(Ordering::Relaxed, Ordering::Relaxed, longer);
    }

    fn debt(&self, now: u64) -> f64 {
        let time = self.debt_until.load(Ordering::Relaxed).saturating_sub(now);
        time as f64 / 1e9 * f64::from(self.per_second.get())
    }

    /// Returns true if the bucket was overdrawn and `settle_debt` has not cleared that state yet.
    fn has_debt(&self) -> bool {
        self.debt_until.load(Ordering::Relaxed) > 0
    }

    /// Clears the overdrawn state if refills have covered the overdrawn tokens, and otherwise returns the remaining
    /// wait. Tokens that accrued while the bucket was overdrawn are discarded.
    fn settle_debt(&self, now: u64) -> Result<(), Duration> {
        let until = self.debt_until.load(Ordering::Relaxed);
        if until > now {
            return Err(Duration::from_nanos(until - now));
        }

        // Only the thread whose compare-and-swap succeeds discards the tokens.
        if until > 0 && self.debt_until.compare_exchange(until, 0, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
            let since = (now - until) as f64 / 1e9 * f64::from(self.per_second.get());
            // A refilled bucket has nothing to discard, and counting its tokens could take its only one.
            if since < f64::from(self.burst.get()) {
                self.discard_tokens(self.available_tokens().saturating_sub(since as u32));
            }
        }

        Ok(())
    }

    /// Removes tokens without admitting anything.
    fn discard_tokens(&self, units: u32) {
        if let Some(units) = NonZeroU32::new(units) {
            let _taken = self.limiter.check_n(units);
        }
    }

    /// Returns the number of available tokens. The check itself consumes one token, which is not included.
    fn available_tokens(&self) -> u32 {
        self.limiter.check().map_or(0, |left| left.remaining_burst_capacity())
    }

    /// Returns the number of tokens that remain.
    fn take(&self, n: NonZeroU32, clock: &MonotonicClock) -> Result<u32, Duration> {
        // `n` is at most the burst size, so `check_n` cannot report insufficient capacity.
        let outcome =
            self.limiter.check_n(n).map_or(Ok(0), |outcome| outcome.map(|left| left.remaining_burst_capacity()));
        self.last_remaining.store(*outcome.as_ref().unwrap_or(&0), Ordering::Relaxed);
        outcome.map_err(|not_until| not_until.wait_time_from(clock.now()))
    }
}

/// Returns the burst size: the given percentage of the rate, and at least 1.
fn burst_size(per_second: NonZeroU32, burst_percent: u32) -> NonZeroU32 {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_debt_that_was_covered_long_ago_does_not_take_the_only_token() {
        let State::Limited(bucket) = State::new(Share::from_limit(1), 10) else { panic!("no limit") };
        bucket.add_debt(1.0, 0);
        assert_eq!(bucket.settle_debt(3_000_000_000), Ok(()));
        assert_eq!(bucket.take(NonZeroU32::MIN, &MonotonicClock), Ok(0));
    }

    /// Refills so slowly that time plays no part.
    fn limiter_with_tokens(tokens: u32) -> ShareLimiter {
        let burst = NonZeroU32::new(tokens).expect("tokens");
        let State::Limited(bucket) = State::new(Share::from_limit(tokens), 100) else { panic!("no limit") };
        let quota = Quota::per_hour(NonZeroU32::MIN).allow_burst(burst);
        let limiter = RateLimiter::direct_with_clock(quota, MonotonicClock).with_middleware();
        let state = ArcSwap::from_pointee(State::Limited(Bucket { limiter, ..bucket }));
        ShareLimiter { state, ..ShareLimiter::new(Share::from_limit(0), 100) }
    }

    #[test]
    fn threads_that_use_credit_admit_exactly_the_available_tokens() {
        for threads in [1, 2, CREDIT_DIVISOR] {
            let limiter = limiter_with_tokens(10_000);
            let mut admitted = 0;
            let mut rounds = 0;
            while limiter.charge(1).is_ok() {
                let credit = limiter.credit().expect("a limit");
                (0..threads).for_each(|_| limiter.force_charge(credit));
                admitted = admitted + 1 + threads * credit;
                rounds += 1;
            }

            assert_eq!((admitted, limiter.debt(), limiter.credit()), (10_000, 0.0, Some(0)), "{threads} threads");
            assert!(rounds < 300, "{rounds}");
        }
    }

    #[test]
    fn a_debt_or_a_new_share_ends_the_credit() {
        let changes: [fn(&ShareLimiter); 2] =
            [|limiter| limiter.force_charge(100_000), |limiter| limiter.set(Share::from_limit(10))];
        for change in changes {
            let limiter = limiter_with_tokens(3_201);
            assert_eq!((limiter.charge(1), limiter.credit()), (Ok(()), Some(100)));
            change(&limiter);
            assert_eq!(limiter.credit(), Some(0));
        }
        assert_eq!(ShareLimiter::new(Share::from_limit(0), 100).credit(), None);
    }

    #[test]
    fn low_priority_work_leaves_most_of_the_burst() {
        let limiter = ShareLimiter::new(Share::from_limit(80), 100);
        let admitted = (0..1_000).filter(|_| limiter.charge_low_priority().is_ok()).count();
        assert!(admitted >= 10, "{admitted}");
        assert_eq!(limiter.charge(60), Ok(()));
    }

    #[test]
    fn low_priority_work_slows_down_on_a_busy_node_but_does_not_stop() {
        let State::Limited(bucket) = State::new(Share::from_limit(1_000), 10) else { panic!("no limit") };
        let pause_ms = |remaining, spent| bucket.low_priority_pause(remaining, spent).as_millis();
        assert_eq!([pause_ms(Ok(99), 799), pause_ms(Ok(80), 799), pause_ms(Ok(99), 800)], [0, 20, 50]);
        assert_eq!(pause_ms(Err(Duration::from_secs(1)), 0), 5_000);
    }
}
