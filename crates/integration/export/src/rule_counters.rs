//! Counts what each rule does with the messages on its topics, on this node.

use metrics::{Counter, Unit, counter, describe_counter};
use parking_lot::{Mutex, RwLock};
use rollcall_resources::integration::{RuleCounts, RuleOutput};
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

pub(crate) const HISTORY_SKIPPED: &str = "rollcall_history_skipped_total";
const RULE_FAILURES: &str = "rollcall_rule_failures_total";
const RULE_MESSAGES: &str = "rollcall_rule_messages_total";

pub fn describe_metrics() {
    describe_counter!(HISTORY_SKIPPED, Unit::Count, "messages that the history skipped so as not to delay them");
    describe_counter!(RULE_MESSAGES, Unit::Count, "messages on a rule's topics by result: matched, filtered or failed");
    describe_counter!(
        RULE_FAILURES,
        Unit::Count,
        "messages that a rule skipped after an error or above the work limit, by rule"
    );
}

#[derive(Clone, Copy)]
pub(crate) enum RuleResult {
    Matched,
    Filtered,
    Failed,
}

impl RuleResult {
    pub(crate) fn of<E>(output: &Result<RuleOutput, E>) -> Self {
        match output {
            Ok(RuleOutput::Filtered) => RuleResult::Filtered,
            Ok(RuleOutput::Partial(..)) | Err(_) => RuleResult::Failed,
            Ok(_) => RuleResult::Matched,
        }
    }
}

/// A count and its metric for each [`RuleResult`], and the last error. A metric can be neither read nor reset.
struct Counters([(AtomicU64, Counter); 3], Mutex<Option<(u64, String)>>);

impl Counters {
    fn new(rule: &str) -> Self {
        let metric = |result: &'static str| counter!(RULE_MESSAGES, "rule" => rule.to_owned(), "result" => result);
        Counters(["matched", "filtered", "failed"].map(|result| (AtomicU64::new(0), metric(result))), Mutex::default())
    }

    fn increment(&self, result: RuleResult) {
        let (count, metric) = &self.0[result as usize];
        count.fetch_add(1, Ordering::Relaxed);
        metric.increment(1);
    }

    fn counts(&self) -> RuleCounts {
        let [matched, filtered, failed] = self.0.each_ref().map(|(count, _)| count.load(Ordering::Relaxed));
        RuleCounts { matched, filtered, failed, last_error: self.1.lock().clone() }
    }
}

/// The counters are kept by name, because a change of one rule compiles all rules again.
#[derive(Default)]
pub struct RuleCounters(RwLock<BTreeMap<String, Counters>>);

impl RuleCounters {
    /// Takes the exclusive lock only for a rule's first message.
    pub(crate) fn record(&self, rule: &str, result: RuleResult) {
        if let Some(counters) = self.0.read().get(rule) {
            counters.increment(result);
            return;
        }
        self.0.write().entry(rule.to_owned()).or_insert_with(|| Counters::new(rule)).increment(result);
    }

    /// Keeps the cause of a failure that has been counted, and returns the number of the rule's failures.
    pub(crate) fn record_error(&self, rule: &str, unix_ms: u64, cause: String) -> u64 {
        counter!(RULE_FAILURES, "rule" => rule.to_owned()).increment(1);
        self.0.read().get(rule).map_or(0, |counters| {
            *counters.1.lock() = Some((unix_ms, cause));
            counters.0[RuleResult::Failed as usize].0.load(Ordering::Relaxed)
        })
    }

    #[must_use]
    pub fn counts(&self) -> BTreeMap<String, RuleCounts> {
        self.0.read().iter().map(|(rule, counters)| (rule.clone(), counters.counts())).collect()
    }

    /// Removes the counters of deleted rules, so that a new rule with the same name starts at 0.
    pub fn retain(&self, exists: impl Fn(&str) -> bool) {
        let all_exist = self.0.read().keys().all(|rule| exists(rule));
        if !all_exist {
            self.0.write().retain(|rule, _| exists(rule));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_has_its_own_counts_until_it_is_deleted() {
        let counters = RuleCounters::default();
        for (output, times) in [(Ok(RuleOutput::Unchanged), 3), (Ok(RuleOutput::Filtered), 2), (Err(()), 1)] {
            (0..times).for_each(|_| counters.record("hot", RuleResult::of(&output)));
        }

        counters.record("deleted", RuleResult::Matched);
        counters.retain(|rule| rule == "hot");
        assert_eq!(counters.record_error("hot", 7, "why".to_owned()), 1);

        let last_error = Some((7, "why".to_owned()));
        let expected =
            BTreeMap::from([("hot".to_owned(), RuleCounts { matched: 3, filtered: 2, failed: 1, last_error })]);
        assert_eq!(counters.counts(), expected);
    }
}
