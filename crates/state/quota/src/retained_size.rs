//! Derives the limits on retained messages from a node's memory and disk, unless they are configured.

use crate::{Limits, inbox_size::shortage};
use rollcall_types::NodeSize;

const MEMORY_DIVISOR: u64 = 6;
/// The disk holds a message several times: in the log, and in the old and the new snapshot.
const DISK_DIVISOR: u64 = 16;
const BYTES_MIN: u64 = 256 << 20;
/// Up to this size, the default follows the file system instead of the node's volume.
const CAPPED_PARTITION_BYTES_MAX: u64 = 256 << 20;
const BYTES_PER_MESSAGE: u64 = 256;

/// The limits on retained messages. 0 disables a limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RetainedSize {
    pub messages: u64,
    pub bytes: u64,
}

impl RetainedSize {
    /// Returns the limits of the whole cluster. A node may hold every partition. `is_capped` keeps the defaults within
    /// 256 MiB per partition.
    #[must_use]
    pub fn of_cluster(limits: &Limits, partitions: u16, node: NodeSize, is_capped: bool) -> RetainedSize {
        let cap = CAPPED_PARTITION_BYTES_MAX * u64::from(partitions.max(1));
        let mut bytes = by_memory(node).min(node.file_system_bytes / DISK_DIVISOR).min(cap).max(BYTES_MIN);

        // The volume bounds only what exceeds the cap, so that an upgrade does not lower the default.
        if !is_capped {
            bytes = bytes.max(by_memory(node).min(by_volume(node)));
        }

        RetainedSize {
            messages: limits.retained_messages.map_or(bytes / BYTES_PER_MESSAGE, u64::from),
            bytes: limits.retained_bytes.unwrap_or(bytes),
        }
    }

    /// Returns one partition's share of the cluster's limits.
    #[must_use]
    pub fn per_partition(self, partitions: u16) -> RetainedSize {
        let partitions = u64::from(partitions.max(1));
        RetainedSize { messages: self.messages.div_ceil(partitions), bytes: self.bytes.div_ceil(partitions) }
    }
}

/// Names what the node needs for higher defaults of the limits on retained messages.
#[must_use]
pub fn retained_shortage(node: NodeSize) -> &'static str {
    let limit = by_memory(node).min(by_volume(node)).max(BYTES_MIN);
    shortage(by_memory(node), by_volume(node), limit)
}

fn by_memory(node: NodeSize) -> u64 {
    node.memory_bytes / MEMORY_DIVISOR
}

fn by_volume(node: NodeSize) -> u64 {
    node.unreserved_bytes / DISK_DIVISOR
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(memory_gib: Option<u64>, disk_gib: Option<u64>) -> NodeSize {
        NodeSize::new(memory_gib.map(|gib| gib << 30), disk_gib.map(|gib| gib << 30), None, 0)
    }

    fn share(limits: &Limits, partitions: u16, node: NodeSize, is_capped: bool) -> RetainedSize {
        RetainedSize::of_cluster(limits, partitions, node, is_capped).per_partition(partitions)
    }

    #[test]
    fn unset_limits_follow_the_memory_and_the_disk_within_bounds() {
        for (memory, disk, capped_mib, mib) in [
            (None, None, 64_u64, 64_u64),
            (Some(1), Some(100), 64, 64),
            (Some(64), Some(1), 64, 64),
            (Some(3), None, 128, 128),
            (Some(64), Some(8), 128, 128),
            (Some(64), Some(100), 256, 1600),
        ] {
            let expected = [capped_mib, mib].map(|mib| RetainedSize { messages: mib << 12, bytes: mib << 20 });
            let found = [true, false].map(|is_capped| share(&Limits::default(), 4, node(memory, disk), is_capped));
            assert_eq!(found, expected, "{memory:?}, {disk:?}");
        }
    }

    #[test]
    fn a_small_volume_on_a_large_file_system_keeps_the_capped_default() {
        let size = NodeSize::new(Some(64 << 30), Some(1 << 40), Some(8 << 30), 0);

        assert_eq!(share(&Limits::default(), 6, size, false).bytes, 256 << 20);
        assert_eq!(retained_shortage(size), "disk");
    }

    #[test]
    fn space_for_spools_does_not_raise_the_default() {
        let size = NodeSize::new(Some(64 << 30), Some(112 << 30), None, 60 << 30);
        assert_eq!(share(&Limits::default(), 1, size, false).bytes, 2 << 30);
    }

    #[test]
    fn statuses_fit_even_if_partitions_are_uneven() {
        for (memory_gib, disk_gib, per_partition) in [(2, 8, 200_000), (23, 39, 800_000), (23, 98, 2_000_000)] {
            let size = node(Some(memory_gib), Some(disk_gib));
            let RetainedSize { messages, bytes } = share(&Limits::default(), 6, size, false);
            assert!(messages >= per_partition && bytes >= per_partition * 281, "{messages}, {bytes}");
        }
    }

    #[test]
    fn configured_limits_ignore_the_memory() {
        let limits = Limits { retained_messages: Some(7), retained_bytes: Some(0), ..Limits::default() };
        assert_eq!(share(&limits, 6, node(Some(64), None), false), RetainedSize { messages: 2, bytes: 0 });
    }
}
