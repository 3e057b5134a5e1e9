//! The data structures that make up an inbox group's state. None of them depends on `InboxState`.

pub(crate) mod accepted;
pub(crate) mod announcements;
pub(crate) mod backlog;
pub(crate) mod bits;
mod chunked;
pub(crate) mod clients;
pub(crate) mod conditions;
pub(crate) mod delivery;
pub(crate) mod dense;
pub(crate) mod drops;
pub(crate) mod filter_index;
mod filter_map;
pub(crate) mod inbox;
pub(crate) mod login;
pub(crate) mod needed;
mod node_counts;
pub(crate) mod options;
pub(crate) mod packed;
pub(crate) mod patterns;
pub(crate) mod queue;
pub(crate) mod recent;
pub(crate) mod subscribed;
mod unpacked;
pub(crate) mod window;
