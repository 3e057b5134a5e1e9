//! Tracks a batch whose records are settled out of order, because they go to different partitions or queues.

use rollcall_resources::integration::{BatchOutcome, ConnectorError, RecordOutcome};

/// A rejection quotes at most this many characters of a name that a client controls.
const QUOTED_CHARS_MAX: usize = 100;

pub(crate) struct Progress {
    records: Vec<RecordOutcome>,
}

impl Progress {
    pub(crate) fn new(records: usize) -> Self {
        Progress { records: vec![RecordOutcome::Unsettled; records] }
    }

    pub(crate) fn deliver(&mut self, position: usize) {
        self.records[position] = RecordOutcome::Delivered;
    }

    pub(crate) fn reject(&mut self, position: usize, reason: String) {
        self.records[position] = RecordOutcome::Rejected(reason);
    }

    pub(crate) fn refuse(&mut self, position: usize, reason: String) {
        self.records[position] = RecordOutcome::Refused(reason);
    }

    pub(crate) fn unavailable(&mut self, position: usize, reason: String) {
        self.records[position] = RecordOutcome::Unavailable(reason);
    }

    pub(crate) fn finish(self, error: Option<ConnectorError>) -> BatchOutcome {
        BatchOutcome { records: self.records, error }
    }
}

/// Quotes a name for a rejection, with control characters escaped.
pub(crate) fn quoted(name: &str) -> String {
    format!("{:?}", name.chars().take(QUOTED_CHARS_MAX).collect::<String>())
}
