//! The device identities of one partition, as a replicated state machine without I/O.
//!
//! An identity lives in the partition of its client id, so the log entry that disables it can also end its claim. Start
//! reading at [`IdentityState::apply`].

#![forbid(unsafe_code)]

mod command;
mod identity;
mod state;

pub use command::{IdentityChange, IdentityCommand, IdentityOutcome, IdentityUpdate, KeyUpdate, Precondition};
pub use identity::{
    DeviceKey, Identity, InvalidIdentity, KEY_BYTES, PROPERTIES_MAX, PROPERTY_NAME_BYTES_MAX, PROPERTY_VALUE_BYTES_MAX,
    Properties, validate_properties,
};
pub use rollcall_search::SearchText;
pub use state::{AppliedChanges, IdentityPage, IdentityPageQuery, IdentityState};
