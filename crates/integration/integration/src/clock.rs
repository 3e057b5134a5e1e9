//! The clocks and the randomness of a sink or source. Monotonic time is tokio's, which a simulation pauses.

use crate::backoff::Backoff;
use rollcall_contracts::wall_clock;
use rollcall_raft::Replication;
use rollcall_resources::integration::{SourceDeadLetter, decode_record, record_stamp};
use rollcall_types::{ClusterTime, EncodedRecord};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// The Unix time at which a simulated clock starts.
const SIMULATED_START_MS: u64 = 1_700_000_000_000;
/// A node's cluster time trails the leader's by a network delay. That must not make its records look older, because the
/// detection of bridge loops compares their arrival with the last send.
const FOLLOWER_DELAY_MS: u64 = 5;

#[derive(Clone)]
pub struct Clock(Source);

#[derive(Clone)]
enum Source {
    Cluster(Arc<Replication>),
    Simulated { start: Instant, seed: u64 },
}

impl Clock {
    pub(crate) fn of(replication: &Arc<Replication>) -> Self {
        Clock(Source::Cluster(replication.clone()))
    }

    /// Returns a clock that follows tokio's, and whose jitter depends only on the seed.
    #[must_use]
    pub fn simulated(seed: u64) -> Self {
        Clock(Source::Simulated { start: Instant::now(), seed })
    }

    #[must_use]
    pub fn unix_ms(&self) -> u64 {
        match &self.0 {
            Source::Cluster(_) => wall_clock().unix_ms(),
            Source::Simulated { start, .. } => SIMULATED_START_MS + start.elapsed().as_millis() as u64,
        }
    }

    pub(crate) fn ages(&self) -> RecordAges {
        let unix_ms = self.unix_ms();
        let cluster = match &self.0 {
            Source::Cluster(replication) => replication.groups().cluster().replica().now(),
            Source::Simulated { .. } => ClusterTime(unix_ms),
        };
        RecordAges { cluster, unix_ms, monotonic: Instant::now() }
    }

    pub(crate) fn backoff(&self) -> Backoff {
        match self.0 {
            Source::Cluster(_) => Backoff::default(),
            Source::Simulated { seed, .. } => Backoff::seeded(seed),
        }
    }
}

/// One reading of the clocks. Expiry, lag and retention all take the age of a stored record from here.
#[derive(Clone, Copy)]
pub(crate) struct RecordAges {
    cluster: ClusterTime,
    unix_ms: u64,
    monotonic: Instant,
}

impl RecordAges {
    /// Returns `None` if the record cannot be decoded.
    pub(crate) fn age_ms(&self, record: &EncodedRecord) -> Option<u64> {
        self.age_or(record, || Some(decode_record(record)?.id.time().unix_ms()))
    }

    pub(crate) fn source_letter_age_ms(&self, letter: &EncodedRecord) -> Option<u64> {
        self.age_or(letter, || Some(SourceDeadLetter::decode(letter)?.failed_at_ms))
    }

    fn age_or(&self, record: &EncodedRecord, unix_ms: impl FnOnce() -> Option<u64>) -> Option<u64> {
        Some(match record_stamp(record) {
            // A stored record always precedes the reading.
            Some(at) => self.cluster.since(at.plus_ms(FOLLOWER_DELAY_MS)).max(1),
            // Before format 9, a record has only the wall-clock time of its node.
            None => self.unix_ms.saturating_sub(unix_ms()?),
        })
    }

    pub(crate) fn received_at(&self, record: &EncodedRecord) -> Instant {
        let age = Duration::from_millis(self.age_ms(record).unwrap_or(0));
        self.monotonic.checked_sub(age).unwrap_or(self.monotonic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_resources::integration::{encode_record, stamp_record};
    use rollcall_types::{ClientId, Message, MessageId, QoS, Record};

    #[test]
    fn only_the_age_of_a_record_without_a_stamp_depends_on_wall_clocks() {
        let topic = "t".into();
        let payload = Vec::new();
        let properties = Default::default();
        let message = Message { topic, payload, qos: QoS::AtLeastOnce, retain: false, properties }.into();

        let id = MessageId::new(500_000, 1, 1);
        let client_id = ClientId::new("c").unwrap();
        let mut record = encode_record(&Record { id, client_id, username: "".into(), address: "".into(), message });
        let at = |unix_ms| RecordAges { cluster: ClusterTime(9_000), unix_ms, monotonic: Instant::now() };
        assert_eq!(at(620_000).age_ms(&record), Some(120_000));

        stamp_record(&mut record, ClusterTime(7_000));
        assert_eq!([0, 620_000].map(|unix_ms| at(unix_ms).age_ms(&record)), [Some(2_000 - FOLLOWER_DELAY_MS); 2]);
    }
}
