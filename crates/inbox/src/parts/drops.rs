//! The messages that one session has lost to its full queue.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Drops {
    pub(crate) count: u64,
    pub(crate) report: DropReport,
}

/// Operators get one report for each overflow, however many messages it drops.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DropReport {
    /// The next drop starts an overflow.
    #[default]
    Armed,
    Due,
    /// Until the queue is empty again.
    Done,
}
