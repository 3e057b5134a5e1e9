//! Raises `identities_filling` before a partition that this node leads reaches its limit on device identities.

use super::retained::WARNING_PERCENT;
use rollcall_contracts::{Alarm, AlarmKind};
use rollcall_inbox::Fill;
use rollcall_types::PartitionId;

/// Reports the fullest partition. `shortage` names the resources that bound the limit.
pub(super) fn alarm(partitions: &[(PartitionId, Fill)], shortage: &str) -> Option<Alarm> {
    let (partition, Fill { used, limit }) = *partitions.iter().max_by_key(|(_, fill)| fill.used)?;
    if used < limit * WARNING_PERCENT / 100 {
        return None;
    }

    let message = format!(
        "the device identities of partition {partition} use {used} of {limit} bytes; delete identities, or add \
         {shortage} to the smallest node"
    );
    Some(Alarm::new(AlarmKind::IdentitiesFilling, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_nearly_full_partition_raises_the_alarm() {
        let partition = |id, used| (PartitionId(id), Fill { used, limit: 100 });
        assert_eq!(alarm(&[], "disk"), None);
        assert_eq!(alarm(&[partition(0, 1), partition(1, 79)], "disk"), None);

        let raised = alarm(&[partition(0, 1), partition(1, 80)], "disk").unwrap();
        assert!(raised.message.contains("use 80 of 100 bytes"), "{raised:?}");
        assert!(raised.message.ends_with("add disk to the smallest node"), "{raised:?}");
    }
}
