//! Tracks this node's share of the cluster-wide limits on connections and subscriptions. It applies the grants that
//! come with each lease renewal, and reports usage and demand.
//!
//! The `quota` crate divides the limits among the nodes, and the broker enforces the share.

use parking_lot::Mutex;
use rollcall_broker::InstanceLimits;
use rollcall_contracts::{CapacityLimit, CapacityUsage, PerCapacity};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Minimum period over which demand is measured.
const DEMAND_WINDOW: Duration = Duration::from_millis(400);
/// The node requests this multiple of its recent demand, because more requests arrive before the next grant.
const DEMAND_MULTIPLIER: u32 = 2;
/// The node requests at least one extra slot for this long after the last request, because a rejected client will
/// retry.
const DEMAND_HOLD_TIME: Duration = Duration::from_secs(5);
/// A starting node waits for at most this many grants to get capacity. It then serves even with a share of zero.
const STARTUP_GRANTS_MAX: u32 = 20;

/// This node's share of the cluster-wide connection and subscription limits.
pub(crate) struct CapacityShare {
    usage: Arc<InstanceLimits>,
    /// The cluster-wide limits from this node's configuration. 0 means unlimited.
    limits: PerCapacity<u32>,
    state: Mutex<State>,
}

struct State {
    shares: PerCapacity<ShareState>,
    window_start: Instant,
    /// The number of grants received since the lease began.
    grants_received: u32,
}

/// This node's share of one limit, and the demand for it.
#[derive(Clone, Copy)]
struct ShareState {
    local_limit: u32,
    /// The equal share, which applies if the leader does not divide this limit.
    equal_share: u32,
    uses_equal_share: bool,
    /// The total number of requests at the start of the current window.
    requests_at_window_start: u64,
    demand: u32,
    /// The end of the last window in which a request arrived.
    last_request_at: Instant,
}

impl CapacityShare {
    /// Creates a share that admits nothing under a configured limit until the first grant.
    pub(crate) fn new(limits: PerCapacity<u32>, equal_share: PerCapacity<u32>, usage: Arc<InstanceLimits>) -> Self {
        let now = Instant::now();
        let shares = equal_share.map(|equal_share| ShareState {
            local_limit: 0,
            equal_share,
            uses_equal_share: false,
            requests_at_window_start: 0,
            demand: 0,
            last_request_at: now,
        });
        let state = Mutex::new(State { shares, window_start: now, grants_received: 0 });
        let shares = CapacityShare { usage, limits, state };
        shares.enforce(&shares.state.lock());
        shares
    }

    /// Updates the equal shares and applies those that are in use.
    pub(crate) fn set_equal_shares(&self, even: PerCapacity<u32>) {
        let mut state = self.state.lock();
        for (part, even) in state.shares.iter_mut().zip(even) {
            part.equal_share = even;
            if part.uses_equal_share {
                part.local_limit = even;
            }
        }
        self.enforce(&state);
    }

    /// Returns the configured cluster-wide limits.
    pub(crate) fn limits(&self) -> PerCapacity<u32> {
        self.limits
    }

    pub(crate) fn report(&self) -> PerCapacity<CapacityUsage> {
        let mut state = self.state.lock();
        let counted = state.window_start.elapsed() >= DEMAND_WINDOW;
        if counted {
            state.window_start = Instant::now();
        }
        let mut said = PerCapacity::default();
        for (place, level) in CapacityLimit::ALL.into_iter().enumerate() {
            let (held, asked) = self.usage.usage_and_demand(level);
            let part = &mut state.shares[place];
            if counted {
                let came = u32::try_from(asked - part.requests_at_window_start).unwrap_or(u32::MAX);
                if came > 0 {
                    part.last_request_at = Instant::now();
                }
                let one_more = u32::from(part.demand > 0 && part.last_request_at.elapsed() < DEMAND_HOLD_TIME);
                (part.demand, part.requests_at_window_start) =
                    (came.saturating_mul(DEMAND_MULTIPLIER).max(one_more), asked);
            }
            let held = u32::try_from(held).unwrap_or(u32::MAX);
            let local_limit = if self.limits[place] > 0 { part.local_limit } else { 0 };
            said[place] = CapacityUsage { local_limit, held, requested: part.demand };
        }
        said
    }

    /// Applies a grant. Returns true if the node should send its next heartbeat early, because a share changed or it
    /// still awaits capacity.
    pub(crate) fn apply_grant(&self, granted: PerCapacity<Option<u32>>) -> bool {
        let mut state = self.state.lock();
        state.grants_received = state.grants_received.saturating_add(1);
        let mut changed = false;
        for (part, granted) in state.shares.iter_mut().zip(granted) {
            let at_most = granted.unwrap_or(part.equal_share);
            changed |= part.local_limit != at_most;
            (part.local_limit, part.uses_equal_share) = (at_most, granted.is_none());
        }
        self.enforce(&state);
        changed || self.awaits_capacity(&state)
    }

    /// Returns true if the node is starting and still awaits capacity.
    pub(crate) fn is_starved(&self) -> bool {
        self.awaits_capacity(&self.state.lock())
    }

    /// Revokes all grants when the lease ends.
    pub(crate) fn revoke(&self) {
        let mut state = self.state.lock();
        state.grants_received = 0;
        state.shares.iter_mut().for_each(|part| (part.local_limit, part.uses_equal_share) = (0, false));
        self.enforce(&state);
    }

    fn awaits_capacity(&self, state: &State) -> bool {
        let lacks = |(part, limit): (&ShareState, &u32)| *limit > 0 && part.local_limit == 0;
        state.grants_received < STARTUP_GRANTS_MAX && state.shares.iter().zip(&self.limits).any(lacks)
    }

    fn enforce(&self, state: &State) {
        let most = |place: usize| match self.limits[place] {
            0 => usize::MAX,
            _ => state.shares[place].local_limit as usize,
        };
        self.usage.set_shares(most(0), most(1));
    }
}
