//! The form of a backup: how parts become bytes, and how bytes are known to be those parts, whole and in order.
//!
//! ```text
//! file  = "rollcall backup\n"  version (1 byte)  head  group (one for each, the cluster group first)  sessions (any number)  end
//! block = kind (1)  length of the body (8)  body  checksum (16)
//! head  = id (16)  time (8)  partitions (2)  cluster id, cluster name, program: length (2) and UTF-8
//! group = group (4)  index (8)  state
//! sessions = inbox group (2)  part
//! end   = number of groups (4)
//! ```
//!
//! Numbers are little-endian. A checksum is XXH3 of 128 bits over the checksum of the block before (the first: over what
//! comes before the first block), kind, length and body: a block that is cut, changed, missing or of another file
//! does not fit. It detects corruption, not forgery. States are what snapshots of their groups hold, with a version of their
//! own; what is in them is not known here.
//!
//! What does not belong here: reading and writing files, and what is done with the parts.

#![forbid(unsafe_code)]

mod block;
mod error;
mod head;
mod reader;
mod writer;

pub use error::BackupFileError;
pub use head::BackupHead;
pub use reader::{BackupReader, Part};
pub use writer::BackupWriter;

/// What every backup begins with.
pub const MAGIC: &[u8; 16] = b"rollcall backup\n";
/// The version of a backup with sessions. Older ones are read for ever.
pub const FORMAT_VERSION: u8 = 2;
/// That of a cluster without inbox groups, which earlier releases read.
const FORMAT_VERSION_WITHOUT_SESSIONS: u8 = 1;
/// Largest body of a block, in bytes: the largest snapshot of a group, and its head.
pub const BODY_BYTES_MAX: u64 = (1 << 30) + 64;
/// Longest text of a head, in bytes.
pub const TEXT_BYTES_MAX: usize = 1024;
