//! An incremental parser for backup files.

use crate::{
    BODY_BYTES_MAX, BackupFileError, BackupHead, FORMAT_VERSION, FORMAT_VERSION_WITHOUT_SESSIONS, MAGIC,
    block::{CHECKSUM_BYTES, Chain, END, FRAME_BYTES, GROUP, GROUP_HEAD_BYTES, HEAD, SESSIONS},
};
use rollcall_types::{GroupId, InboxGroup, LogIndex};

/// A part of a backup whose checksum has been verified.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Part {
    /// The backup's metadata. This is always the first part.
    Head(BackupHead),
    /// The state of one Raft group. Groups appear in the order of their ids.
    Group {
        group: GroupId,
        /// The log index at which the state was read.
        index: LogIndex,
        /// The state in snapshot encoding.
        state: Vec<u8>,
    },
    /// A chunk of an inbox group's sessions or of their queued messages.
    Sessions {
        group: InboxGroup,
        /// The encoded chunk, which has its own format version.
        part: Vec<u8>,
    },
    /// The end marker: the backup is complete.
    End,
}

/// Parses a backup from chunks of any size. It buffers one block at a time.
pub struct BackupReader {
    waiting: Vec<u8>,
    chain: Chain,
    expects: Expects,
    has_sessions: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Expects {
    Preamble,
    Head,
    /// The id of the next group, and the total number of groups.
    Group(u32, u32),
    End(u32),
    Nothing,
}

impl Default for BackupReader {
    fn default() -> Self {
        BackupReader {
            waiting: Vec::new(),
            chain: Chain::beginning(false),
            has_sessions: false,
            expects: Expects::Preamble,
        }
    }
}

impl BackupReader {
    /// Appends input bytes. Call [`Self::part`] until it returns `None` before pushing more, so that the buffer stays
    /// small.
    pub fn push(&mut self, bytes: &[u8]) {
        self.waiting.extend_from_slice(bytes);
    }

    /// Returns the next part, or `None` if more bytes are needed. Fails if the input is not a backup or is damaged.
    pub fn part(&mut self) -> Result<Option<Part>, BackupFileError> {
        if self.expects == Expects::Preamble && !self.preamble()? {
            return Ok(None);
        }
        if self.expects == Expects::Nothing {
            return if self.waiting.is_empty() { Ok(None) } else { Err(BackupFileError::GoesOn) };
        }
        let Some(&frame) = self.waiting.first_chunk::<FRAME_BYTES>() else { return Ok(None) };
        let [kind, length @ ..] = frame;
        let length = u64::from_le_bytes(length);
        if length > BODY_BYTES_MAX {
            return Err(self.damaged());
        }
        let body_end = FRAME_BYTES + usize::try_from(length).unwrap_or(usize::MAX);
        let Some(block) = self.waiting.get(..body_end.saturating_add(CHECKSUM_BYTES)) else { return Ok(None) };
        let (body, checksum) = block[FRAME_BYTES..].split_at(body_end - FRAME_BYTES);
        if self.chain.follow(frame, body, &[]) != checksum {
            return Err(self.damaged());
        }
        let (part, expects) = self.expects.take(kind, body, self.has_sessions)?;
        self.expects = expects;
        self.waiting.drain(..body_end + CHECKSUM_BYTES);
        Ok(Some(part))
    }

    /// Checks at the end of the input that the backup is complete.
    pub fn finish(&self) -> Result<(), BackupFileError> {
        match self.expects {
            Expects::Nothing => Ok(()),
            Expects::Preamble if !MAGIC.starts_with(&self.waiting[..self.waiting.len().min(MAGIC.len())]) => {
                Err(BackupFileError::NoBackup)
            }
            _ => Err(BackupFileError::Cut),
        }
    }

    /// Consumes the magic bytes and the format version. Returns false if more bytes are needed.
    fn preamble(&mut self) -> Result<bool, BackupFileError> {
        let there = &self.waiting[..self.waiting.len().min(MAGIC.len())];
        if !MAGIC.starts_with(there) {
            return Err(BackupFileError::NoBackup);
        }
        match self.waiting.get(MAGIC.len()) {
            None => Ok(false),
            Some(&version @ (FORMAT_VERSION_WITHOUT_SESSIONS | FORMAT_VERSION)) => {
                self.has_sessions = version == FORMAT_VERSION;
                self.chain = Chain::beginning(self.has_sessions);
                self.waiting.drain(..=MAGIC.len());
                self.expects = Expects::Head;
                Ok(true)
            }
            Some(&0) => Err(self.damaged()),
            Some(&found) => Err(BackupFileError::Newer { found }),
        }
    }

    fn damaged(&self) -> BackupFileError {
        self.expects.damaged()
    }
}

impl Expects {
    /// Parses a block whose checksum is verified. Returns its part and the block that is expected next.
    fn take(self, kind: u8, body: &[u8], has_sessions: bool) -> Result<(Part, Expects), BackupFileError> {
        match (kind, self) {
            (HEAD, Expects::Head) => {
                let head = BackupHead::decode(body, has_sessions).ok_or_else(|| self.damaged())?;
                let groups = head.groups();
                Ok((Part::Head(head), Expects::Group(0, groups)))
            }
            (GROUP, _) => {
                let (head, state) = body.split_first_chunk::<GROUP_HEAD_BYTES>().ok_or_else(|| self.damaged())?;
                let [a, b, c, d, index @ ..] = *head;
                let group = GroupId(u32::from_le_bytes([a, b, c, d]));
                match self {
                    Expects::Group(wanted, of) if group.0 == wanted => {
                        let next = wanted + 1;
                        let expects = if next == of { Expects::End(of) } else { Expects::Group(next, of) };
                        let index = LogIndex(u64::from_le_bytes(index));
                        Ok((Part::Group { group, index, state: state.to_vec() }, expects))
                    }
                    _ => Err(self.wrong(&group.to_string())),
                }
            }
            (SESSIONS, Expects::End(_)) if has_sessions => {
                let (group, part) = body.split_first_chunk().ok_or_else(|| self.damaged())?;
                Ok((Part::Sessions { group: InboxGroup(u16::from_le_bytes(*group)), part: part.to_vec() }, self))
            }
            (END, Expects::End(groups)) if body == groups.to_le_bytes() => Ok((Part::End, Expects::Nothing)),
            (HEAD, _) => Err(self.wrong("a header")),
            (END, _) => Err(self.wrong("the end marker")),
            _ => Err(self.damaged()),
        }
    }

    fn damaged(self) -> BackupFileError {
        BackupFileError::Damaged { place: self.name() }
    }

    fn wrong(self, found: &str) -> BackupFileError {
        BackupFileError::OutOfOrder { found: found.to_owned(), wanted: self.name() }
    }

    fn name(self) -> String {
        match self {
            Expects::Preamble | Expects::Head => "the header".to_owned(),
            Expects::Group(group, _) => format!("the group {:?}", GroupId(group).to_string()),
            Expects::End(_) | Expects::Nothing => "the end marker".to_owned(),
        }
    }
}
