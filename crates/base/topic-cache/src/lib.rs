//! Remembers what was decided about a topic, until the state behind the decision changes.
//!
//! A [`TopicCache`] belongs to one thread, so it needs no lock, and an idle connection owns no part of it. Nothing is
//! ever invalidated: an entry counts only for the [`Generation`] from which it was computed.

#![forbid(unsafe_code)]

mod cache;
mod generation;

pub use cache::{Key, TopicCache};
pub use generation::{Generation, Versioned};
