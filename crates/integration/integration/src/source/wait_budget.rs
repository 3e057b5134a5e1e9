//! Decides how long a source may delay other clients for a congested subscriber. All amounts are seconds.
//!
//! Each subscriber has a balance: waits lower it, and fast consumption raises it. Debts also come out of one budget for
//! all subscribers, and the source waits while a debt is smaller than the rest of that budget. A slow subscriber thus
//! leaves about half of it to the next one, and the delays of many cannot add up.

use rollcall_types::ClientId;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

const BUDGET_MAX_S: f64 = 6.0;
/// The budget grows by this fraction of the elapsed time, which covers subscribers that are about equally fast.
const REFILL_RATE: f64 = 0.25;
/// A subscriber that consumes this many messages a second keeps its balance.
const BREAK_EVEN_RATE: f64 = 500.0;
const BALANCE_MAX_S: f64 = 1.0;
/// Once per period, balances move toward zero, where they are forgotten. This lets a slow subscriber show that it has recovered.
const DECAY_PERIOD: Duration = Duration::from_secs(5);
const DECAY_RATE: f64 = 0.1;

pub(super) struct WaitBudget {
    left: f64,
    balances: BTreeMap<ClientId, f64>,
    /// These subscribers have used up the budget. The refill repays only the debts of the others.
    exhausted: BTreeSet<ClientId>,
    refilled_at: Instant,
    decayed_at: Instant,
}

impl WaitBudget {
    pub(super) fn new(now: Instant) -> Self {
        WaitBudget {
            left: BUDGET_MAX_S,
            balances: BTreeMap::new(),
            exhausted: BTreeSet::new(),
            refilled_at: now,
            decayed_at: now,
        }
    }

    pub(super) fn knows(&self, subscriber: &ClientId) -> bool {
        self.balances.contains_key(subscriber)
    }

    pub(super) fn covers(&self, subscriber: &ClientId) -> bool {
        self.balances.get(subscriber).is_none_or(|balance| balance + self.left > 0.0)
    }

    pub(super) fn advance(&mut self, now: Instant) {
        let refill = (now - self.refilled_at).as_secs_f64() * REFILL_RATE;
        self.left = (self.left + refill).min(BUDGET_MAX_S);
        self.exhausted.retain(|id| self.balances.get(id).is_some_and(|balance| *balance < 0.0));

        for (id, balance) in &mut self.balances {
            if *balance < 0.0 && !self.exhausted.contains(id) {
                *balance = (*balance + refill).min(0.0);
            }
        }

        self.refilled_at = now;
        if now - self.decayed_at >= DECAY_PERIOD {
            let step = (now - self.decayed_at).as_secs_f64() * DECAY_RATE;
            self.balances.retain(|_, balance| balance.abs() > step);
            self.balances.values_mut().for_each(|balance| *balance -= step.copysign(*balance));
            self.decayed_at = now;
        }
    }

    /// Accounts for one wait, given the messages that each congested subscriber has consumed during it.
    pub(super) fn record_wait(&mut self, waited: Duration, consumed: &[(&ClientId, u64)], delays_others: bool) {
        let waited = waited.as_secs_f64();
        let mut new_debts = BTreeMap::new();
        for &(subscriber, messages) in consumed {
            let before = self.balances.get(subscriber).copied().unwrap_or_default();
            let gain = match messages as f64 / BREAK_EVEN_RATE - waited {
                // Even without the refill, this offsets delaying others for `REFILL_RATE` of the time.
                gain if !delays_others => gain.max(waited * REFILL_RATE / (1.0 - REFILL_RATE)),
                // Otherwise a subscriber just below the rate would delay the others for minutes.
                gain if gain < 0.0 && before <= 0.0 => -waited,
                gain => gain,
            };

            let after = (before + gain).clamp(-BUDGET_MAX_S, BALANCE_MAX_S);
            if self.covers(subscriber) {
                new_debts.insert(subscriber, before.min(0.0) - after.min(0.0));
            }

            self.balances.insert(subscriber.clone(), after);
        }

        // The subscribers have shared the wait, so it is charged once.
        let charge = new_debts.values().copied().reduce(f64::max).unwrap_or_default();
        self.left = (self.left - charge).clamp(0.0, BUDGET_MAX_S);

        for subscriber in new_debts.into_keys() {
            // With a smaller debt it would take each refill, and leave nothing for a healthy subscriber.
            if !self.covers(subscriber) {
                self.balances.insert(subscriber.clone(), -BUDGET_MAX_S);
                self.exhausted.insert(subscriber.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLL: Duration = Duration::from_millis(10);
    const MINUTE_MS: u64 = 60_000;

    /// Waits for a subscriber while the budget covers it, for up to a minute. Returns the milliseconds.
    fn wait(budget: &mut WaitBudget, subscriber: usize, per_poll: u64) -> u64 {
        let id = ClientId::new(&subscriber.to_string()).unwrap();
        let mut waited_ms = 0;
        while budget.covers(&id) && waited_ms < MINUTE_MS {
            budget.advance(budget.refilled_at + POLL);
            budget.record_wait(POLL, &[(&id, per_poll)], true);
            waited_ms += POLL.as_millis() as u64;
        }

        waited_ms
    }

    #[test]
    fn the_delays_of_slow_subscribers_do_not_add_up_and_a_fast_one_stays_covered() {
        let mut budget = WaitBudget::new(Instant::now());
        assert!((3_900..4_200).contains(&wait(&mut budget, 0, 4)));
        assert!((1..50).map(|slow| wait(&mut budget, slow, 0)).sum::<u64>() < 5_500);
        assert_eq!(wait(&mut budget, 50, 6), MINUTE_MS);
    }

    #[test]
    fn subscribers_that_stay_slow_leave_the_budget_to_a_new_one() {
        let mut budget = WaitBudget::new(Instant::now());
        for turn in 0..30_000 {
            budget.advance(budget.refilled_at + POLL);
            wait(&mut budget, turn % 50, 0);
        }
        assert!(wait(&mut budget, 50, 0) > 2_500);
    }

    #[test]
    fn a_slow_subscriber_gets_short_waits_until_it_recovers_and_is_then_forgotten() {
        let mut budget = WaitBudget::new(Instant::now());
        let waits = [0, 0, 0, 0, 0, 10].map(|per_poll| {
            budget.advance(budget.refilled_at + DECAY_PERIOD);
            wait(&mut budget, 0, per_poll)
        });
        assert!(matches!(waits, [.., 250..400, MINUTE_MS]), "{waits:?}");

        budget.advance(budget.refilled_at + Duration::from_millis(MINUTE_MS));
        assert!(budget.balances.is_empty());
    }
}
