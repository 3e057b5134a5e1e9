//! Decides when a record that the target keeps refusing becomes a dead letter.
//!
//! A target that is down may refuse every record. So the time between two refusals counts only if the target accepted
//! another record in between.

use std::{collections::HashMap, time::Duration};
use tokio::time::Instant;

const REFUSED_TIME_MAX: Duration = Duration::from_secs(60);
/// How long one accepted record shows that the target works.
const ACCEPTANCE_VALIDITY: Duration = Duration::from_secs(15);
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
}

impl RefusalPolicy {
    pub(super) fn delivered(&mut self, key: u64) {
        self.consecutive.remove(&key);
    }

    /// Notes a refusal in a retry. Returns true if the record becomes a dead letter.
    pub(super) fn gives_up(&mut self, key: u64, refusals: &mut Refusals, now: Instant) -> bool {
        let last = refusals.last.replace((self.batch, now));
        let Some((accepted_in, accepted_at)) = self.accepted else { return false };
        if let Some((_, refused_at)) = last.filter(|(refused_in, _)| *refused_in < accepted_in) {
            refusals.counted += (now - refused_at).min(ACCEPTANCE_VALIDITY);
        }
        let consecutive = self.consecutive.get(&key).copied().unwrap_or_default();
        let is_failing_key = consecutive >= CONSECUTIVE_MAX && now - accepted_at < ACCEPTANCE_VALIDITY;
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
        }
        self.batch += 1;
    }
}
