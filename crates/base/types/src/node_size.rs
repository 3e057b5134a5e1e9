//! The memory and disk of a node, from which the default limits on stored data are derived.

use serde::{Deserialize, Serialize};

/// Measured once, when the node starts. Nodes exchange it as JSON.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeSize {
    /// 0 if it is unknown.
    pub memory_bytes: u64,
    /// The size of the file system, or `u64::MAX` if it reports none.
    pub file_system_bytes: u64,
    /// The part of the node's volume that is not reserved for spools. 0 if it is unknown.
    pub unreserved_bytes: u64,
    /// What the files of other programs leave of the file system, if that is known.
    pub usable_bytes: Option<u64>,
}

impl NodeSize {
    /// Takes the sizes in bytes. A `declared_volume` can be smaller than its file system, which other volumes share.
    #[must_use]
    pub fn new(memory: Option<u64>, file_system: Option<u64>, declared_volume: Option<u64>, spools: u64) -> NodeSize {
        let volume_bytes = file_system.into_iter().chain(declared_volume).min().unwrap_or(0);

        // The limit of the spools is soft, so they get a third more. The Helm chart checks the same margin.
        let reserved_bytes = spools.saturating_add(spools / 3);

        NodeSize {
            memory_bytes: memory.unwrap_or(0),
            file_system_bytes: file_system.unwrap_or(u64::MAX),
            unreserved_bytes: volume_bytes.saturating_sub(reserved_bytes),
            usable_bytes: None,
        }
    }

    /// Returns the largest size that fits in both nodes.
    #[must_use]
    pub fn common_with(self, other: NodeSize) -> NodeSize {
        NodeSize {
            memory_bytes: self.memory_bytes.min(other.memory_bytes),
            file_system_bytes: self.file_system_bytes.min(other.file_system_bytes),
            unreserved_bytes: self.unreserved_bytes.min(other.unreserved_bytes),
            usable_bytes: self.usable_bytes.into_iter().chain(other.usable_bytes).min(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_common_size_has_the_least_memory_and_the_smallest_volume() {
        let little_memory = NodeSize::new(Some(1), Some(500), None, 0);
        let small_volume = NodeSize::new(Some(64), Some(900), Some(100), 30);

        let expected = NodeSize { memory_bytes: 1, file_system_bytes: 500, unreserved_bytes: 60, usable_bytes: None };
        assert_eq!(little_memory.common_with(small_volume), expected);
    }
}
