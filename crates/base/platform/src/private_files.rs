//! Keeps files private to their owner.

use rustix::fs::{FileType, Mode};
use std::{
    fs::{self, Permissions},
    io,
    os::{fd::AsFd, unix::fs::PermissionsExt as _},
    path::Path,
};

/// The permissions of the group and of all other accounts.
const SHARED: Mode = Mode::RWXG.union(Mode::RWXO);
const SHARED_BITS: u32 = 0o077;
const STICKY_BIT: u32 = 0o1000;

/// Makes every file private that this process and its children create. That includes a new file to which the shell
/// has redirected the output. Call it before starting threads.
pub fn restrict_new_files() {
    let inherited = rustix::process::umask(SHARED);
    rustix::process::umask(inherited | SHARED);

    // Only the owner may change a mode. The file of another account is that account's choice.
    let _not_the_owner = restrict_output(io::stdout());
    let _not_the_owner = restrict_output(io::stderr());
}

/// A file with content serves other programs too, and a mode that excludes other accounts was chosen on purpose, such
/// as for the group that collects logs. Both are left alone.
fn restrict_output(output: impl AsFd) -> rustix::io::Result<()> {
    let status = rustix::fs::fstat(&output)?;
    let mode = Mode::from_raw_mode(status.st_mode);
    let is_new_file = FileType::from_raw_mode(status.st_mode) == FileType::RegularFile && status.st_size == 0;
    if is_new_file && mode.intersects(Mode::RWXO) { rustix::fs::fchmod(&output, mode - SHARED) } else { Ok(()) }
}

/// Removes the permissions of the group and of other accounts from a file or directory.
///
/// It skips a sticky directory such as `/tmp`, which is meant to be shared, and a path whose mode this process cannot
/// change, such as the root of a Kubernetes volume.
pub fn restrict(path: &Path) -> io::Result<()> {
    use io::ErrorKind::{PermissionDenied, Unsupported};

    let mode = fs::metadata(path)?.permissions().mode();
    if mode & SHARED_BITS == 0 || mode & STICKY_BIT != 0 {
        return Ok(());
    }

    match fs::set_permissions(path, Permissions::from_mode(mode & !SHARED_BITS)) {
        Err(error) if matches!(error.kind(), PermissionDenied | Unsupported) => Ok(()),
        result => result,
    }
}

/// Applies [`restrict`] to `path` and everything in it, without following the symbolic links in it.
pub fn restrict_tree(path: &Path) -> io::Result<()> {
    restrict(path)?;
    if !path.is_dir() {
        return Ok(());
    }

    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if !entry.file_type()?.is_symlink() {
            restrict_tree(&entry.path())?;
        }
    }

    Ok(())
}
