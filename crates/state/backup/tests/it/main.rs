//! A backup is read as it was written, and anything else is refused with a sentence.

#![allow(clippy::unwrap_used, missing_docs)]

use rollcall_backup::{
    BODY_BYTES_MAX, BackupFileError, BackupHeader, BackupPart, BackupReader, BackupWriter, FORMAT_VERSION,
    GROUP_BODY_BYTES_MAX, MAGIC,
};
use rollcall_types::{BackupId, GroupId, InboxGroup, LogIndex, WallTime};
use std::fmt::Write as _;

const STATES: [&[u8]; 3] = [b"accounts", b"", b"clients and messages"];
/// What [`written`] made when it was first tried, in hexadecimal digits.
const FIRST: &str = include_str!("../bytes/v1/backup.hex");

fn head() -> BackupHeader {
    BackupHeader {
        id: BackupId([7; 16]),
        taken_at: WallTime::from_unix_ms(1_700_000_000_000),
        partitions: 2,
        cluster_id: "0123456789abcdef0123456789abcdef".to_owned(),
        cluster_name: "l\u{e4}b".to_owned(),
        program: "0.1.0".to_owned(),
        has_sessions: false,
        filters_at_delivery: false,
    }
}

/// The blocks one by one, the preamble with the first.
fn blocks() -> Vec<Vec<u8>> {
    let (mut writer, begin) = BackupWriter::begin(&head());
    let mut blocks = vec![begin];
    for (group, state) in (0..).zip(STATES) {
        let (before, behind) = writer.group(GroupId(group), LogIndex(70_000), state);
        blocks.push([&before, state, &behind].concat());
    }

    blocks.push(writer.end());
    blocks
}

fn written() -> Vec<u8> {
    blocks().concat()
}

fn read(bytes: &[u8], piece: usize) -> Result<Vec<BackupPart>, BackupFileError> {
    let mut reader = BackupReader::default();
    let mut parts = Vec::new();
    for piece in bytes.chunks(piece) {
        reader.push(piece);
        while let Some(part) = reader.next_part()? {
            parts.push(part);
        }
    }

    reader.finish()?;
    Ok(parts)
}

fn parts() -> Vec<BackupPart> {
    let group = |(group, state): (u32, &[u8])| BackupPart::Group {
        group: GroupId(group),
        index: LogIndex(70_000),
        state: state.to_vec(),
    };
    [BackupPart::Header(head())].into_iter().chain((0..).zip(STATES).map(group)).chain([BackupPart::End]).collect()
}

#[test]
fn a_backup_round_trips_in_chunks_of_any_size() {
    for piece in [1, 2, 7, 16, 17, 64, usize::MAX] {
        assert_eq!(read(&written(), piece), Ok(parts()), "in pieces of {piece}");
    }
}

#[test]
fn the_backup_file_format_is_stable() {
    let mut hex = String::new();
    written().iter().for_each(|byte| write!(hex, "{byte:02x}").unwrap());
    let lines: Vec<_> = hex.as_bytes().chunks(64).map(|line| std::str::from_utf8(line).unwrap()).collect();
    assert_eq!(format!("{}\n", lines.join("\n")), FIRST);
}

#[test]
fn truncation_at_any_offset_is_detected() {
    let whole = written();
    for cut in 0..whole.len() {
        assert_eq!(read(&whole[..cut], 64), Err(BackupFileError::Truncated), "cut at {cut}");
    }
}

#[test]
fn any_corrupted_byte_is_detected() {
    let whole = written();
    for at in 0..whole.len() {
        for flip in [1, 0x80] {
            let mut changed = whole.clone();
            changed[at] ^= flip;

            let error = read(&changed, 64).unwrap_err();
            match at {
                0..16 => assert_eq!(error, BackupFileError::NotABackup, "{at}"),
                16 => assert!(
                    matches!(error, BackupFileError::UnsupportedVersion { .. } | BackupFileError::Damaged { .. }),
                    "{at}: {error}"
                ),
                // A length that is wrong looks like a cut, unless it is beyond all bounds.
                _ => assert!(
                    matches!(error, BackupFileError::Damaged { .. } | BackupFileError::Truncated),
                    "{at}: {error}"
                ),
            }
        }
    }
}

#[test]
fn missing_reordered_duplicate_and_foreign_blocks_are_rejected() {
    let of =
        |order: &[usize]| read(&order.iter().map(|block| blocks()[*block].clone()).collect::<Vec<_>>().concat(), 64);
    for order in [&[0, 2, 3, 4][..], &[0, 1, 2, 4], &[0, 2, 1, 3, 4], &[0, 1, 1, 2, 3, 4], &[0, 4]] {
        let error = of(order).unwrap_err();
        assert!(matches!(error, BackupFileError::Damaged { .. }), "{order:?}: {error}");
    }

    let other = BackupHeader { id: BackupId([8; 16]), ..head() };
    let (_, begin) = BackupWriter::begin(&other);
    let mixed = [&begin, &blocks()[1..].concat()[..]].concat();
    let refused = read(&mixed, 64).unwrap_err().to_string();
    assert_eq!(refused, "the backup is damaged at the group \"cluster\"; download it again, or create a new one");
    assert_eq!(of(&[0, 1, 2, 3, 4, 4]), Err(BackupFileError::TrailingData));
    assert_eq!(read(&[&written()[..], b"\n"].concat(), 64), Err(BackupFileError::TrailingData));
}

#[test]
fn a_backup_that_was_written_wrongly_is_refused_though_its_checksums_fit() {
    let (mut writer, mut bytes) = BackupWriter::begin(&head());
    let (before, behind) = writer.group(GroupId(1), LogIndex(1), b"x");
    bytes.extend([&before[..], b"x", &behind].concat());

    let refused = read(&bytes, 64).unwrap_err().to_string();
    let said = "the backup is out of order: expected the group \"cluster\", found partition-0; download it again, or \
     create a new one";
    assert_eq!(refused, said);

    let (writer, mut bytes) = BackupWriter::begin(&head());
    bytes.extend(writer.end());
    assert!(matches!(read(&bytes, 64), Err(BackupFileError::OutOfOrder { .. })));
}

#[test]
fn non_backup_files_and_newer_formats_have_their_own_errors() {
    assert_eq!(read(b"", 1), Err(BackupFileError::Truncated));
    assert_eq!(read(b"PK\x03\x04 something else", 64), Err(BackupFileError::NotABackup));
    assert_eq!(read(&MAGIC[..4], 64), Err(BackupFileError::Truncated));

    let mut later = written();
    later[16] = FORMAT_VERSION + 1;

    let said = "the backup has format version 3, but this release supports only up to 2; use the release that \
         created the backup, or a newer one";
    assert_eq!(read(&later, 64).unwrap_err().to_string(), said);

    // A length beyond all bounds is refused before anything is waited for.
    let mut long = written()[..17].to_vec();
    long.push(1);
    long.extend((BODY_BYTES_MAX + 1).to_le_bytes());
    assert!(matches!(read(&long, 64), Err(BackupFileError::Damaged { .. })));
}

#[test]
fn a_group_may_announce_any_possible_size_without_an_allocation() {
    let announcing = |length: u64| {
        let mut bytes = blocks().remove(0);
        bytes.push(2);
        bytes.extend(length.to_le_bytes());
        bytes.extend([0_u8; 100]);
        read(&bytes, 64)
    };

    for length in [BODY_BYTES_MAX + 1, 1 << 32, GROUP_BODY_BYTES_MAX] {
        assert_eq!(announcing(length), Err(BackupFileError::Truncated), "{length}");
    }

    for length in [GROUP_BODY_BYTES_MAX + 1, u64::MAX] {
        assert!(matches!(announcing(length), Err(BackupFileError::Damaged { .. })), "{length}");
    }
}

#[test]
fn sessions_follow_the_groups_in_format_2_and_nowhere_else() {
    let with_sessions = |has_sessions, groups: usize| {
        let (mut writer, mut bytes) = BackupWriter::begin(&BackupHeader { has_sessions, ..head() });
        for (group, state) in (0..).zip(STATES).take(groups) {
            let (before, behind) = writer.group(GroupId(group), LogIndex(70_000), state);
            bytes.extend([&before, state, &behind].concat());
        }
        [bytes, writer.sessions(InboxGroup(1), b"part"), writer.end()].concat()
    };

    let bytes = with_sessions(true, STATES.len());
    let block = b"\x04\x06\0\0\0\0\0\0\0\x01\0part";
    assert!(bytes[16] == 2 && bytes.windows(block.len()).any(|window| window == block));

    let mut expected = parts();
    expected[0] = BackupPart::Header(BackupHeader { has_sessions: true, ..head() });
    expected.insert(STATES.len() + 1, BackupPart::Sessions { group: InboxGroup(1), part: b"part".to_vec() });
    assert_eq!(read(&bytes, 7), Ok(expected));

    for wrong in [with_sessions(false, STATES.len()), with_sessions(true, 1)] {
        assert!(matches!(read(&wrong, 64), Err(BackupFileError::Damaged { .. })));
    }
}
