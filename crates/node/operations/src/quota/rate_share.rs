//! Tracks this node's share of the cluster-wide rate limits. The leader assigns the share with each lease renewal, and
//! this node reports its demand. [`CapacityShare`] handles the connection and subscription limits.
//!
//! The `quota` crate divides the limits among the nodes, and the `admission` crate enforces the share.

use crate::quota::capacity_share::CapacityShare;
use parking_lot::Mutex;
use rollcall_admission::{Admission, Share};
use rollcall_contracts::{
    CapacityLimit, CapacityUsage, InstanceRate, LimitView, NodeQuotaShare, PerCapacity, PerRate, QuotaGranted,
    QuotaInspector, QuotaShare, QuotaView, RateUsage,
};
use std::{
    num::NonZeroU32,
    sync::Arc,
    time::{Duration, Instant},
};

/// Minimum period over which demand is measured. In a shorter one, a few requests would look like a high rate.
const DEMAND_WINDOW: Duration = Duration::from_millis(400);
/// This node's share of each cluster-wide rate limit, per second; 0 without a limit.
const GRANT: &str = "rollcall_quota_grant_per_second";
const DEMAND: &str = "rollcall_quota_demand_per_second";
const DEBT: &str = "rollcall_quota_owed";

/// This node's share of all cluster-wide limits.
pub struct NodeQuota {
    admission: Arc<Admission>,
    /// The cluster-wide rate limits from this node's configuration. 0 means unlimited.
    limits: PerRate<u32>,
    burst_percent: u32,
    state: Mutex<State>,
    capacities: CapacityShare,
}

struct State {
    rates: PerRate<RateState>,
    /// Every node's share of each rate limit, as last reported by the leader.
    rate_shares: PerRate<Vec<NodeQuotaShare>>,
    /// Every node's share of the connection and subscription limits, as last reported by the leader.
    capacity_shares: PerCapacity<Vec<NodeQuotaShare>>,
    window_start: Instant,
}

/// This node's share of one rate limit, and the demand for it.
#[derive(Clone, Copy)]
struct RateState {
    current_share: Share,
    /// This node's share if the limit is split equally among the nodes. It applies if the leader assigns no share.
    equal_share: Share,
    uses_equal_share: bool,
    /// The total amount that clients had requested under this rate limit when the current period of demand measurement
    /// began.
    requests_at_window_start: u64,
    demand: u32,
}

impl NodeQuota {
    /// Creates this node's quota. For each configured limit, the node's share is zero until the first quota update from
    /// the leader.
    pub fn new(
        limits: PerRate<u32>,
        burst_percent: u32,
        even: PerRate<Share>,
        admission: Arc<Admission>,
        capacities: CapacityShare,
    ) -> Self {
        use metrics::{Unit, describe_gauge};

        let what = "this node's share of each cluster-wide rate limit, per second; 0 without a limit";
        describe_gauge!(GRANT, Unit::Count, what);
        describe_gauge!(DEMAND, Unit::Count, "units per second requested on this node, whether admitted or not");
        describe_gauge!(
            DEBT,
            Unit::Count,
            "deliveries in excess of this node's quota; it admits no new messages until this returns to 0"
        );

        let mut even = even.into_iter();
        let rates = limits.map(|limit| RateState {
            current_share: if limit > 0 { Share::NoGrant } else { Share::Unlimited },
            equal_share: even.next().unwrap_or(Share::NoGrant),
            uses_equal_share: false,
            requests_at_window_start: 0,
            demand: 0,
        });

        for (rate, part) in InstanceRate::ALL.into_iter().zip(&rates) {
            enforce_share(&admission, rate, part.current_share);
        }

        let rate_shares = PerRate::default();
        let capacity_shares = PerCapacity::default();
        let state = State { rates, rate_shares, capacity_shares, window_start: Instant::now() };
        NodeQuota { admission, limits, burst_percent, state: Mutex::new(state), capacities }
    }

    /// Updates this node's equal share of each limit, and enforces it for the limits for which the leader has assigned
    /// no share.
    pub(crate) fn set_equal_shares(&self, even: PerRate<Share>, of_levels: PerCapacity<u32>) {
        self.capacities.set_equal_shares(of_levels);
        let mut state = self.state.lock();
        for ((rate, part), even) in InstanceRate::ALL.into_iter().zip(&mut state.rates).zip(even) {
            part.equal_share = even;
            if part.uses_equal_share {
                self.set_share(rate, part, even);
            }
        }
    }

    /// Sets the share of one rate. Returns true if it changed.
    fn set_share(&self, rate: InstanceRate, part: &mut RateState, share: Share) -> bool {
        if part.current_share == share {
            return false;
        }
        part.current_share = share;
        enforce_share(&self.admission, rate, share);
        true
    }

    /// Returns the rates that have a limit.
    fn limited_rates<'s>(&self, state: &'s mut State) -> impl Iterator<Item = (InstanceRate, &'s mut RateState)> {
        let rates = InstanceRate::ALL.into_iter().zip(&mut state.rates);
        rates.zip(self.limits).filter(|(_, limit)| *limit > 0).map(|(rate, _)| rate)
    }

    fn total_requested(&self, rate: InstanceRate) -> u64 {
        match rate {
            InstanceRate::Messages => self.admission.messages_requested(),
            InstanceRate::Packets(packets) => self.admission.packets_requested(packets),
        }
    }
}

fn enforce_share(admission: &Admission, rate: InstanceRate, share: Share) {
    match rate {
        InstanceRate::Messages => admission.set_message_share(share),
        InstanceRate::Packets(packets) => admission.set_packet_share(packets, share),
    }
    metrics::gauge!(GRANT, "rate" => rate.name()).set(f64::from(units_per_second(share)));
}

impl QuotaShare for NodeQuota {
    fn report(&self) -> PerRate<Option<RateUsage>> {
        let mut state = self.state.lock();
        let counted_for = state.window_start.elapsed();
        if counted_for >= DEMAND_WINDOW {
            state.window_start = Instant::now();
            for (rate, part) in self.limited_rates(&mut state) {
                let asked = self.total_requested(rate);
                let a_second =
                    u128::from(asked - part.requests_at_window_start) * 1_000 / counted_for.as_millis().max(1);
                part.demand = u32::try_from(a_second).unwrap_or(u32::MAX);
                part.requests_at_window_start = asked;
                metrics::gauge!(DEMAND, "rate" => rate.name()).set(f64::from(part.demand));
            }
        }

        metrics::gauge!(DEBT).set(self.admission.message_debt());
        let mut said = PerRate::default();
        for ((said, part), limit) in said.iter_mut().zip(&state.rates).zip(self.limits) {
            *said =
                (limit > 0).then(|| RateUsage { in_use: units_per_second(part.current_share), demand: part.demand });
        }

        said
    }

    fn report_capacities(&self) -> PerCapacity<CapacityUsage> {
        self.capacities.report()
    }

    fn apply_grant(&self, grant: QuotaGranted) -> bool {
        let mut granted = grant.rates.into_iter();
        let mut state = self.state.lock();
        let mut soon = self.capacities.apply_grant(grant.capacities);
        for ((rate, part), limit) in InstanceRate::ALL.into_iter().zip(&mut state.rates).zip(self.limits) {
            let granted = granted.next().flatten();
            if limit == 0 {
                continue;
            }

            part.uses_equal_share = granted.is_none();

            let share = match granted.map(NonZeroU32::new) {
                Some(Some(per_second)) => Share::PerSecond(per_second),
                Some(None) => Share::NoGrant,
                None => part.equal_share,
            };

            // If its share of a rate limit is zero, the node sends its next heartbeat early to request a share.
            soon |= self.set_share(rate, part, share) || share == Share::NoGrant;
        }

        state.rate_shares = grant.rate_shares;
        state.capacity_shares = grant.capacity_shares;
        soon
    }

    fn is_starved(&self) -> bool {
        self.capacities.is_starved()
            || self.limited_rates(&mut self.state.lock()).any(|(_, part)| units_per_second(part.current_share) == 0)
    }

    fn revoke(&self) {
        self.capacities.revoke();
        for (rate, part) in self.limited_rates(&mut self.state.lock()) {
            part.uses_equal_share = false;
            self.set_share(rate, part, Share::NoGrant);
        }
    }
}

impl QuotaInspector for NodeQuota {
    fn view(&self) -> QuotaView {
        let state = self.state.lock();
        let rates = InstanceRate::ALL.into_iter().zip(self.limits).zip(&state.rate_shares);
        let rates =
            rates.map(|((rate, limit), parts)| LimitView { name: rate.config_key(), limit, shares: parts.clone() });
        let levels = CapacityLimit::ALL.into_iter().zip(self.capacities.limits()).zip(&state.capacity_shares);
        let levels =
            levels.map(|((level, limit), parts)| LimitView { name: level.name(), limit, shares: parts.clone() });
        QuotaView { burst_percent: self.burst_percent, limits: rates.chain(levels).collect() }
    }
}

fn units_per_second(share: Share) -> u32 {
    match share {
        Share::PerSecond(per_second) => per_second.get(),
        Share::NoGrant | Share::Unlimited => 0,
    }
}
