//! The replicated state machine of one partition, which records the owner of each client id.
//!
//! [`PartitionState::apply`] applies a [`PartitionCommand`] at a log index and returns one [`Outcome`] per operation.
//! Read-only methods serve queries. The crate is deterministic: times, owners and sequence numbers are part of the
//! commands. It must not use I/O, clocks, randomness or logging, and it knows nothing of Raft or client connections.
//!
//! The transcripts in `tests/transcripts` show the rules by example. The functions in [`invariants`] state the
//! guarantees.

#![forbid(unsafe_code)]

mod claim;
mod command;
mod connection_facts;
mod displaced;
mod earlier_formats;
mod expiry_scan;
mod feed;
mod history;
pub mod invariants;
mod last_transitions;
mod last_wills;
mod location;
mod outcome;
mod owed_wills;
mod page;
mod query;
mod record;
mod records;
mod search;
mod state;
mod takeover_wills;
mod timeline;
mod tool_ids;
mod transitions;
mod watches;
mod will_owner;
mod will_schedule;

pub use claim::{Claim, ClaimKind};
pub use command::{
    Batch, ClaimDetails, MaintenanceStep, Operation, PartitionCommand, RestoredInbox, SenderReport, WillRecipient,
    WillReport,
};
pub use connection_facts::{ConnectionDetails, UnpackedConnectionDetails};
pub use displaced::{REVOCATION_LISTED_MS, RevokedClaim, StoredRevocations};
pub use earlier_formats::PartitionStateV1;
pub use feed::{FEED_AGE_MS_MAX_DEFAULT, FEED_ENTRIES_MAX_DEFAULT, Feed, FeedEntry, FeedGap, Transition};
pub use history::{ClaimHistory, PreviousWill, RECENT_WILL_MS};
pub use last_transitions::{ClientSelection, LAST_TRANSITIONS_MAX, LastTransitions};
pub use last_wills::LastWills;
pub use location::Location;
pub use outcome::{Outcome, Refusal, ReplacedClaim, Status};
pub use owed_wills::{OWED_WILLS_PER_CLIENT_MAX, OwedSelection, OwedWills};
pub use page::{ClientFilter, ClientPage, ClientPageLimits, ClientSummary, Clients, PageCursor};
pub use record::{Offline, Record};
pub use search::{ClientSearch, ClientSort, FoundClient};
pub use state::{PartitionState, SessionEpochs};
pub use takeover_wills::{
    ReissuedWill, TakeoverWills, UNCONFIRMED_WILLS_MAX, UnconfirmedWill, WILL_CONFIRM_TIMEOUT_MS,
};
pub use timeline::{ObservedTransition, PartitionLimits};
pub use tool_ids::is_tool_client_id;
pub use transitions::restore::{RESTORED_EPOCHS_SKIPPED, RestoredClient};
pub use watches::{WatchChange, Watches};
pub use will_owner::{set_will_owner, split_will_owner};
pub use will_schedule::PendingWill;
