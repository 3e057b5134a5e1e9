//! The block framing and the checksum chain of a backup file.

use xxhash_rust::xxh3::Xxh3;

/// The size of a block's kind and length fields.
pub(crate) const FRAME_BYTES: usize = 9;
pub(crate) const CHECKSUM_BYTES: usize = 16;
/// The size of the group id and log index that precede the state in a group block.
pub(crate) const GROUP_HEADER_BYTES: usize = 12;

/// The block kinds.
pub(crate) const HEADER: u8 = 1;
pub(crate) const GROUP: u8 = 2;
pub(crate) const END: u8 = 3;
pub(crate) const SESSIONS: u8 = 4;

/// The checksum of the previous block, which also covers all earlier blocks.
#[derive(Clone, Copy)]
pub(crate) struct ChecksumChain(u128);

impl ChecksumChain {
    pub(crate) fn new(has_sessions: bool) -> Self {
        let mut hash = Xxh3::new();
        hash.update(&crate::header::preamble(has_sessions));
        ChecksumChain(hash.digest128())
    }

    /// Advances the running checksum over a block whose body is `head` followed by `rest`, and returns the block's
    /// checksum.
    pub(crate) fn add_block(&mut self, frame: [u8; FRAME_BYTES], head: &[u8], rest: &[u8]) -> [u8; CHECKSUM_BYTES] {
        let mut hash = Xxh3::new();
        hash.update(&self.0.to_le_bytes());
        hash.update(&frame);
        hash.update(head);
        hash.update(rest);
        self.0 = hash.digest128();
        self.0.to_le_bytes()
    }
}

pub(crate) fn frame(kind: u8, length: u64) -> [u8; FRAME_BYTES] {
    let mut frame = [kind; FRAME_BYTES];
    frame[1..].copy_from_slice(&length.to_le_bytes());
    frame
}
