//! Checks and applies changes to resources. A single change is a batch of one. All replicas must use the same limits.

use super::{RESOURCES_FORMAT, ResourceContent, ResourceKey, Resources, StoredResource};
use crate::{ClusterOutcome, ClusterRefusal, ClusterState, Condition, state::limit_reached};
use rollcall_types::ClusterTime;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};
use xxhash_rust::xxh3::xxh3_64;

/// The maximum total size of the bodies in one change or batch, which is one log entry.
pub const RESOURCE_BYTES_MAX: usize = 512 << 10;
/// The upper bound of [`ResourcePut::count_max`].
pub const RESOURCES_PER_KIND_MAX: usize = 100_000;
/// The maximum number of resources that one resource may use.
pub const RESOURCE_USES_MAX: usize = 100;
/// The maximum number of changes in a batch.
pub const RESOURCE_BATCH_MAX: usize = 1_000;

/// Adds or replaces a resource.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ResourcePut {
    pub key: ResourceKey,
    pub content: ResourceContent,
    /// The kind's limit. It is part of the command, so that replicas of different releases decide alike.
    pub count_max: u32,
}

/// One change of a batch. This type is stored: add variants only at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ResourceChange {
    Put(ResourcePut),
    Delete(ResourceKey),
}

impl ResourceChange {
    fn key(&self) -> &ResourceKey {
        match self {
            ResourceChange::Put(put) => &put.key,
            ResourceChange::Delete(key) => key,
        }
    }

    fn as_put(&self) -> Option<&ResourcePut> {
        match self {
            ResourceChange::Put(put) => Some(put),
            ResourceChange::Delete(_) => None,
        }
    }
}

/// Changes that take effect together or not at all, each with its precondition. Limits and `uses` are checked against
/// the result, so the order of the changes only determines their revisions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ResourceBatch(pub Vec<(Condition, ResourceChange)>);

impl From<ResourceChange> for ResourceBatch {
    fn from(change: ResourceChange) -> Self {
        ResourceBatch(vec![(Condition::Always, change)])
    }
}

impl ResourceBatch {
    fn puts(&self) -> impl Iterator<Item = &ResourcePut> {
        self.0.iter().filter_map(|(_, change)| change.as_put())
    }

    pub(crate) fn format_version(&self) -> u8 {
        self.puts().map(|put| put.content.format_version()).max().unwrap_or(RESOURCES_FORMAT)
    }

    /// Returns the affected kinds, for the audit log.
    pub(crate) fn kinds(&self) -> String {
        let mut kinds: Vec<&str> = self.0.iter().map(|(_, change)| change.key().kind.as_str()).collect();
        kinds.sort_unstable();
        kinds.dedup();
        kinds.join(", ")
    }

    /// Returns the number of changes, for the audit log.
    pub(crate) fn summary(&self) -> String {
        let puts = self.puts().count();
        format!("{puts} put, {} deleted", self.0.len() - puts)
    }
}

/// The new content of each resource in a batch, or `None` for a deletion.
type Pending<'b> = BTreeMap<&'b ResourceKey, Option<&'b ResourcePut>>;

impl ClusterState {
    pub(crate) fn change_resources(&mut self, batch: ResourceBatch) -> Result<ClusterOutcome, ClusterRefusal> {
        self.ensure_format_adopted(batch.format_version())?;
        self.resources.check(&batch)?;
        let mut outcome = ClusterOutcome::Unchanged;
        for (_, change) in batch.0 {
            let stored = self.resources.get(change.key()).map(|stored| &stored.content);
            if stored != change.as_put().map(|put| &put.content) {
                self.resources.apply(change, self.time);
                outcome = ClusterOutcome::Done;
            }
        }
        Ok(outcome)
    }
}

impl Resources {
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

    fn apply(&mut self, change: ResourceChange, now: ClusterTime) {
        let set = Arc::make_mut(self.0.entry(change.key().kind.clone()).or_default());
        set.revision = set.revision.saturating_add(1);
        match change {
            ResourceChange::Put(ResourcePut { key, content, .. }) => {
                let (tag, revision) = (tag(set.revision, now), set.revision);
                set.by_name.insert(key.name, StoredResource { content, tag, revision });
            }
            ResourceChange::Delete(key) => _ = set.by_name.remove(&key.name),
        }
    }
}

/// The tag does not depend on the body, because a reader could otherwise test guesses of a secret against it. The time
/// distinguishes revisions that are assigned again after a restore.
fn tag(revision: u64, now: ClusterTime) -> u64 {
    xxh3_64([revision.to_le_bytes(), now.0.to_le_bytes()].as_flattened())
}
