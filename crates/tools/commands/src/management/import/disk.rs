//! Reads the files of an import.

use rollcall_import::Files;
use std::{
    fs::{self, File},
    io::Read as _,
    path::{Path, PathBuf},
};

const FILE_BYTES_MAX: u64 = 256 << 20;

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
