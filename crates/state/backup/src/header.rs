//! The header of a backup file.

use crate::{FORMAT_VERSION, FORMAT_VERSION_WITHOUT_SESSIONS, MAGIC, TEXT_BYTES_MAX};
use rollcall_types::{BackupId, WallTime};

/// The metadata in the first block of a backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BackupHeader {
    /// A random id, generated when the backup was created.
    pub id: BackupId,
    /// The cluster time at which the backup started.
    pub taken_at: WallTime,
    /// The number of partitions in the cluster.
    pub partitions: u16,
    pub cluster_id: String,
    pub cluster_name: String,
    /// The version of the program that created the backup.
    pub program: String,
    /// True if the backup may contain sessions after the Raft groups' states. The file's format version encodes this
    /// flag.
    pub has_sessions: bool,
    /// True if the cluster had `auth.filter_at_delivery`. Stored as a last byte, only if it is true.
    pub filters_at_delivery: bool,
}

impl BackupHeader {
    /// Returns the number of Raft group states in the backup: one for the cluster group and one per partition.
    #[must_use]
    pub fn group_count(&self) -> u32 {
        u32::from(self.partitions) + 1
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut body = self.id.0.to_vec();
        body.extend_from_slice(&self.taken_at.unix_ms().to_le_bytes());
        body.extend_from_slice(&self.partitions.to_le_bytes());

        for text in [&self.cluster_id, &self.cluster_name, &self.program] {
            let text = &text[..text.floor_char_boundary(TEXT_BYTES_MAX)];
            let length = u16::try_from(text.len()).unwrap_or_default();
            body.extend_from_slice(&length.to_le_bytes());
            body.extend_from_slice(text.as_bytes());
        }

        body.extend(self.filters_at_delivery.then_some(1));
        body
    }

    /// Returns `None` if the bytes are not a valid header.
    pub(crate) fn decode(body: &[u8], has_sessions: bool) -> Option<BackupHeader> {
        let (id, rest) = body.split_first_chunk::<16>()?;
        let (taken_at, rest) = rest.split_first_chunk::<8>()?;
        let (partitions, mut rest) = rest.split_first_chunk::<2>()?;
        let mut text = || {
            let (length, after) = rest.split_first_chunk::<2>()?;
            let length = usize::from(u16::from_le_bytes(*length));
            let (text, after) = after.split_at_checked(length)?;
            rest = after;
            String::from_utf8(text.to_vec()).ok()
        };

        let cluster_id = text()?;
        let cluster_name = text()?;
        let program = text()?;
        matches!(rest, [] | [1]).then_some(BackupHeader {
            id: BackupId(*id),
            taken_at: WallTime::from_unix_ms(u64::from_le_bytes(*taken_at)),
            partitions: u16::from_le_bytes(*partitions),
            cluster_id,
            cluster_name,
            program,
            has_sessions,
            filters_at_delivery: !rest.is_empty(),
        })
    }
}

/// Returns the magic bytes and the format version, which precede the first block.
pub(crate) fn preamble(has_sessions: bool) -> [u8; 17] {
    let mut bytes = [if has_sessions { FORMAT_VERSION } else { FORMAT_VERSION_WITHOUT_SESSIONS }; 17];
    bytes[..16].copy_from_slice(MAGIC);
    bytes
}
