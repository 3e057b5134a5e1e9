//! The replicated state machine of one inbox group: persistent sessions, their subscriptions and their queued messages.
//!
//! 1. An inbox is a numbered list of messages in the group's log. The client's connection reports which ones it has
//!    delivered.
//! 2. Each operation for a client identifies the connection, and is valid only until the group learns of a later one.
//! 3. Messages are copied between logs exactly once: a single entry contains the messages and advances the offset.
//!
//! The state stores the log positions of messages, not their payloads. It does not depend on Raft, clocks or MQTT
//! packets.
//!
//! Start reading at `command.rs`, then `state.rs`.
#![forbid(unsafe_code)]

mod command;
mod contents;
mod decoding;
mod filling;
mod limits;
mod loss_reason;
mod losses;
mod missed;
mod outcome;
mod parts;
mod query;
mod queued_ids;
mod queues;
mod reading;
mod recipients;
mod routing;
mod search;
mod search_execution;
mod sequences;
mod shared_storage;
mod snapshot;
mod spool;
mod state;
mod subscriptions;
mod transitions;
mod user_limits;

pub use command::{
    Attach, Attachment, Batch, Capacity, Command, DirectMessage, Exports, Import, InboxLimits, InboxMaintenance,
    Ingest, IngestSource, OfflineSubscribe, Operation, Progress, Publish, Repetition, Republish, RepublishAction,
    Restore, RestoredDelivery, RestoredSession, RetainedOffset, STEP_BYTES_MAX, Step, Subscription, SuspensionChange,
    Transfer, mark_suspended,
};
pub use contents::counted_bytes;
pub use filling::FILLING_PREFIX;
pub use limits::fill_report::{AbsentSession, Fill, FillReport, FillScan, OfflineUsage, QueueFill};
pub use limits::older_formats::DEFAULT_QUEUE_BYTES;
pub use loss_reason::LossReason;
pub use losses::{Loss, LossSubject};
pub use missed::{FeedRange, FeedSubscriber, RepetitionStep};
pub use outcome::{AttachResult, EndedSession, EnqueueResult, Outcome, StepOutcome, UNREPORTED_MAX};
pub use parts::patterns::{FOLD_THRESHOLD, GROUP_PATTERNS_MAX};
pub use query::{
    Audience, ChangedAttachments, ClientBacklog, CongestedTopic, CongestionQuery, FillLevel, FillQuery, FillTarget,
    FilterSubscribers, InboxQueryResponse, InboxReadRequest, InboxStats, Item, LogPosition, Member, MemberCapacity,
    Overflow, Page, Query, Reader, Route, RouteChanges, SessionView, SharedBacklog, SubscriptionRouting,
};
pub use queued_ids::{WILL_ID_TAG, is_will_id};
pub use recipients::{MemberChoice, Recipients};
pub use search::{
    FoundSubscription, PersistentSession, SessionSearch, SessionSort, SubscriptionSearch, SubscriptionSort,
};
pub use sequences::RecordSequence;
pub use shared_storage::{SharedStorage, StorageUsage};
pub use snapshot::{Sections, Snapshot};
pub use spool::coverage::{COVERAGE_HEARTBEAT_MS, Coverage, CoverageChange, CoverageGap};
pub use spool::pinned::{PinnedChange, ReceiptAction, ReceiptChange};
pub use spool::placement::{Placement, PlacementChange};
pub use spool::resync::{Resync, ResyncAction, ResyncKind, ResyncScan, ResyncUpdate, Resyncs, RuleHistory};
pub use spool::retries::{Deferred, SinkSpools};
pub use spool::source_state::{SourceSession, SourceState};
pub use spool::{Advance, Export, Health, Spool, SpoolAppend, SpoolChange, SpoolId, SpoolPosition, Spools};
pub use state::InboxState;
pub use user_limits::{PerUser, USER_LIMITS_KIND, UserLimit, UserLimits, UserPolicies};
