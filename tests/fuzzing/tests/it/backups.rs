//! Files that say they are backups: nothing but what was written is taken for whole, and the pieces in which a file comes
//! do not matter.

use rollcall_backup::{BackupFileError, BackupHeader, BackupPart, BackupReader, BackupWriter};
use rollcall_test_fuzzing::{Effort, Plan, Target, run, search, shape};
use rollcall_types::{BackupId, GroupId, LogIndex, WallTime};

fn written() -> Vec<u8> {
    let head = BackupHeader {
        id: BackupId([7; 16]),
        taken_at: WallTime::from_unix_ms(1_000),
        partitions: 1,
        cluster_id: "c".to_owned(),
        cluster_name: "lab".to_owned(),
        program: String::new(),
        has_sessions: false,
        filters_at_delivery: false,
    };

    let (mut writer, mut bytes) = BackupWriter::begin(&head);
    for (group, state) in [(GroupId(0), &b"accounts"[..]), (GroupId(1), b"")] {
        let (before, behind) = writer.group(group, LogIndex(1), state);
        bytes.extend([&before, state, &behind].concat());
    }

    bytes.extend(writer.end());
    bytes
}

fn read(bytes: &[u8], piece: usize) -> Reading {
    let mut reader = BackupReader::default();
    let mut parts = Vec::new();
    for piece in bytes.chunks(piece) {
        reader.push(piece);
        loop {
            match reader.next_part() {
                Ok(Some(part)) => parts.push(part),
                Ok(None) => break,
                Err(error) => return (parts, Err(error)),
            }
        }
    }

    (parts, reader.finish())
}

fn examples(whole: &[u8]) -> Vec<Vec<u8>> {
    vec![whole.to_vec(), whole[..20].to_vec(), whole[..whole.len() - 1].to_vec()]
}

fn target(examples: &[Vec<u8>]) -> Target<'_> {
    Target { name: "fuzzed_backups", examples, bytes_max: 400, cases: 60_000 }
}

type Reading = (Vec<BackupPart>, Result<(), BackupFileError>);

fn check(input: &[u8], whole: &[u8], read: impl Fn(&[u8], usize) -> Reading) -> Result<u64, String> {
    let (parts, end) = read(input, usize::MAX);
    if end.is_ok() != (input == whole) {
        return Err(format!("{} bytes end with {end:?}", input.len()));
    }

    let in_pieces = read(input, 1 + input.len() % 7);
    if in_pieces != (parts.clone(), end.clone()) {
        return Err(format!("whole {end:?}, in pieces {in_pieces:?}"));
    }

    Ok(shape((parts.len(), end.map_err(|error| error.to_string()))))
}

#[test]
fn fuzzed_backups_are_accepted_only_if_unmodified() {
    let whole = written();
    run(target(&examples(&whole)), |input| check(input, &whole, read));
}

#[test]
fn a_reader_that_ignores_trailing_bytes_is_detected() {
    let whole = written();
    let wrong = |input: &[u8], piece| match read(input, piece) {
        (parts, Err(BackupFileError::TrailingData)) => (parts, Ok(())),
        right => right,
    };

    let plan = Plan { seed: 1, effort: Effort::Cases(200_000) };
    let failure = search(target(&examples(&whole)), plan, |input| check(input, &whole, wrong)).unwrap_err();
    assert!(failure.wrong.contains("bytes end with"), "{failure:?}");
}
