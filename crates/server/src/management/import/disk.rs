//! Reads the files of an import, and writes the translated configuration.

use crate::partial_file::PartialFile;
use rollcall_import::Files;
use rollcall_terminal::{failure::Failure, output};
use std::{
    fs::{self, File, Permissions},
    io::{Read as _, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

const FILE_BYTES_MAX: u64 = 256 << 20;
/// The translated configuration has no secrets, and the node's user must be able to read it.
const CONFIGURATION_MODE: u32 = 0o644;

pub(super) struct Disk;

impl Files for Disk {
    fn read(&self, path: &Path) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        let size = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
        if size.map_err(|error| error.to_string())? as u64 > FILE_BYTES_MAX {
            return Err("it is larger than 256 MiB; split it".to_owned());
        }
        Ok(bytes)
    }

    fn list(&self, directory: &Path) -> Result<Vec<PathBuf>, String> {
        let paths = fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        paths.map_err(|error| error.to_string())
    }
}

pub(super) fn write_configuration(path: &Path, text: &str, replace: bool) -> Result<(), Failure> {
    let name = path.display();
    if Disk.read(path).is_ok_and(|stored| stored == text.as_bytes()) {
        return Ok(());
    }
    if path.exists() && !replace {
        return Err(Failure::new(format!("{name} exists with other content; choose another file, or use --replace")));
    }
    PartialFile::create_beside(path)?.write_and_commit(|file| {
        file.write_all(text.as_bytes())
            .and_then(|()| file.set_permissions(Permissions::from_mode(CONFIGURATION_MODE)))
            .map_err(|error| Failure::io(format_args!("cannot write {name}"), &error))
    })?;
    output::print_stderr(format_args!("wrote {name}; it takes effect when a node starts with it"));
    Ok(())
}
