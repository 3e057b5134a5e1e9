//! What a node keeps on its disk: the Raft logs, votes and committed positions of all its groups, their snapshots, and
//! the header of the data directory.
//!
//! What belongs here: sled, the files beside it, and openraft's storage traits. What does not: what an entry means (its
//! payload is opaque bytes), when to take a snapshot, and networking. sled's types never leave this crate.
//!
//! # What holds
//! - Nothing is acknowledged before it is durable: one flush of sled and one `fdatasync` of its file serve all groups
//!   and all waiting writes (`writer`). sled's own flush is no fsync on Linux.
//! - A damaged or lost byte ends in the right data or in a refusal that names the group and, where there is one, the
//!   index. Every record carries a format version and a checksum over its place and content (`record`), each entry
//!   names the term of the one before it (`recovery` walks the chain), and a small file beside the database remembers
//!   how far each group was acknowledged (`witness`), since sled drops a torn tail without a word.
//! - The logs of inbox groups are not in sled but in the `journal`, which has a writer and a witness of its own.
//! - After one failed write, flush or sync the store is failed for good ([`Store::health`]) and acknowledges nothing.
//!   The next process reads the disk, not the `page_cache`.
//!
//! Start reading at [`Store`], then [`LogStore`], then `writer`.

#![forbid(unsafe_code)]

mod atomic_file;
mod clock_file;
mod config;
mod directory;
mod envelope;
mod error;
mod free_space;
mod header;
mod health;
mod joining;
mod journal;
mod log;
pub mod metrics;
mod page_cache;
mod raft_types;
mod runtime;
#[cfg(feature = "simulation")]
pub mod simulation;
mod snapshots;
mod store;
#[cfg(test)]
mod stored_test;
mod timer;
mod writes_in_progress;

pub use clock_file::ClockFile;
pub use config::StoreConfig;
pub use directory::DataDirectory;
pub use error::{CorruptLog, DirectoryError, SnapshotError, StoreError};
pub use header::{ClusterId, DirectoryId, Identity};
pub use journal::archive::Kept;
pub use log::log_store::LogStore;
pub use log::record::ENTRY_BYTES_MAX;
pub use raft_types::{
    CommittedLeaderId, EmptyNode, Entry, EntryPayload, LeaderId, LogId, LogPayload, Membership, Snapshot, SnapshotMeta,
    StoredMembership, TypeConfig, Vote,
};
pub use snapshots::store::SnapshotStore;
pub use store::{GROUPS_MAX, Store};
pub use timer::sleep_coarsely;
