//! A node's durable storage: the Raft logs, votes, commit indexes and snapshots of all its groups, and the header of
//! the data directory.
//!
//! The crate implements openraft's storage traits. Entry payloads are opaque bytes, and sled's types never appear in
//! the public API.
//!
//! # Guarantees
//! - No write is acknowledged before it is durable. One sled flush and one `fdatasync` of sled's file cover all
//!   pending writes (`writer`). sled's own flush does not fsync on Linux.
//! - After corruption or data loss, the store either returns correct data or an error that names the group and, if
//!   known, the log index. Every record has a format version and a checksum over its location and content (`record`).
//!   Each entry stores the previous entry's term, which `recovery` verifies. Because sled silently drops a torn tail, a
//!   separate file records each group's last acknowledged write (`witness`).
//! - Only the log of the cluster group is in sled. All others are in the `journal`, which has its own writer and
//!   witness.
//! - After a failed write, flush or sync, the store fails permanently ([`Store::health`]) and acknowledges nothing
//!   more. The next process reads from the disk, not from the page cache (`page_cache`).
//!
//! Start reading at [`Store`], then [`LogStore`], then `writer`.

#![forbid(unsafe_code)]

mod archive;
mod atomic_file;
mod clock_file;
mod config;
mod directory;
mod earlier_formats;
mod envelope;
mod error;
mod free_space;
mod header;
mod health;
mod initial_format;
mod joining;
mod journal;
mod log;
mod log_store;
pub mod metrics;
mod monitoring_file;
mod page_cache;
mod permissions;
mod raft_types;
mod running_file;
mod runtime;
#[cfg(feature = "simulation")]
pub mod simulation;
mod snapshots;
mod spool;
mod stopped;
mod store;
pub mod stored_form;
#[cfg(test)]
mod stored_test;
mod timer;
mod writes_in_progress;

pub use archive::EntryOrExcerpt;
pub use clock_file::ClockFile;
pub use config::StoreConfig;
pub use directory::DataDirectory;
pub use error::{CorruptLog, DirectoryError, SnapshotError, StoreError};
pub use header::{ClusterId, DirectoryId, Identity};
pub use log::record::ENTRY_BYTES_MAX;
pub use log_store::LogStore;
pub use monitoring_file::MonitoringFile;
pub use raft_types::{
    CommittedLeaderId, EmptyNode, Entry, EntryPayload, LeaderId, LogId, LogPayload, Membership, Snapshot, SnapshotMeta,
    StoredMembership, TypeConfig, Vote,
};
pub use running_file::{PreviousRun, RunState, RunningFile};
pub use snapshots::{data::SnapshotData, store::SnapshotStore, writer::SnapshotWriter};
pub use spool::{DamagedRecord, SPOOL_SEGMENT_BYTES, SpoolFiles, SpoolFrames, decode_frames};
pub use stopped::{StoppedDirectory, StoppedDirectoryError, StoredReplica};
pub use store::{GROUPS_MAX, Store};
pub use timer::next_tick;
