//! The records of a retry spool, and the counters of a sink across its three spools.

use std::collections::BTreeMap;

use rollcall_types::EncodedRecord;

use super::{Spool, SpoolId};

/// A record in a retry spool. Its encoding is stored since format 8.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deferred {
    /// The sequence number that the record had in the sink's main spool.
    pub sequence: u64,
    pub record: EncodedRecord,
}

impl Deferred {
    #[must_use]
    pub fn encode(&self) -> EncodedRecord {
        EncodedRecord([self.sequence.to_le_bytes().as_slice(), self.record.0.as_slice()].concat())
    }

    #[must_use]
    pub fn decode(stored: &EncodedRecord) -> Option<Self> {
        let (sequence, record) = stored.0.split_first_chunk::<8>()?;
        Some(Deferred { sequence: u64::from_le_bytes(*sequence), record: EncodedRecord(record.to_vec()) })
    }
}

impl SpoolId {
    /// Returns a record of this spool as it was exported.
    #[must_use]
    pub fn original_record(&self, stored: EncodedRecord) -> EncodedRecord {
        match self {
            SpoolId::Retries(_) => Deferred::decode(&stored).map_or(stored, |deferred| deferred.record),
            _ => stored,
        }
    }
}

/// The spools of one sink in one group. Those that do not exist yet are empty.
#[derive(Clone, Debug)]
pub struct SinkSpools {
    pub main: Spool,
    pub retries: Spool,
    pub dead: Spool,
}

impl SinkSpools {
    #[must_use]
    pub fn of(spools: &BTreeMap<SpoolId, Spool>, sink: &str) -> Self {
        let ids = [SpoolId::Sink(sink.into()), SpoolId::Retries(sink.into()), SpoolId::DeadLetters(sink.into())];
        let [main, retries, dead] = ids.map(|id| spools.get(&id).cloned().unwrap_or_default());
        SinkSpools { main, retries, dead }
    }

    /// A dead letter that returns to the sink is not accepted a second time.
    #[must_use]
    pub fn accepted(&self) -> u64 {
        let restored_dead = self.dead.tail.sequence.saturating_sub(self.main.moved + self.retries.moved);
        self.main.tail.sequence + restored_dead - self.dead.moved + self.main.dropped
    }

    /// Counts the records that have left the main spool, and neither wait for a retry nor have failed or expired.
    #[must_use]
    pub fn delivered_and_removed(&self) -> u64 {
        let undelivered = self.retries.pending_records() + self.main.moved + self.retries.moved + self.dead.dropped;
        self.main.head.sequence.saturating_sub(undelivered)
    }

    #[must_use]
    pub fn delivered(&self) -> u64 {
        self.delivered_and_removed().max(self.retries.dropped)
    }

    #[must_use]
    pub fn pending(&self) -> u64 {
        self.deliverable().saturating_sub(self.delivered())
    }

    /// Counts the records that are delivered or still can be.
    pub(super) fn deliverable(&self) -> u64 {
        self.delivered_and_removed() + self.stored()
    }

    /// Counts the pending records, and the delivered ones that are stored behind them.
    #[must_use]
    pub fn stored(&self) -> u64 {
        self.main.pending_records() + self.retries.pending_records()
    }

    /// Returns the size that counts toward the sink's limit.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.main.pending_bytes() + self.retries.pending_bytes() + self.dead.pending_bytes()
    }

    /// Returns the spool that has the oldest pending record.
    #[must_use]
    pub fn oldest(&self, sink: &str) -> (SpoolId, &Spool) {
        match self.retries.pending_records() {
            0 => (SpoolId::Sink(sink.into()), &self.main),
            _ => (SpoolId::Retries(sink.into()), &self.retries),
        }
    }
}
