//! Evicts files from the OS page cache so that the next read comes from the disk.
//!
//! When a sync fails, Linux marks the unwritten pages as clean and keeps them. The next process would treat them as
//! durable and append after a gap. The failure cannot be recorded on the failed disk, so every startup evicts the files
//! that are written in place. Files that are replaced by a rename were synced successfully and need no eviction.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

/// Syncs the file, then evicts all of its pages. Blocks on disk I/O.
pub(crate) fn evict(file: &File) -> io::Result<()> {
    // The first sync may return an unreported error from the previous process.
    file.sync_data().or_else(|_| file.sync_data())?;
    rollcall_platform::disk::drop_cached_pages(file)
}

/// Calls [`evict`] on a file, or on each file directly inside a directory. Ignores a missing path.
pub(crate) fn evict_path(path: &Path) -> io::Result<()> {
    if !path.is_dir() {
        return evict_if_exists(path);
    }

    for item in fs::read_dir(path)? {
        let item = item?;
        if !item.file_type()?.is_dir() {
            evict_if_exists(&item.path())?;
        }
    }

    Ok(())
}

fn evict_if_exists(path: &Path) -> io::Result<()> {
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        file => evict(&file?),
    }
}
