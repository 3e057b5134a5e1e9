//! Counts the messages that one session has dropped because its queue was full.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Drops {
    pub(crate) count: u64,
    pub(crate) report: DropReport,
}

/// Ensures that operators get one report when a full queue starts to drop messages, instead of one per dropped message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DropReport {
    /// The next message that is dropped from the full queue triggers a report.
    #[default]
    Armed,
    Due,
    /// The dropping of messages was reported. No further report is made until the queue has been empty again.
    Done,
}
