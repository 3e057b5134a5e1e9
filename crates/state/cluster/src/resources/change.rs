//! Changes to resources. A single change is a batch of one. All replicas must use the same limits.

use super::{ResourceContent, ResourceKey, Resources, StoredResource};
use crate::Condition;
use rollcall_types::{ClusterTime, formats};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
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
    pub(crate) fn key(&self) -> &ResourceKey {
        match self {
            ResourceChange::Put(put) => &put.key,
            ResourceChange::Delete(key) => key,
        }
    }

    pub(crate) fn as_put(&self) -> Option<&ResourcePut> {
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
    pub(crate) fn puts(&self) -> impl Iterator<Item = &ResourcePut> {
        self.0.iter().filter_map(|(_, change)| change.as_put())
    }

    pub(crate) fn format_version(&self) -> u8 {
        self.puts().map(|put| put.content.format_version()).max().unwrap_or(formats::MIN_SERVING_FORMAT)
    }

    /// Returns the affected kinds, for the audit log.
    pub(crate) fn kinds(&self) -> String {
        let mut kinds: Vec<&str> = self.0.iter().map(|(_, change)| change.key().kind.as_str()).collect();
        kinds.sort_unstable();
        kinds.dedup();
        kinds.join(", ")
    }

    /// Describes the changes for the audit log. All replicas must write the same text, so it depends on the format.
    pub(crate) fn summary(&self, format: u8) -> String {
        let puts = self.puts().count();
        let mut summary = format!("{puts} put, {} deleted", self.0.len() - puts);
        if format >= formats::AUDITED_BATCH_NAMES {
            summary.extend(self.0.iter().map(|(_, change)| {
                let action = if change.as_put().is_some() { "put" } else { "deleted" };
                format!("; {action} {}/{}", change.key().kind, change.key().name)
            }));
        }

        summary
    }
}

impl Resources {
    /// Applies a change without any check.
    pub fn apply(&mut self, change: ResourceChange, now: ClusterTime) {
        let set = Arc::make_mut(self.0.entry(change.key().kind.clone()).or_default());
        set.revision = set.revision.saturating_add(1);
        match change {
            ResourceChange::Put(ResourcePut { key, content, .. }) => {
                let tag = tag(set.revision, now);
                let revision = set.revision;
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
