//! Defines the configurable limits and divides cluster-wide limits among nodes.
//!
//! Start with [`Limits`]. [`GrantTable`] divides a cluster-wide limit. The counters and rate limiters that enforce the
//! limits are in the `admission` crate.

#![forbid(unsafe_code)]

mod file_budget;
mod grants;
mod identity_size;
mod inbox_size;
mod keys;
mod limits;
mod memory_guard;
mod overrides;
mod retained_size;
mod share;

pub use file_budget::{FileBudget, FileCharge, SocketKind};
pub use grants::{Grant, GrantTable, UsageReport};
pub use identity_size::{identity_bytes, identity_shortage};
pub use inbox_size::{INBOX_BYTES_DEFAULT_MIN, default_inbox_bytes, inbox_memory_bytes};
pub use keys::{LIMIT_KEYS, LimitKey, LimitScope};
pub use limits::{
    LIMIT_PER_SECOND_MAX, Limits, LimitsError, PACKET_BYTES_MAX, PRESET_CLIENT_FILTERS, PRESET_RATE_MIN,
    PRESET_WILL_CONNECTS_PER_SECOND, Preset, QueueSize, STRING_BYTES_MAX,
};
pub use memory_guard::{MemoryGuard, MemoryUsage};
pub use overrides::{LimitOverrides, NotOverridable, OVERRIDABLE_KEYS, check_overridable};
pub use retained_size::{RetainedSize, retained_shortage};
pub use share::{burst, node_share, retry_after_s, shares_exceed_limit};
