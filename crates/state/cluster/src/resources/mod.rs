//! Stores replicated resources: named JSON documents, grouped by kind. The state machine reads a body only to audit
//! limits, so a new kind needs no change here. These types are stored: do not add fields.

pub(crate) mod change;

use rollcall_types::formats;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ResourceKey {
    /// The kind's path in the management API, such as `enhancement-rules`.
    pub kind: String,
    pub name: String,
}

impl ResourceKey {
    #[must_use]
    pub fn new(kind: &str, name: &str) -> Self {
        ResourceKey { kind: kind.to_owned(), name: name.to_owned() }
    }
}

impl fmt::Display for ResourceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind, self.name)
    }
}

/// JSON text. `Debug` does not print it, because it may contain secrets.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ResourceBody(pub Arc<str>);

impl fmt::Debug for ResourceBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ResourceBody({} bytes)", self.0.len())
    }
}

/// A validated body, with the facts about it that the state machine needs.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct ResourceContent {
    pub body: ResourceBody,
    /// The resources that the body refers to. They cannot be deleted while it does.
    pub uses: BTreeSet<ResourceKey>,
    /// A format whose releases all understand the body.
    pub format: u8,
}

impl ResourceContent {
    /// Returns the format version that the cluster must have adopted to store this content.
    #[must_use]
    pub fn format_version(&self) -> u8 {
        self.format.max(formats::MIN_SERVING_FORMAT)
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct StoredResource {
    pub content: ResourceContent,
    /// Identifies this version of the resource, like an ETag.
    pub tag: u64,
    /// The revision of the kind at this resource's last change.
    pub revision: u64,
}

/// The resources of one kind.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct ResourceSet {
    revision: u64,
    by_name: BTreeMap<String, StoredResource>,
}

impl ResourceSet {
    /// Returns a counter that increases with every change to a resource of this kind.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    #[must_use]
    pub fn by_name(&self) -> &BTreeMap<String, StoredResource> {
        &self.by_name
    }

    /// Returns the resources ordered by their last change, oldest first.
    #[must_use]
    pub fn in_change_order(&self) -> Vec<(&String, &StoredResource)> {
        let mut resources: Vec<_> = self.by_name.iter().collect();
        resources.sort_by_key(|(_, resource)| resource.revision);
        resources
    }
}

/// The resources of all kinds. A clone shares the sets, so readers can parse them without holding a lock on the state.
/// A set stays after its last resource is deleted, so that its revision never decreases.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Resources(BTreeMap<String, Arc<ResourceSet>>);

impl Resources {
    #[must_use]
    pub fn of_kind(&self, kind: &str) -> Option<&Arc<ResourceSet>> {
        self.0.get(kind)
    }

    #[must_use]
    pub fn get(&self, key: &ResourceKey) -> Option<&StoredResource> {
        self.of_kind(&key.kind)?.by_name.get(&key.name)
    }

    #[must_use]
    pub fn count(&self, kind: &str) -> usize {
        self.of_kind(kind).map_or(0, |set| set.by_name.len())
    }

    /// Returns a counter that increases with every change to any resource.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.0.values().fold(0, |sum, set| sum.saturating_add(set.revision))
    }

    /// Returns true if no resource was ever stored.
    pub(crate) fn is_unused(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (ResourceKey, &StoredResource)> {
        self.0.iter().flat_map(|(kind, set)| {
            set.by_name.iter().map(move |(name, resource)| (ResourceKey::new(kind, name), resource))
        })
    }

    /// Inserts a resource from a backup. It keeps its revision, and so its position in the order of changes.
    pub(crate) fn insert_restored(&mut self, key: ResourceKey, resource: StoredResource) {
        let set = Arc::make_mut(self.0.entry(key.kind).or_default());
        set.revision = set.revision.max(resource.revision);
        set.by_name.insert(key.name, resource);
    }
}
