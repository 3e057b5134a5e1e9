//! Everything that depends on the operating system: a Linux implementation, and a portable fallback for macOS.
//!
//! Syncs need no function here. On macOS, a plain `fsync` stops at the drive's cache, but `File::sync_data` and
//! `File::sync_all` use `F_FULLFSYNC`. Rollcall and sled call only those, for files and directories.

#![forbid(unsafe_code)]

pub mod cgroups;
pub mod clock;
pub mod disk;
pub mod kernel;
pub mod memory;
pub mod net;
pub mod open_files;
pub mod private_files;
pub mod process;
pub mod retransmission;
pub mod timer;
