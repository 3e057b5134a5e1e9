//! Tracks this node's share of the cluster-wide rate limits. It applies the grants that come with each lease renewal,
//! reports demand, and delegates the connection and subscription limits to [`CapacityShare`].
//!
//! The `quota` crate divides the limits among the nodes, and the `admission` crate enforces the share.

use crate::quota::capacity_share::CapacityShare;
use parking_lot::Mutex;
use rollcall_admission::{Admission, Share};
use rollcall_contracts::{
    CapacityLimit, InstanceRate, LevelUse, LimitView, OfCapacities, OfRates, QuotaBoard, QuotaGranted, QuotaPart,
    QuotaShare, QuotaUse, QuotaView,
};
use std::{
    num::NonZeroU32,
    sync::Arc,
    time::{Duration, Instant},
};

/// Minimum period over which demand is measured. In a shorter one, a few requests would look like a high rate.
const COUNTED_FOR: Duration = Duration::from_millis(400);
/// This node's share of each cluster-wide rate limit, per second; 0 without a limit.
const GRANT: &str = "rollcall_quota_grant_per_second";
const DEMAND: &str = "rollcall_quota_demand_per_second";
const OWED: &str = "rollcall_quota_owed";

/// This node's share of all cluster-wide limits.
pub(crate) struct NodeQuota {
    admission: Arc<Admission>,
    /// The cluster-wide rate limits from this node's configuration. 0 means unlimited.
    limits: OfRates<u32>,
    burst_percent: u32,
    state: Mutex<State>,
    levels: CapacityShare,
}

struct State {
    rates: OfRates<Part>,
    /// Every node's share of each rate limit, as of the last grant.
    parts: OfRates<Vec<QuotaPart>>,
    /// Every node's share of the connection and subscription limits, as of the last grant.
    level_parts: OfCapacities<Vec<QuotaPart>>,
    since: Instant,
}

/// This node's share of one rate limit, and the demand for it.
#[derive(Clone, Copy)]
struct Part {
    in_force: Share,
    /// The equal share, which applies if the leader does not divide this limit.
    even: Share,
    is_even: bool,
    /// The total number of requested units at the start of the current window.
    asked: u64,
    demand: u32,
}

impl NodeQuota {
    /// Creates a quota that admits nothing under a configured limit until the first grant.
    pub(crate) fn new(
        limits: OfRates<u32>,
        burst_percent: u32,
        even: OfRates<Share>,
        admission: Arc<Admission>,
        levels: CapacityShare,
    ) -> Self {
        use metrics::{Unit, describe_gauge};
        let what = "this node's share of each cluster-wide rate limit, per second; 0 without a limit";
        describe_gauge!(GRANT, Unit::Count, what);
        describe_gauge!(DEMAND, Unit::Count, "units per second requested on this node, whether admitted or not");
        describe_gauge!(
            OWED,
            Unit::Count,
            "deliveries in excess of this node's quota; it admits no new messages until this returns to 0"
        );
        let mut even = even.into_iter();
        let rates = limits.map(|limit| Part {
            in_force: if limit > 0 { Share::NoGrant } else { Share::Unlimited },
            even: even.next().unwrap_or(Share::NoGrant),
            is_even: false,
            asked: 0,
            demand: 0,
        });
        for (rate, part) in InstanceRate::ALL.into_iter().zip(&rates) {
            put_in_force(&admission, rate, part.in_force);
        }
        let (parts, level_parts) = (OfRates::default(), OfCapacities::default());
        let state = State { rates, parts, level_parts, since: Instant::now() };
        NodeQuota { admission, limits, burst_percent, state: Mutex::new(state), levels }
    }

    /// Updates the equal shares and applies those that are in use.
    pub(crate) fn set_even(&self, even: OfRates<Share>, of_levels: OfCapacities<u32>) {
        self.levels.set_even(of_levels);
        let mut state = self.state.lock();
        for ((rate, part), even) in InstanceRate::ALL.into_iter().zip(&mut state.rates).zip(even) {
            part.even = even;
            if part.is_even {
                self.put(rate, part, even);
            }
        }
    }

    /// Sets the share of one rate. Returns true if it changed.
    fn put(&self, rate: InstanceRate, part: &mut Part, share: Share) -> bool {
        if part.in_force == share {
            return false;
        }
        part.in_force = share;
        put_in_force(&self.admission, rate, share);
        true
    }

    /// Returns the rates that have a limit.
    fn limited<'s>(&self, state: &'s mut State) -> impl Iterator<Item = (InstanceRate, &'s mut Part)> {
        let rates = InstanceRate::ALL.into_iter().zip(&mut state.rates);
        rates.zip(self.limits).filter(|(_, limit)| *limit > 0).map(|(rate, _)| rate)
    }

    fn asked(&self, rate: InstanceRate) -> u64 {
        match rate {
            InstanceRate::Messages => self.admission.messages_asked(),
            InstanceRate::Packets(packets) => self.admission.packets_asked(packets),
        }
    }
}

fn put_in_force(admission: &Admission, rate: InstanceRate, share: Share) {
    match rate {
        InstanceRate::Messages => admission.set_message_share(share),
        InstanceRate::Packets(packets) => admission.set_packet_share(packets, share),
    }
    metrics::gauge!(GRANT, "rate" => rate.name()).set(f64::from(rate_of(share)));
}

impl QuotaShare for NodeQuota {
    fn report(&self) -> OfRates<Option<QuotaUse>> {
        let mut state = self.state.lock();
        let counted_for = state.since.elapsed();
        if counted_for >= COUNTED_FOR {
            state.since = Instant::now();
            for (rate, part) in self.limited(&mut state) {
                let asked = self.asked(rate);
                let a_second = u128::from(asked - part.asked) * 1_000 / counted_for.as_millis().max(1);
                part.demand = u32::try_from(a_second).unwrap_or(u32::MAX);
                part.asked = asked;
                metrics::gauge!(DEMAND, "rate" => rate.name()).set(f64::from(part.demand));
            }
        }
        metrics::gauge!(OWED).set(self.admission.messages_owed());
        let mut said = OfRates::default();
        for ((said, part), limit) in said.iter_mut().zip(&state.rates).zip(self.limits) {
            *said = (limit > 0).then(|| QuotaUse { in_use: rate_of(part.in_force), demand: part.demand });
        }
        said
    }

    fn report_capacities(&self) -> OfCapacities<LevelUse> {
        self.levels.report()
    }

    fn apply_grant(&self, grant: QuotaGranted) -> bool {
        let mut granted = grant.rates.into_iter();
        let mut state = self.state.lock();
        let mut soon = self.levels.apply_grant(grant.at_a_time);
        for ((rate, part), limit) in InstanceRate::ALL.into_iter().zip(&mut state.rates).zip(self.limits) {
            let granted = granted.next().flatten();
            if limit == 0 {
                continue;
            }
            part.is_even = granted.is_none();
            let share = match granted.map(NonZeroU32::new) {
                Some(Some(per_second)) => Share::PerSecond(per_second),
                Some(None) => Share::NoGrant,
                None => part.even,
            };
            // Without a grant, the node sends its next heartbeat early to request one.
            soon |= self.put(rate, part, share) || share == Share::NoGrant;
        }
        (state.parts, state.level_parts) = (grant.parts, grant.level_parts);
        soon
    }

    fn is_starved(&self) -> bool {
        self.levels.is_starved() || self.limited(&mut self.state.lock()).any(|(_, part)| rate_of(part.in_force) == 0)
    }

    fn revoke(&self) {
        self.levels.revoke();
        for (rate, part) in self.limited(&mut self.state.lock()) {
            part.is_even = false;
            self.put(rate, part, Share::NoGrant);
        }
    }
}

impl QuotaBoard for NodeQuota {
    fn view(&self) -> QuotaView {
        let state = self.state.lock();
        let rates = InstanceRate::ALL.into_iter().zip(self.limits).zip(&state.parts);
        let rates = rates.map(|((rate, limit), parts)| LimitView { name: rate.limit(), limit, parts: parts.clone() });
        let levels = CapacityLimit::ALL.into_iter().zip(self.levels.limits()).zip(&state.level_parts);
        let levels =
            levels.map(|((level, limit), parts)| LimitView { name: level.name(), limit, parts: parts.clone() });
        QuotaView { burst_percent: self.burst_percent, limits: rates.chain(levels).collect() }
    }
}

fn rate_of(share: Share) -> u32 {
    match share {
        Share::PerSecond(per_second) => per_second.get(),
        Share::NoGrant | Share::Unlimited => 0,
    }
}
