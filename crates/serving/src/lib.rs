//! The serving lifecycle of a cluster member: it registers, holds a lease, follows the feeds, reconciles sockets with
//! claims, and drains.
//!
//! Start reading at [`Member`], then [`Serving`]. The simulation runs this crate unchanged, so sockets, files and
//! configuration belong in the `node` crate.

#![forbid(unsafe_code)]

mod error;
mod events;
mod founding;
mod member;
mod reconcile;
mod standing;
mod terms;

pub use error::ServeError;
pub use events::progress::EventMarks;
pub use founding::{found, topology};
pub use member::{Member, MemberConfig};
pub use terms::{Listeners, OtherMembers, Serving};
