//! Derives the limits on persistent sessions and their queues from a node's disk and memory.

use rollcall_types::NodeSize;

/// The default of `inbox_bytes` on a node whose disk is unknown, or mostly reserved for spools.
pub const INBOX_BYTES_DEFAULT_MIN: u64 = 4 << 30;
/// The journal may grow to three times the limit. Snapshots and the other Raft groups get the fourth part.
const DISK_DIVISOR: u64 = 4;
/// Sessions may use half of this at 1 KiB each. A device with a session takes about 1.4 KB of memory, so they leave two
/// fifths of the memory free.
const MEMORY_EIGHTHS: u64 = 7;

/// Returns the default of `inbox_bytes`. A node may hold every inbox group.
#[must_use]
pub fn default_inbox_bytes(node: NodeSize) -> u64 {
    let by_volume = (node.unreserved_bytes / DISK_DIVISOR).max(INBOX_BYTES_DEFAULT_MIN);
    by_volume.min(node.usable_bytes.map_or(u64::MAX, |bytes| bytes / DISK_DIVISOR))
}

/// Returns the limit on the memory of sessions and of the index of their messages, which stay on disk.
#[must_use]
pub fn inbox_memory_bytes(node: NodeSize) -> u64 {
    if node.memory_bytes == 0 { INBOX_BYTES_DEFAULT_MIN } else { node.memory_bytes / 8 * MEMORY_EIGHTHS }
}

/// Names the resources that allow no more than `limit`.
pub(crate) fn shortage(by_memory: u64, by_disk: u64, limit: u64) -> &'static str {
    match (by_memory <= limit, by_disk <= limit) {
        (true, false) => "memory",
        (false, true) => "disk",
        _ => "memory and disk",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(memory_gib: u64, disk_gib: u64) -> NodeSize {
        NodeSize::new(Some(memory_gib << 30), Some(disk_gib << 30), None, 3 << 30)
    }

    #[test]
    fn the_storage_follows_the_disk_whatever_the_memory() {
        assert_eq!([node(1, 1_004), node(64, 1_004)].map(default_inbox_bytes), [250 << 30; 2]);
        assert_eq!([node(1, 1_004), node(64, 8)].map(inbox_memory_bytes), [896 << 20, 56 << 30]);
    }

    #[test]
    fn a_small_or_unmeasured_node_gets_the_lowest_default() {
        let unknown = NodeSize::new(None, None, None, 0);

        assert_eq!([node(64, 20), unknown].map(default_inbox_bytes), [4 << 30; 2]);
        assert_eq!(inbox_memory_bytes(unknown), 4 << 30);
    }

    #[test]
    fn the_storage_never_needs_more_disk_than_other_files_leave() {
        let usable = |gib: u64| default_inbox_bytes(NodeSize { usable_bytes: Some(gib << 30), ..node(8, 1_004) });
        assert_eq!([8, 40].map(usable), [2 << 30, 10 << 30]);
    }
}
