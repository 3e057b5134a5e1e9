//! Decides when a record that the target keeps refusing becomes a dead letter.
//!
//! A target that is down may refuse every record. So the time between two refusals counts only if the target accepted
//! another record in between.

use std::{collections::HashMap, time::Duration};
use tokio::time::Instant;

const REFUSED_TIME_MAX: Duration = Duration::from_secs(60);
/// How long one accepted record shows that the target works.
pub(super) const ACCEPTANCE_VALIDITY: Duration = Duration::from_secs(15);
/// After this many consecutive dead letters, a key's records get a single retry. Otherwise a device whose records all
/// fail would lose one a minute, and its backlog would fill the read-ahead.
const CONSECUTIVE_MAX: u8 = 2;
const KEYS_MAX: usize = 100_000;

/// The refusals of one record.
#[derive(Default)]
pub(super) struct Refusals {
    /// The number of the last batch in which it was refused, and the time.
    last: Option<(u64, Instant)>,
    counted: Duration,
}

#[derive(Default)]
pub(super) struct RefusalPolicy {
    batch: u64,
    /// The number of the last finished batch with a delivered record, and the time.
    accepted: Option<(u64, Instant)>,
    /// The number of consecutive dead letters, by key.
    consecutive: HashMap<u64, u8>,
    /// Another key has started to fail since the last delivery.
    suspects_outage: bool,
    /// The last count of another loop's deliveries on the same connection, and its time.
    elsewhere: Option<(u64, Instant)>,
}

impl RefusalPolicy {
    pub(super) fn delivered(&mut self, key: u64) {
        // A removal hashes the key even if the map is empty.
        if !self.consecutive.is_empty() {
            self.consecutive.remove(&key);
        }
    }

    /// Treats another loop's new deliveries as an accepted batch, at the earliest time at which they can have happened.
    pub(super) fn observe_connection(&mut self, delivered: u64, now: Instant) {
        if let Some((before, counted_at)) = self.elsewhere.replace((delivered, now))
            && delivered > before
        {
            self.finish_batch(true, counted_at);
        }
    }

    /// Notes a failure that is not in a retry.
    pub(super) fn failed(&mut self, key: u64) {
        self.suspects_outage |= !self.consecutive.contains_key(&key);
    }

    /// Notes a refusal in a retry. Returns true if the record becomes a dead letter.
    pub(super) fn gives_up(&mut self, key: u64, refusals: &mut Refusals, now: Instant) -> bool {
        let last = refusals.last.replace((self.batch, now));
        let Some((accepted_in, accepted_at)) = self.accepted else { return false };
        if let Some((_, refused_at)) = last.filter(|(refused_in, _)| *refused_in < accepted_in) {
            refusals.counted += (now - refused_at).min(ACCEPTANCE_VALIDITY);
        }

        let consecutive = self.consecutive.get(&key).copied().unwrap_or_default();
        let is_failing_key =
            consecutive >= CONSECUTIVE_MAX && !self.suspects_outage && now - accepted_at < ACCEPTANCE_VALIDITY;
        if !is_failing_key && refusals.counted < REFUSED_TIME_MAX {
            return false;
        }

        if self.consecutive.len() >= KEYS_MAX {
            self.consecutive.clear();
        }

        self.consecutive.insert(key, consecutive.saturating_add(1));
        true
    }

    pub(super) fn finish_batch(&mut self, has_delivered: bool, now: Instant) {
        if has_delivered {
            self.accepted = Some((self.batch, now));
            self.suspects_outage = false;
        }
        self.batch += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_deliveries_on_the_same_connection_lead_to_a_dead_letter() {
        for (per_retry, expected) in [(0, None), (1, Some(6))] {
            let mut policy = RefusalPolicy::default();
            let mut refusals = Refusals::default();
            let start = Instant::now();
            let last_retry = (0..20_u64).find(|&retry| {
                let now = start + Duration::from_secs(10 * retry);
                policy.observe_connection(5 + per_retry * retry, now);
                let gives_up = policy.gives_up(1, &mut refusals, now);
                policy.finish_batch(false, now);
                gives_up
            });

            assert_eq!(last_retry, expected);
        }
    }

    #[test]
    fn a_failing_key_gets_no_dead_letter_while_other_keys_fail_too() {
        let mut policy = RefusalPolicy::default();
        let now = Instant::now();
        policy.consecutive.insert(1, CONSECUTIVE_MAX);
        for (failed_key, gives_up) in [(2, false), (1, true)] {
            policy.finish_batch(true, now);
            policy.failed(failed_key);
            policy.finish_batch(false, now);
            assert_eq!(policy.gives_up(1, &mut Refusals::default(), now), gives_up);
        }
    }
}
