//! Encodes the parts of a backup as blocks.

use crate::{
    BackupHeader,
    block::{ChecksumChain, END, GROUP, GROUP_HEADER_BYTES, HEADER, SESSIONS, frame},
    header::preamble,
};
use rollcall_types::{GroupId, InboxGroup, LogIndex};

/// Encodes the blocks of one backup. To avoid copying a group's state, it returns only the bytes that go before and
/// after the state.
pub struct BackupWriter {
    chain: ChecksumChain,
    groups: u32,
}

impl BackupWriter {
    /// Returns a writer and the first bytes of the backup: the preamble and the header block.
    #[must_use]
    pub fn begin(head: &BackupHeader) -> (Self, Vec<u8>) {
        let mut writer = BackupWriter { chain: ChecksumChain::new(head.has_sessions), groups: 0 };
        let mut bytes = preamble(head.has_sessions).to_vec();
        bytes.extend(writer.block(HEADER, &head.encode()));
        (writer, bytes)
    }

    /// Returns the bytes to write before and after a group's state. `index` is the log index at which the state was
    /// read.
    pub fn group(&mut self, group: GroupId, index: LogIndex, state: &[u8]) -> (Vec<u8>, Vec<u8>) {
        self.groups += 1;
        let mut head = group.0.to_le_bytes().to_vec();
        head.extend_from_slice(&index.0.to_le_bytes());
        let frame = frame(GROUP, (GROUP_HEADER_BYTES + state.len()) as u64);
        let checksum = self.chain.add_block(frame, &head, state);
        ([&frame[..], &head].concat(), checksum.to_vec())
    }

    /// Encodes the next chunk of an inbox group's sessions. Session blocks must follow all group blocks.
    pub fn sessions(&mut self, group: InboxGroup, part: &[u8]) -> Vec<u8> {
        self.block(SESSIONS, &[&group.0.to_le_bytes(), part].concat())
    }

    /// Encodes the end marker.
    #[must_use]
    pub fn end(mut self) -> Vec<u8> {
        let groups = self.groups;
        self.block(END, &groups.to_le_bytes())
    }

    fn block(&mut self, kind: u8, body: &[u8]) -> Vec<u8> {
        let frame = frame(kind, body.len() as u64);
        let checksum = self.chain.add_block(frame, body, &[]);
        [&frame[..], body, &checksum].concat()
    }
}
