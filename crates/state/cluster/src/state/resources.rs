//! Checks a batch of resource changes against its preconditions and the limits, and applies it.

use crate::{
    ClusterOutcome, ClusterRefusal, RESOURCE_BATCH_MAX, RESOURCE_BYTES_MAX, RESOURCE_USES_MAX, RESOURCES_PER_KIND_MAX,
    ResourceBatch, ResourceKey, ResourcePut, Resources,
    state::{ChangeResult, limit_reached},
};
use rollcall_types::ClusterTime;
use std::collections::BTreeMap;

/// The new content of each resource in a batch, or `None` for a deletion.
type Pending<'b> = BTreeMap<&'b ResourceKey, Option<&'b ResourcePut>>;

impl Resources {
    pub(crate) fn apply_batch(&mut self, batch: ResourceBatch, time: ClusterTime) -> ChangeResult {
        self.check(&batch)?;
        let mut outcome = ClusterOutcome::Unchanged;
        for (_, change) in batch.0 {
            let stored = self.get(change.key()).map(|stored| &stored.content);
            if stored != change.as_put().map(|put| &put.content) {
                self.apply(change, time);
                outcome = ClusterOutcome::Done;
            }
        }

        Ok(outcome)
    }

    fn check(&self, batch: &ResourceBatch) -> Result<(), ClusterRefusal> {
        if batch.0.len() > RESOURCE_BATCH_MAX {
            return Err(limit_reached(RESOURCE_BATCH_MAX));
        }

        if batch.puts().map(|put| put.content.body.0.len()).sum::<usize>() > RESOURCE_BYTES_MAX
            || batch.puts().any(|put| put.content.uses.len() > RESOURCE_USES_MAX)
        {
            return Err(ClusterRefusal::ResourceTooLarge);
        }

        let mut pending = Pending::new();
        for (only_if, change) in &batch.0 {
            let stored = self.get(change.key());
            if !only_if.is_met_by(stored.map(|stored| stored.tag)) {
                return Err(ClusterRefusal::ConditionFailed);
            }

            if stored.is_none() && change.as_put().is_none() {
                return Err(ClusterRefusal::UnknownResource);
            }

            if pending.insert(change.key(), change.as_put()).is_some() {
                return Err(ClusterRefusal::ResourceRepeated { key: change.key().clone() });
            }
        }

        self.check_counts(&pending)?;
        self.check_uses(&pending)
    }

    /// Only additions are limited, so a kind that is above a lowered limit can still be edited.
    fn check_counts(&self, pending: &Pending<'_>) -> Result<(), ClusterRefusal> {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for (key, _) in pending.iter().filter(|(_, put)| put.is_none()) {
            let count = counts.entry(&key.kind).or_insert_with(|| self.count(&key.kind));
            *count = count.saturating_sub(1);
        }

        for put in pending.values().flatten().filter(|put| self.get(&put.key).is_none()) {
            let count = counts.entry(&put.key.kind).or_insert_with(|| self.count(&put.key.kind));
            *count += 1;
            let limit = usize::try_from(put.count_max).unwrap_or(usize::MAX).min(RESOURCES_PER_KIND_MAX);
            if *count > limit {
                return Err(limit_reached(limit));
            }
        }

        Ok(())
    }

    fn check_uses(&self, pending: &Pending<'_>) -> Result<(), ClusterRefusal> {
        let will_exist = |key: &ResourceKey| pending.get(key).map_or_else(|| self.get(key).is_some(), Option::is_some);
        let mut needed = pending.values().flatten().flat_map(|put| &put.content.uses);
        if let Some(missing) = needed.find(|used| !will_exist(used)) {
            return Err(ClusterRefusal::UsedResourceMissing { key: missing.clone() });
        }

        if pending.values().all(Option::is_some) {
            return Ok(());
        }

        let is_deleted = |key: &ResourceKey| pending.get(key).is_some_and(Option::is_none);
        let mut untouched = self.iter().filter(|(key, _)| !pending.contains_key(key));
        match untouched.find(|(_, stored)| stored.content.uses.iter().any(is_deleted)) {
            Some((by, _)) => Err(ClusterRefusal::ResourceInUse { by }),
            None => Ok(()),
        }
    }
}
