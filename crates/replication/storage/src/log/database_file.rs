//! Syncs sled's data file, and pads its last segment with zeros.
//!
//! A sync after a write that extends the file also commits file system metadata, which costs a second flush and several
//! pages. sled reads zeros as the end of its log, and writes the same padding itself whenever it recovers.

use std::{
    fs::File,
    io::{self, Seek as _, SeekFrom, Write as _},
    path::Path,
};

/// The unit in which sled allocates its file.
const SEGMENT_BYTES: u64 = 512 << 10;

/// A segment that starts with a larger write is not padded, because too few such writes would fit into the padding.
const PADDED_WRITE_BYTES_MAX: u64 = SEGMENT_BYTES / 8;

pub(crate) struct DatabaseFile(File);

impl DatabaseFile {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        // In append mode, the padding cannot overwrite what one of sled's threads writes at the same time.
        File::options().append(true).open(path).map(DatabaseFile)
    }

    pub(crate) fn sync(&mut self) -> io::Result<()> {
        let used = self.0.seek(SeekFrom::End(0))? % SEGMENT_BYTES;
        if (1..=PADDED_WRITE_BYTES_MAX).contains(&used) {
            self.0.write_all(&vec![0; (SEGMENT_BYTES - used) as usize])?;
        }
        self.0.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn only_a_segment_that_starts_with_a_small_write_is_padded_and_its_data_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("db");
        let segment = sled::Config::new().segment_size;
        for (written, padded) in
            [(0, 0), (100, segment), (segment / 2, segment / 2), (segment, segment), (segment + 1, 2 * segment)]
        {
            let mut expected = vec![7u8; written];
            fs::write(&path, &expected).unwrap();
            DatabaseFile::open(&path).unwrap().sync().unwrap();
            expected.resize(padded, 0);
            assert!(fs::read(&path).unwrap() == expected, "after a write of {written} bytes");
        }
    }
}
