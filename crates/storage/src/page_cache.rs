//! Makes the next read of a file come from the disk.
//!
//! When a sync fails, Linux marks the unwritten pages clean and keeps them. The next process would read them as if they
//! were durable, and write behind a hole. A failure cannot be recorded on the disk that failed, so every start drops the
//! pages of the files that are written in place. Files that are renamed into place had a successful sync, and need none of this.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

/// Writes the file's dirty pages, then drops all of its pages. Blocks on the disk.
pub(crate) fn evict(file: &File) -> io::Result<()> {
    // The first sync may report a failure of the previous process that nobody has seen yet.
    file.sync_data().or_else(|_| file.sync_data())?;
    #[cfg(target_os = "linux")]
    rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?;
    Ok(())
}

/// [`evict`] for a file, or for each file directly in a directory. A missing path is no error.
pub(crate) fn evict_path(path: &Path) -> io::Result<()> {
    if !path.is_dir() {
        return evict_if_there(path);
    }
    for item in fs::read_dir(path)? {
        let item = item?;
        if !item.file_type()?.is_dir() {
            evict_if_there(&item.path())?;
        }
    }
    Ok(())
}

fn evict_if_there(path: &Path) -> io::Result<()> {
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        file => evict(&file?),
    }
}
