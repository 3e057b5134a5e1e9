//! Orders resource changes into log entries, so that every reference is valid after each of them.

use super::resources::PlannedResources;
use rollcall_cluster::{
    Condition, RESOURCE_BATCH_MAX, RESOURCE_BYTES_MAX, ResourceBatch, ResourceChange, ResourceKey, Resources,
};
use rollcall_resources::{ResourceKind as _, SinkKind, SourceKind};
use std::{cmp::Reverse, collections::BTreeSet};

/// Longer than any chain of references between kinds.
const DEPTH_MAX: usize = 4;

/// Returns the batches, and the deletions that must wait until the sinks have delivered their records.
pub(super) fn split(stored: &Resources, planned: &PlannedResources) -> (Vec<ResourceBatch>, ResourceBatch) {
    let unchanged =
        |key: &ResourceKey| stored.get(key).map_or(Condition::Absent, |one| Condition::Tagged(vec![one.tag]));
    let delete = |key: &ResourceKey| (unchanged(key), ResourceChange::Delete(key.clone()));

    let sinks = planned.deletions.iter().filter(|key| key.kind == SinkKind::PATH);
    let draining: BTreeSet<_> = sinks.flat_map(|key| uses(stored, key).chain([key])).collect();
    let (late, mut early): (Vec<_>, Vec<_>) = planned.deletions.iter().partition(|key| draining.contains(key));
    early.sort_by_cached_key(|key| Reverse(depth(stored, key, DEPTH_MAX)));

    // A source starts to publish at once, so it comes after the rules unless a sink needs it.
    let used: BTreeSet<_> = planned.puts.iter().flat_map(|put| &put.content.uses).collect();
    let is_last = |key: &ResourceKey| key.kind == SourceKind::PATH && !used.contains(key);
    let mut puts = planned.puts.clone();
    puts.sort_by_cached_key(|put| (is_last(&put.key), depth(&planned.result, &put.key, DEPTH_MAX)));
    let puts = puts.into_iter().map(|mut put| {
        // The plan has checked the final count. Until the deletions follow, it is higher.
        let count = stored.count(&put.key.kind).max(put.count_max as usize) + planned.deletions.len();
        put.count_max = u32::try_from(count).unwrap_or(u32::MAX);
        (unchanged(&put.key), ResourceChange::Put(put))
    });
    (pack(puts.chain(early.into_iter().map(delete))), ResourceBatch(late.into_iter().map(delete).collect()))
}

fn uses<'r>(all: &'r Resources, key: &ResourceKey) -> impl Iterator<Item = &'r ResourceKey> + use<'r> {
    all.get(key).into_iter().flat_map(|stored| &stored.content.uses)
}

/// Returns the length of the longest chain of references from a resource.
fn depth(all: &Resources, key: &ResourceKey, limit: usize) -> usize {
    let Some(limit) = limit.checked_sub(1) else { return 0 };
    uses(all, key).map(|used| depth(all, used, limit) + 1).max().unwrap_or(0)
}

fn pack(changes: impl Iterator<Item = (Condition, ResourceChange)>) -> Vec<ResourceBatch> {
    let mut batches = Vec::<ResourceBatch>::new();
    let mut total = 0;
    for change in changes {
        let bytes = if let ResourceChange::Put(put) = &change.1 { put.content.body.0.len() } else { 0 };
        total += bytes;
        match batches.last_mut() {
            Some(batch) if batch.0.len() < RESOURCE_BATCH_MAX && total <= RESOURCE_BYTES_MAX => batch.0.push(change),
            _ => {
                batches.push(ResourceBatch(vec![change]));
                total = bytes;
            }
        }
    }

    batches
}
