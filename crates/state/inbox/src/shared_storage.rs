//! The size and usage of the storage that all inbox groups share.

use serde::{Deserialize, Serialize};

/// What sessions and their messages take of a node's disk and memory. This type is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageUsage {
    pub bytes: u64,
    pub memory_bytes: u64,
}

/// A group's view of the storage, whose size is `groups` times [`crate::InboxLimits::group_bytes`]. This type is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedStorage {
    pub groups: u16,
    pub memory_bytes_max: u64,
    pub used_by_others: StorageUsage,
}

impl std::ops::Add for StorageUsage {
    type Output = StorageUsage;

    fn add(self, other: StorageUsage) -> StorageUsage {
        StorageUsage { bytes: self.bytes + other.bytes, memory_bytes: self.memory_bytes + other.memory_bytes }
    }
}
