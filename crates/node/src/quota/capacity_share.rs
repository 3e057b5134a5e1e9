//! This node's part of what the instance has only so many of at a time, its connections and subscriptions: what its lease
//! brings, and how many are there and asked for.
//!
//! What does not belong here: who gets how many (`quota`), heartbeats (`controller`), refusing (`broker`).

use parking_lot::Mutex;
use rollcall_broker::InstanceLimits;
use rollcall_contracts::{CapacityLimit, LevelUse, OfCapacities};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// What was asked for is counted over this time at least.
const COUNTED_FOR: Duration = Duration::from_millis(400);
/// Room is asked for this many times what came lately: until the next answer more come.
const ROOM_FOR: u32 = 2;
/// For so long after somebody came, room for one more is asked for: a client that was refused comes again.
const LATELY: Duration = Duration::from_secs(5);
/// A node that begins waits for so many answers at most until there is room; then it serves, though it lets nobody in.
const ANSWERS_WAITED_FOR: u32 = 20;

/// See the module.
pub(crate) struct CapacityShare {
    usage: Arc<InstanceLimits>,
    /// The instance's limits as this node is configured; 0: none.
    limits: OfCapacities<u32>,
    state: Mutex<State>,
}

struct State {
    levels: OfCapacities<Part>,
    since: Instant,
    /// Answers since the lease began.
    answers: u32,
}

/// Of one level.
#[derive(Clone, Copy)]
struct Part {
    at_most: u32,
    /// An even part, for a leader that shares nothing out.
    even: u32,
    /// The even part is in force.
    is_even: bool,
    /// How many had been asked for when it was last looked at.
    before: u64,
    asked: u32,
    /// When somebody came last.
    asked_at: Instant,
}

impl CapacityShare {
    /// Where there is a limit, nobody is let in before the first grant.
    pub(crate) fn new(limits: OfCapacities<u32>, even: OfCapacities<u32>, usage: Arc<InstanceLimits>) -> Self {
        let now = Instant::now();
        let levels = even.map(|even| Part { at_most: 0, even, is_even: false, before: 0, asked: 0, asked_at: now });
        let state = Mutex::new(State { levels, since: now, answers: 0 });
        let levels = CapacityShare { usage, limits, state };
        levels.put_in_force(&levels.state.lock());
        levels
    }

    /// The even parts are others from now on.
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

    /// The instance's limits, by level.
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

    /// True when the leader is to hear soon what became of it.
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

    /// Whether it begins and there is no room yet.
    pub(crate) fn is_starved(&self) -> bool {
        self.lacks(&self.state.lock())
    }

    /// The lease is over, and so are the grants.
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
