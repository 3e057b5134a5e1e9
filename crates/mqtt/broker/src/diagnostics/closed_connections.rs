//! Remembers the connections that ended most recently on this node.

use parking_lot::Mutex;
use rollcall_contracts::ConnectionRecord;
use rollcall_types::ClientId;
use std::{
    collections::VecDeque,
    hash::{BuildHasher as _, RandomState},
};

const SHARDS: u16 = 256;
const RECORDS_PER_SHARD_MAX: usize = 128;
/// Keeps a client that reconnects in a loop from evicting the records of others.
const RECORDS_PER_CLIENT_MAX: usize = 20;

/// Oldest first. A keyed hash stands for the client id, which can be 64 KiB long.
type Shard = VecDeque<(u64, Box<ConnectionRecord>)>;

pub(crate) struct ClosedConnections {
    hasher: RandomState,
    shards: Vec<Mutex<Shard>>,
}

impl ClosedConnections {
    pub(crate) fn new() -> Self {
        ClosedConnections { hasher: RandomState::new(), shards: (0..SHARDS).map(|_| Mutex::default()).collect() }
    }

    pub(crate) fn record(&self, client_id: &ClientId, record: ConnectionRecord) {
        let (key, shard) = self.locate(client_id);
        let mut shard = shard.lock();
        if shard.iter().filter(|(other, _)| *other == key).count() >= RECORDS_PER_CLIENT_MAX {
            let oldest = shard.iter().position(|(other, _)| *other == key);
            shard.remove(oldest.unwrap_or_default());
        } else if shard.len() >= RECORDS_PER_SHARD_MAX {
            shard.pop_front();
        }

        shard.push_back((key, Box::new(record)));
    }

    /// Returns the client's records, newest first.
    pub(crate) fn find(&self, client_id: &ClientId) -> Vec<ConnectionRecord> {
        let (key, shard) = self.locate(client_id);
        shard.lock().iter().rev().filter(|(other, _)| *other == key).map(|(_, record)| (**record).clone()).collect()
    }

    fn locate(&self, client_id: &ClientId) -> (u64, &Mutex<Shard>) {
        let key = self.hasher.hash_one(client_id.as_str());
        (key, &self.shards[usize::try_from(key % u64::from(SHARDS)).unwrap_or_default()])
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_client_that_reconnects_in_a_loop_keeps_only_its_newest_records() {
        let closed = ClosedConnections::new();
        let id = |name: &str| ClientId::new(name).unwrap();
        let others: Vec<_> = (0..2000).map(|number| id(&number.to_string())).collect();
        for other in &others {
            closed.record(other, ConnectionRecord::default());
        }

        for connected_at_ms in 0..1000 {
            closed.record(&id("loop"), ConnectionRecord { connected_at_ms, ..ConnectionRecord::default() });
        }

        let found = closed.find(&id("loop"));
        assert_eq!((found.len(), found[0].connected_at_ms), (RECORDS_PER_CLIENT_MAX, 999));
        assert!(others.iter().all(|other| closed.find(other).len() == 1));
    }
}
