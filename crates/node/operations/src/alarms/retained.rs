//! Raises `retained_filling` before a partition that this node leads reaches its share of a limit on retained messages.

use rollcall_contracts::{Alarm, AlarmKind};
use rollcall_inbox::Fill;
use rollcall_quota::retained_shortage;
use rollcall_types::{NodeSize, PartitionId};

/// Higher than the level for queues, because a half-full store is a normal, lasting state.
pub(super) const WARNING_PERCENT: u64 = 80;
const LIMITS: [&str; 2] = ["retained_messages", "retained_bytes"];

/// Takes each partition's usage of [`LIMITS`], and reports the fullest partition for each limit.
pub(super) fn alarms(partitions: &[(PartitionId, [Fill; 2])], smallest: NodeSize) -> Vec<Alarm> {
    let alarm = |(at, key): (usize, &str)| {
        let (partition, fills) = partitions.iter().max_by_key(|(_, fills)| fills[at].used)?;
        let Fill { used, limit } = fills[at];
        (limit > 0 && used > 0 && used >= limit * WARNING_PERCENT / 100).then(|| {
            let message = format!(
                "partition {partition} uses {used} of {limit}, its share of limits.{key}; delete retained \
                 messages, raise the limit, or leave it unset and add {} to the smallest node",
                retained_shortage(smallest)
            );
            Alarm::about(AlarmKind::RetainedFilling, key, message)
        })
    };

    LIMITS.into_iter().enumerate().filter_map(alarm).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_nearly_full_partition_raises_the_alarm_unless_the_limit_is_off() {
        let partition = |id, used| (PartitionId(id), [Fill { used, limit: 0 }, Fill { used, limit: 100 }]);
        let little_memory = NodeSize::new(Some(2 << 30), Some(100 << 30), None, 0);
        assert_eq!(alarms(&[partition(0, 1), partition(1, 79)], little_memory), []);

        let [alarm] = &alarms(&[partition(0, 1), partition(1, 80)], little_memory)[..] else {
            panic!("expected one alarm")
        };
        assert_eq!(alarm.subject, "retained_bytes");
        assert!(alarm.message.contains("uses 80 of 100"));
        assert!(alarm.message.ends_with("add memory to the smallest node"), "{alarm:?}");
    }
}
