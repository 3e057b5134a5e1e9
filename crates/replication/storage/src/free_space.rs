//! Checks whether a disk that was full has enough free space for a restart.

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
    fn free_space_that_cannot_be_allocated_does_not_suffice() {
        let place = tempfile::tempdir().unwrap();
        fs::create_dir(place.path().join("free-space-probe")).unwrap();
        assert!(!is_sufficient(place.path()));
    }
}
