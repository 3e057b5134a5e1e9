//! The replicated state machine for the retained messages of one partition. It shares the partition's log with
//! `presence`.
//!
//! [`RetainedState::apply`] takes a [`RetainedCommand`] and returns one [`RetainedOutcome`] per operation.
//! [`RetainedState::matching`] returns the messages that match a topic filter, one page at a time. The state machine is
//! deterministic: time, limits and sequence numbers are part of the commands.

#![forbid(unsafe_code)]

mod command;
mod listing;
mod matching;
mod origin;
mod packed;
mod recent;
mod restore;
mod state;
mod topic_key;
mod topics;
mod versions;
mod write_order;

pub use command::{
    RetainedBatch, RetainedCommand, RetainedLimits, RetainedOperation, RetainedOutcome, RetainedRefusal,
};
pub use listing::{ListedMessage, RetainedListing, TopicSelection};
pub use matching::{Page, PageLimits, RetainedCursor};
pub use origin::RetainedOrigin;
pub use recent::{RECENT_MS, RecentMessage};
pub use restore::RestoredMessage;
pub use state::{EXPIRED_PER_ENTRY_MAX, RetainedState};
pub use versions::TopicVersions;
pub use write_order::{RecentWriters, WritePosition, WriterKey};
