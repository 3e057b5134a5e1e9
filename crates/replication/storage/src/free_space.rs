//! Checks whether a disk has enough free space for a restart or for a copy.

use rustix::fs::{FallocateFlags, StatVfs};
use std::{
    fs::{self, File},
    io::{self, Read as _, Write as _},
    path::Path,
};

/// With less free space than this, a restarted store would fail again immediately.
const MIN_FREE_BYTES: u64 = 32 << 20;

/// Returns true if the error means that the disk is full or a quota is exceeded.
pub(crate) fn is_out_of_space(kind: io::ErrorKind) -> bool {
    matches!(kind, io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Returns true if this process can write [`MIN_FREE_BYTES`] in the directory. Blocks on disk I/O.
pub(crate) fn is_sufficient(directory: &Path) -> bool {
    // Some file systems report zero inodes because they have no inode limit.
    let is_free = |disk: StatVfs| {
        disk.f_bavail.saturating_mul(disk.f_frsize) >= MIN_FREE_BYTES && (disk.f_favail > 0 || disk.f_files == 0)
    };
    rustix::fs::statvfs(directory).is_ok_and(is_free) && probe_allocation(directory).is_ok()
}

/// Fails unless a copy of this size leaves [`MIN_FREE_BYTES`]. Blocks on disk I/O.
pub(crate) fn ensure_room_for_copy(directory: &Path, copy_bytes: u64) -> io::Result<()> {
    let disk = rustix::fs::statvfs(directory)?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let needed = copy_bytes.saturating_add(MIN_FREE_BYTES);

    // Some file systems report no size at all.
    if free < needed && disk.f_blocks > 0 {
        let message = format!("the data disk has {} MiB free, and needs {} MiB", free >> 20, needed.div_ceil(1 << 20));
        return Err(io::Error::new(io::ErrorKind::StorageFull, message));
    }

    Ok(())
}

/// Allocates a temporary file to detect user and group quotas, which `statvfs` does not report.
fn probe_allocation(directory: &Path) -> io::Result<()> {
    let path = directory.join("free-space-probe");
    let mut file = File::create(&path)?;
    fs::remove_file(&path)?;

    match rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, MIN_FREE_BYTES) {
        Ok(()) => file.write_all(&[1])?,
        Err(rustix::io::Errno::OPNOTSUPP) => drop(io::copy(&mut io::repeat(1).take(MIN_FREE_BYTES), &mut file)?),
        Err(errno) => return Err(errno.into()),
    }

    file.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_probe_leaves_nothing_behind() {
        let place = tempfile::tempdir().unwrap();
        assert!(is_sufficient(place.path()));
        assert_eq!(fs::read_dir(place.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_copy_that_the_disk_cannot_hold_is_rejected_with_both_sizes() {
        let place = tempfile::tempdir().unwrap();
        ensure_room_for_copy(place.path(), 1 << 20).unwrap();

        let error = ensure_room_for_copy(place.path(), 1 << 60).unwrap_err().to_string();
        assert!(error.ends_with(&format!("MiB free, and needs {} MiB", (1_u64 << 40) + 32)), "{error}");
    }

    #[test]
    fn free_space_that_cannot_be_allocated_does_not_suffice() {
        let place = tempfile::tempdir().unwrap();
        fs::create_dir(place.path().join("free-space-probe")).unwrap();
        assert!(!is_sufficient(place.path()));
    }
}
