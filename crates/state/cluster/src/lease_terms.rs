//! The lease duration and the timeouts and intervals derived from it.

/// The shortest lease. With a shorter one, the safety margin would not cover the pauses of a busy machine.
pub const LEASE_MS_MIN: u32 = 250;
/// The longest lease. With a longer one, clock drift alone would use more than half of the safety margin.
pub const LEASE_MS_MAX: u32 = 25_000;
/// The maximum time that the leader waits after a lease expires before it retires the incarnation. The limit ensures
/// that a dead node is detected within the lease duration plus one second.
pub const MARGIN_MS_MAX: u64 = 500;
/// The maximum difference between the clock rates of two machines, in thousandths.
pub const CLOCK_RATE_ERROR_PER_MILLE: u64 = 10;
/// The maximum rounding error from reading two clocks in whole milliseconds.
pub const CLOCK_GRANULARITY_MS: u64 = 2;

const MARGIN_DIVISOR: u64 = 5;
const HEARTBEATS_PER_LEASE: u64 = 10;
const TICKS_PER_LEASE: u64 = 40;
const TICK_MS_MAX: u64 = 100;
const UNRESPONSIVE_DIVISOR: u64 = 4;

/// A validated lease duration and the timings derived from it. The cluster state ([`crate::Liveness`]) determines which
/// duration is in effect.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct LeaseTerms {
    lease_ms: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("lease_ms must be between {LEASE_MS_MIN} and {LEASE_MS_MAX}, but is {0}")]
pub struct LeaseTermsError(u32);

impl LeaseTerms {
    pub fn new(lease_ms: u32) -> Result<Self, LeaseTermsError> {
        if (LEASE_MS_MIN..=LEASE_MS_MAX).contains(&lease_ms) {
            Ok(LeaseTerms { lease_ms })
        } else {
            Err(LeaseTermsError(lease_ms))
        }
    }

    /// Returns how long a node may serve after sending its last acknowledged heartbeat.
    #[must_use]
    pub fn lease_ms(self) -> u64 {
        u64::from(self.lease_ms)
    }

    /// Returns the safety margin that the leader waits after the lease: a fifth of the lease, at most
    /// [`MARGIN_MS_MAX`]. It covers clock drift and the time that a node needs to close its sockets.
    #[must_use]
    pub fn margin_ms(self) -> u64 {
        (self.lease_ms() / MARGIN_DIVISOR).min(MARGIN_MS_MAX)
    }

    /// Returns how long after receiving a node's last heartbeat the leader may retire its incarnation.
    #[must_use]
    pub fn retire_after_ms(self) -> u64 {
        self.lease_ms() + self.margin_ms()
    }

    /// Returns how long a node has to close its listeners and sockets after its lease expired. This time is part of the
    /// leader's safety margin.
    #[must_use]
    pub fn closing_ms(self) -> u64 {
        let rates = (self.lease_ms() * CLOCK_RATE_ERROR_PER_MILLE).div_ceil(1_000);
        self.margin_ms().saturating_sub(rates + CLOCK_GRANULARITY_MS)
    }

    #[must_use]
    pub fn heartbeat_interval_ms(self) -> u64 {
        self.lease_ms() / HEARTBEATS_PER_LEASE
    }

    #[must_use]
    pub fn tick_interval_ms(self) -> u64 {
        (self.lease_ms() / TICKS_PER_LEASE).min(TICK_MS_MAX)
    }

    /// Returns how long the leader waits for a heartbeat before it records in the cluster group's log that the node is
    /// unresponsive. By then two heartbeats are missing.
    #[must_use]
    pub fn unresponsive_after_ms(self) -> u64 {
        self.lease_ms() / UNRESPONSIVE_DIVISOR
    }
}
