//! Derives the limit on device identities from a node's memory and disk.

use crate::inbox_size::shortage;
use rollcall_types::NodeSize;

/// Half of the shares of retained messages, which are stored in the same way.
const MEMORY_DIVISOR: u64 = 12;
const DISK_DIVISOR: u64 = 32;
const PARTITION_BYTES_MIN: u64 = 256 << 20;

/// Returns the limit of one partition. A node may hold every partition.
#[must_use]
pub fn identity_bytes(node: NodeSize, partitions: u16) -> u64 {
    let (by_memory, by_disk) = shares(node, partitions);
    by_memory.min(by_disk).max(PARTITION_BYTES_MIN)
}

/// Names what the node needs for a higher limit on device identities.
#[must_use]
pub fn identity_shortage(node: NodeSize, partitions: u16) -> &'static str {
    let (by_memory, by_disk) = shares(node, partitions);
    shortage(by_memory, by_disk, identity_bytes(node, partitions))
}

/// Returns one partition's share of the memory and of the disk.
fn shares(node: NodeSize, partitions: u16) -> (u64, u64) {
    let partitions = u64::from(partitions.max(1));
    (node.memory_bytes / MEMORY_DIVISOR / partitions, node.unreserved_bytes / DISK_DIVISOR / partitions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_follows_the_scarcer_resource_and_is_at_least_256_mib() {
        let limit = |memory_gib: u64, disk_gib: u64| {
            let node = NodeSize::new(Some(memory_gib << 30), Some(disk_gib << 30), None, 0);
            (identity_bytes(node, 6) >> 20, identity_shortage(node, 6))
        };

        assert_eq!(limit(4, 20), (256, "memory and disk"));
        assert_eq!(limit(36, 500), (512, "memory"));
        assert_eq!(limit(500, 192), (1024, "disk"));
        assert_eq!(identity_bytes(NodeSize::default(), 6), 256 << 20);
    }
}
