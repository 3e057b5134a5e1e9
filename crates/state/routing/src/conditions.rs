//! The compiled `$where` conditions of subscriptions.

use rollcall_expression::{Condition, SyntaxError};
use rollcall_types::ConditionId;
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

/// The cache is not pruned while it has fewer entries than this.
const PRUNE_MIN: usize = 64;

#[derive(Debug)]
pub struct SubscriptionCondition {
    pub id: ConditionId,
    pub text: Arc<str>,
    /// No message passes a condition that does not parse. A SUBSCRIBE with such a condition is rejected.
    pub parsed: Result<Condition, SyntaxError>,
}

/// Decides whether one message passes a condition.
pub trait ConditionCheck {
    fn passes(&self, condition: &Arc<SubscriptionCondition>) -> bool;

    /// Returns `None` if the condition is too expensive to evaluate now. [`Self::passes`] then returns false.
    fn try_evaluate(&self, condition: &Arc<SubscriptionCondition>) -> Option<bool> {
        Some(self.passes(condition))
    }

    /// Evaluates the condition whatever it costs.
    fn evaluate_now(&self, condition: &Arc<SubscriptionCondition>) -> bool {
        self.passes(condition)
    }

    /// Returns true if any condition was too expensive. A caller that needs all results must then return without any
    /// effect, such as advancing a round robin.
    fn is_incomplete(&self) -> bool {
        false
    }
}

/// Passes every condition, to find all subscriptions that a message on a topic could reach.
pub struct IgnoreConditions;

/// Compiles each text once, because a fleet often has the same condition on many subscriptions.
#[derive(Clone, Debug, Default)]
pub struct ConditionCache {
    by_id: BTreeMap<ConditionId, Weak<SubscriptionCondition>>,
    /// Unused entries are removed when the cache reaches this size.
    prune_at: usize,
}

impl ConditionCache {
    pub fn compile(&mut self, text: &str) -> Arc<SubscriptionCondition> {
        let id = ConditionId::of(text);
        if let Some(compiled) = self.by_id.get(&id).and_then(Weak::upgrade) {
            return compiled;
        }

        if self.by_id.len() >= self.prune_at {
            self.by_id.retain(|_, compiled| compiled.strong_count() > 0);
            self.prune_at = PRUNE_MIN.max(2 * self.by_id.len());
        }

        let compiled = Arc::new(SubscriptionCondition { id, text: text.into(), parsed: Condition::parse(text) });
        self.by_id.insert(id, Arc::downgrade(&compiled));
        compiled
    }
}

impl ConditionCheck for IgnoreConditions {
    fn passes(&self, _: &Arc<SubscriptionCondition>) -> bool {
        true
    }
}

impl PartialEq for SubscriptionCondition {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl Eq for SubscriptionCondition {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_shares_conditions_in_use_and_forgets_the_others() {
        let mut cache = ConditionCache::default();
        let used = cache.compile("a = 1");
        (0..10_000).for_each(|number| drop(cache.compile(&format!("b = {number}"))));
        assert!(Arc::ptr_eq(&used, &cache.compile("a = 1")));
        assert!(cache.by_id.len() <= PRUNE_MIN, "{}", cache.by_id.len());
    }
}
