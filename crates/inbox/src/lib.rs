//! The replicated rules of one inbox group: persistent sessions, their subscriptions, and which messages wait for them.
//!
//! 1. An inbox is a numbered list of messages in the group's log. Its reader says how far it has come.
//! 2. What a node says for a client names the connection. It counts only until the group hears of a later one.
//! 3. What goes from one log into another is taken: one entry holds the messages and moves the bookmark.
//!
//! What does not belong here: payloads (the state has their places in the log), Raft, clocks, MQTT packets.
//!
//! Start reading at `command.rs`, then `state.rs`.
#![forbid(unsafe_code)]

mod answers;
mod command;
mod contents;
mod limits;
mod outcome;
mod parts;
mod query;
mod reading;
mod routes;
mod snapshot;
mod state;
mod transitions;

pub use command::{
    Attach, Attachment, Batch, Capacity, Choice, Command, Direct, Housekeeping, Import, InboxLimits, Operation,
    Progress, Publish, Recipients, Restore, RestoredDelivery, RestoredSession, RetainedBookmark, Source, Step,
    Subscription, Take, Transfer,
};
pub use contents::counted_bytes;
pub use outcome::{Attached, EndedSession, Outcome, Queued, StepOutcome, UNREPORTED_MAX};
pub use query::{
    Answer, Ask, Changed, Counts, Fill, FillQuery, FillTarget, FilterUse, Item, Member, MemberCapacity, Overflow, Page,
    Place, Query, Reader, Route, RouteChanges, SessionView, SharedBacklog,
};
pub use snapshot::{Sections, Snapshot};
pub use state::InboxState;
