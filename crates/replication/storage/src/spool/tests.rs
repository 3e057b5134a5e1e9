//! Tests of the spool files and the framing of their records.
#![allow(clippy::unwrap_used)]

use super::*;
use crate::metrics::Metrics;
use rollcall_types::EncodedRecord;

fn files(directory: &tempfile::TempDir) -> SpoolFiles {
    SpoolFiles::new(directory.path().join("spools/group"), Arc::new(Health::new(Arc::new(Metrics::new()))))
}

/// Appends records of these sizes, and returns them and the offset after them.
fn append(files: &SpoolFiles, spool: u64, sizes: &[usize]) -> (Vec<EncodedRecord>, u64) {
    let records: Vec<_> = sizes.iter().zip(1..).map(|(size, fill)| EncodedRecord(vec![fill; *size])).collect();
    let mut offset = 0;
    for record in &records {
        files.append(spool, offset, &record.0);
        offset += record.spool_bytes();
    }
    (records, offset)
}

fn read_all(files: &SpoolFiles, spool: u64, end: u64) -> Vec<EncodedRecord> {
    decode_frames(spool, 0, &files.read(spool, 0, end as usize).unwrap()).unwrap().records
}

#[test]
fn records_span_files_and_a_replay_repairs_a_torn_tail() {
    let directory = tempfile::tempdir().unwrap();
    let sizes = [10, SPOOL_SEGMENT_BYTES as usize - 30, 2 * SPOOL_SEGMENT_BYTES as usize, 1];
    let before = files(&directory);
    let (records, end) = append(&before, 1, &sizes);
    before.sync().unwrap();
    File::options().write(true).open(before.path((1, 2))).unwrap().set_len(5).unwrap();

    let after = files(&directory);
    assert!(after.read(1, 0, end as usize).is_err());

    append(&after, 1, &sizes);
    assert_eq!(read_all(&after, 1, end), records);
}

#[test]
fn only_whole_files_before_the_needed_offset_are_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let files = files(&directory);
    for spool in 1..=3 {
        append(&files, spool, &[2 * SPOOL_SEGMENT_BYTES as usize]);
    }

    files.delete_unneeded(|spool| [2 * SPOOL_SEGMENT_BYTES - 1, u64::MAX, 0][spool as usize - 1]).unwrap();
    files.sync().unwrap();

    let names = fs::read_dir(&files.directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    assert_eq!(Vec::from_iter(names.collect::<BTreeSet<_>>()), ["1-1", "1-2", "3-0", "3-1", "3-2"]);
}

#[test]
fn a_changed_moved_or_missing_record_is_detected() {
    let mut bytes = Vec::new();
    frame::encode(1, 0, b"ab", &mut bytes);
    assert_eq!(bytes[..4], [2, 0, 0, 0]);

    frame::encode(1, 10, b"cd", &mut bytes);
    assert_eq!(decode_frames(1, 0, &bytes[..19]).unwrap().next_bytes, 10);
    assert_eq!(decode_frames(2, 0, &bytes), Err(DamagedRecord { spool: 2, offset: 0 }));
    assert_eq!(decode_frames(1, 0, &[0; 64]), Err(DamagedRecord { spool: 1, offset: 0 }));

    bytes[19] ^= 1;
    assert_eq!(decode_frames(1, 0, &bytes).unwrap().records, [EncodedRecord(b"ab".to_vec())]);
    assert_eq!(decode_frames(1, 10, &bytes[10..]), Err(DamagedRecord { spool: 1, offset: 10 }));
}
