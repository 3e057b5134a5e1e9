//! Counts the messages that one session has dropped because its queue was full.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Drops {
    pub(crate) count: u64,
    pub(crate) report: DropReport,
}

/// Ensures that each overflow is reported to operators once, however many messages it drops.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DropReport {
    /// The next drop starts an overflow.
    #[default]
    Armed,
    Due,
    /// The overflow was reported. This state lasts until the queue is empty again.
    Done,
}
