//! Keeps the header values of each partition's last position, which change only when the partition commits an entry.

use actix_http::header::HeaderValue;
use rollcall_types::{LogIndex, PartitionId};
use std::{cell::RefCell, collections::BTreeMap};

#[derive(Default)]
pub(crate) struct PositionHeaders(RefCell<BTreeMap<PartitionId, (LogIndex, [HeaderValue; 2])>>);

impl PositionHeaders {
    /// Returns the partition and the index as header values.
    pub(crate) fn format(&self, partition: PartitionId, index: LogIndex) -> [HeaderValue; 2] {
        let mut positions = self.0.borrow_mut();
        let (last, values) = positions
            .entry(partition)
            .or_insert_with(|| (index, [HeaderValue::from(partition.0), HeaderValue::from(index.0)]));
        if *last != index {
            *last = index;
            values[1] = HeaderValue::from(index.0);
        }

        values.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_values_follow_the_position_of_each_partition() {
        let headers = PositionHeaders::default();
        for (partition, index) in [(0_u16, 7_u64), (0, 7), (1, 7), (0, 10), (1, 7), (0, 9)] {
            let expected = [HeaderValue::from(partition), HeaderValue::from(index)];
            assert_eq!(headers.format(PartitionId(partition), LogIndex(index)), expected);
        }
    }
}
