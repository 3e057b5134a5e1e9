//! Keeps space in a sink's spool for healthy records. The nodes share the last quarter of the limit, and neither failing
//! keys nor failures of rules may use it.

use super::{
    Exporter,
    usage::{SinkKey, SinkProgress},
};
use crate::planned::{IfFull, PlannedExports};
use rollcall_inbox::{SpoolId, counted_bytes};
use rollcall_resources::integration::{CompiledSink, WhenFull, decode_record};
use rollcall_types::Record;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

const LAST_PART_DIVISOR: u64 = 4;
/// The nodes together may always have this fraction of the limit unreported, so that a spool fills completely.
const UNREPORTED_DIVISOR: u64 = 32;
/// Lets one burst fill a small spool.
const UNREPORTED_BYTES_MIN: u64 = 1 << 20;

impl Exporter {
    /// Returns true if the sink has no space for this record, which is the output of a rule.
    pub(super) fn is_full_for(&self, name: &str, sink: &CompiledSink, record: &Record, if_full: IfFull) -> bool {
        if if_full == IfFull::Overdraw {
            return self.is_full(name, sink, true);
        }

        let mut usage = self.usage.lock();
        let limit = self.share_of(name, &mut usage).min(sink.spool_bytes_max);
        let used = usage.of_sink(name);
        if !is_near(used, limit) {
            return false;
        }

        if used >= limit || is_share_used(used, usage.unreported(name), limit, usage.nodes) {
            return true;
        }

        let failing = usage.failing_keys.get(name).filter(|keys| !keys.is_empty()).cloned();
        drop(usage);
        if failing.is_none() && !sink.is_republish() {
            return false;
        }

        match SinkKey::of(sink, record.clone()) {
            Some(key) => {
                failing.is_some_and(|keys| keys.contains(&key) || keys.contains(&SinkKey::of_publisher(record)))
            }
            // It would become a dead letter.
            None => sink.is_republish(),
        }
    }

    /// Returns true if the sink has space for the dead letter of a message for which a rule has failed.
    pub(super) fn keeps_rule_failure(&self, name: &str, sink: &CompiledSink, record: &Record) -> bool {
        let limit = self.spool_limit(name, sink);
        let usage = self.usage.lock();
        // The other nodes may have as much unreported as this one.
        let elsewhere = usage.unreported(name) * usage.nodes.saturating_sub(1);
        !is_near(usage.of_sink(name) + elsewhere + u64::from(counted_bytes(&record.message)), limit)
    }

    /// Returns the backpressure from the republish sinks of these records, from 0 to 1000. A slow subscriber would slow a
    /// direct publisher down, so it must not just fill the spool. If the waiting topics are known, only they get any.
    pub fn republish_pressure(&self, planned: &PlannedExports) -> u32 {
        let sinks = self.sinks.load();
        let mut highest = 0;
        for records in planned.exports.chunk_by(|one, next| one.spools == next.spools) {
            for spool in &records[0].spools {
                let SpoolId::Sink(name) = spool else { continue };
                let is_paced = |sink: &&Arc<CompiledSink>| {
                    sink.is_republish() && sink.enabled && sink.when_full == WhenFull::Reject
                };
                let Some(sink) = sinks.get(name).filter(is_paced) else { continue };

                let mut usage = self.usage.lock();
                let limit = self.share_of(name, &mut usage).min(sink.spool_bytes_max);
                let used = usage.of_sink(name);
                if pressure(used, limit) <= highest {
                    continue;
                }

                let backlog = used.saturating_sub(usage.progress(name).dead_bytes);
                let waiting = usage
                    .failing_keys
                    .get(name)
                    .filter(|keys| matches!(keys.first(), Some(SinkKey::Target(_))))
                    .cloned();

                drop(usage);
                let mut keys = records.iter().filter_map(|one| SinkKey::of(sink, decode_record(&one.record)?));
                if waiting.is_none_or(|waiting| keys.any(|key| waiting.contains(&key))) {
                    highest = highest.max(pressure(backlog, limit));
                }
            }
        }

        highest
    }

    /// Returns true if the sink is full, at least for its failing keys.
    #[must_use]
    pub fn is_full_for_any_key(&self, name: &str, sink: &CompiledSink) -> bool {
        let limit = self.spool_limit(name, sink);
        let usage = self.usage.lock();
        let used = usage.of_sink(name);
        used >= limit || (is_near(used, limit) && usage.failing_keys.get(name).is_some_and(|keys| !keys.is_empty()))
    }

    #[must_use]
    pub fn progress(&self, name: &str) -> SinkProgress {
        self.usage.lock().progress(name)
    }

    /// Sets, for each sink, the keys that may not use the last quarter of its limit.
    pub fn set_failing_keys(&self, keys: BTreeMap<Arc<str>, Arc<BTreeSet<SinkKey>>>) {
        self.usage.lock().failing_keys = keys;
    }
}

/// Rises from half of the limit to its last quarter, which rejects the records of waiting topics.
fn pressure(used: u64, limit: u64) -> u32 {
    (used.saturating_sub(limit / 2).saturating_mul(1000) / (limit / LAST_PART_DIVISOR).max(1)).min(1000) as u32
}

fn is_near(used: u64, limit: u64) -> bool {
    used >= limit - limit / LAST_PART_DIVISOR
}

/// Returns true if this node has used up its share of the remaining space. `used` includes `unreported`.
fn is_share_used(used: u64, unreported: u64, limit: u64, nodes: u64) -> bool {
    let remaining = limit.saturating_sub(used - unreported).max(limit / UNREPORTED_DIVISOR);
    is_near(used, limit) && unreported >= (remaining / nodes.max(1)).max(UNREPORTED_BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_pressure_is_highest_before_records_are_rejected() {
        assert_eq!([0, 400, 500, 600, 900].map(|used| pressure(used, 800)), [0, 0, 500, 1000, 1000]);
    }

    #[test]
    fn a_flood_through_three_nodes_ends_close_to_the_limit() {
        let limit = 1024 * MIB;
        let mut stored = 0;
        let mut queues = [0_u64; 3];
        for _ in 0..200 {
            for queued in &mut queues {
                while *queued < 128 * MIB
                    && stored + *queued < limit
                    && !is_share_used(stored + *queued, *queued, limit, 3)
                {
                    *queued += MIB;
                }
            }

            stored += queues.iter().map(|queued| (*queued).min(4 * MIB)).sum::<u64>();
            queues = queues.map(|queued| queued.saturating_sub(4 * MIB));
        }
        assert!((limit..limit + limit / 32).contains(&stored), "{stored}");
    }

    #[test]
    fn a_burst_fits_a_spool_that_is_far_from_full_or_small_or_on_one_node() {
        for (burst, limit, nodes) in [(700 * MIB, 1024 * MIB, 9), (MIB - 1, MIB, 3), (63 * MIB, 64 * MIB, 1)] {
            assert!(!is_share_used(burst, burst, limit, nodes));
        }
    }
}
