//! Tracks this node's share of the cluster-wide limits on connections and subscriptions. It applies the grants that
//! come with each lease renewal, and reports usage and demand.
//!
//! The `quota` crate divides the limits among the nodes, and the broker enforces the share.

use parking_lot::Mutex;
use rollcall_broker::InstanceLimits;
use rollcall_contracts::{CapacityLimit, LevelUse, OfCapacities};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Minimum period over which demand is measured.
const COUNTED_FOR: Duration = Duration::from_millis(400);
/// The node requests this multiple of its recent demand, because more requests arrive before the next grant.
const ROOM_FOR: u32 = 2;
/// The node requests at least one extra slot for this long after the last request, because a rejected client will
/// retry.
const LATELY: Duration = Duration::from_secs(5);
/// A starting node waits for at most this many grants to get capacity. It then serves even with a share of zero.
const ANSWERS_WAITED_FOR: u32 = 20;

/// This node's share of the cluster-wide connection and subscription limits.
pub(crate) struct CapacityShare {
    usage: Arc<InstanceLimits>,
    /// The cluster-wide limits from this node's configuration. 0 means unlimited.
    limits: OfCapacities<u32>,
    state: Mutex<State>,
}

struct State {
    levels: OfCapacities<Part>,
    since: Instant,
    /// The number of grants received since the lease began.
    answers: u32,
}

/// This node's share of one limit, and the demand for it.
#[derive(Clone, Copy)]
struct Part {
    at_most: u32,
    /// The equal share, which applies if the leader does not divide this limit.
    even: u32,
    is_even: bool,
    /// The total number of requests at the start of the current window.
    before: u64,
    asked: u32,
    /// The end of the last window in which a request arrived.
    asked_at: Instant,
}

impl CapacityShare {
    /// Creates a share that admits nothing under a configured limit until the first grant.
    pub(crate) fn new(limits: OfCapacities<u32>, even: OfCapacities<u32>, usage: Arc<InstanceLimits>) -> Self {
        let now = Instant::now();
        let levels = even.map(|even| Part { at_most: 0, even, is_even: false, before: 0, asked: 0, asked_at: now });
        let state = Mutex::new(State { levels, since: now, answers: 0 });
        let levels = CapacityShare { usage, limits, state };
        levels.put_in_force(&levels.state.lock());
        levels
    }

    /// Updates the equal shares and applies those that are in use.
    pub(crate) fn set_even(&self, even: OfCapacities<u32>) {
        let mut state = self.state.lock();
        for (part, even) in state.levels.iter_mut().zip(even) {
            part.even = even;
            if part.is_even {
                part.at_most = even;
            }
        }
        self.put_in_force(&state);
    }

    /// Returns the configured cluster-wide limits.
    pub(crate) fn limits(&self) -> OfCapacities<u32> {
        self.limits
    }

    pub(crate) fn report(&self) -> OfCapacities<LevelUse> {
        let mut state = self.state.lock();
        let counted = state.since.elapsed() >= COUNTED_FOR;
        if counted {
            state.since = Instant::now();
        }
        let mut said = OfCapacities::default();
        for (place, level) in CapacityLimit::ALL.into_iter().enumerate() {
            let (held, asked) = self.usage.instance_use(level);
            let part = &mut state.levels[place];
            if counted {
                let came = u32::try_from(asked - part.before).unwrap_or(u32::MAX);
                if came > 0 {
                    part.asked_at = Instant::now();
                }
                let one_more = u32::from(part.asked > 0 && part.asked_at.elapsed() < LATELY);
                (part.asked, part.before) = (came.saturating_mul(ROOM_FOR).max(one_more), asked);
            }
            let held = u32::try_from(held).unwrap_or(u32::MAX);
            let at_most = if self.limits[place] > 0 { part.at_most } else { 0 };
            said[place] = LevelUse { at_most, held, asked: part.asked };
        }
        said
    }

    /// Applies a grant. Returns true if the node should send its next heartbeat early, because a share changed or it
    /// still awaits capacity.
    pub(crate) fn apply_grant(&self, granted: OfCapacities<Option<u32>>) -> bool {
        let mut state = self.state.lock();
        state.answers = state.answers.saturating_add(1);
        let mut changed = false;
        for (part, granted) in state.levels.iter_mut().zip(granted) {
            let at_most = granted.unwrap_or(part.even);
            changed |= part.at_most != at_most;
            (part.at_most, part.is_even) = (at_most, granted.is_none());
        }
        self.put_in_force(&state);
        changed || self.lacks(&state)
    }

    /// Returns true if the node is starting and still awaits capacity.
    pub(crate) fn is_starved(&self) -> bool {
        self.lacks(&self.state.lock())
    }

    /// Revokes all grants when the lease ends.
    pub(crate) fn revoke(&self) {
        let mut state = self.state.lock();
        state.answers = 0;
        state.levels.iter_mut().for_each(|part| (part.at_most, part.is_even) = (0, false));
        self.put_in_force(&state);
    }

    fn lacks(&self, state: &State) -> bool {
        let lacks = |(part, limit): (&Part, &u32)| *limit > 0 && part.at_most == 0;
        state.answers < ANSWERS_WAITED_FOR && state.levels.iter().zip(&self.limits).any(lacks)
    }

    fn put_in_force(&self, state: &State) {
        let most = |place: usize| match self.limits[place] {
            0 => usize::MAX,
            _ => state.levels[place].at_most as usize,
        };
        self.usage.set_shares(most(0), most(1));
    }
}
