//! Blocks and the chain of their checksums.

use xxhash_rust::xxh3::Xxh3;

/// Bytes of kind and length.
pub(crate) const FRAME_BYTES: usize = 9;
/// Bytes of a checksum.
pub(crate) const CHECKSUM_BYTES: usize = 16;
/// Bytes of a group's body before its state.
pub(crate) const GROUP_HEAD_BYTES: usize = 12;

/// The kinds of blocks.
pub(crate) const HEAD: u8 = 1;
pub(crate) const GROUP: u8 = 2;
pub(crate) const END: u8 = 3;
pub(crate) const SESSIONS: u8 = 4;

/// The checksum of the block before, and so of all before it.
#[derive(Clone, Copy)]
pub(crate) struct Chain(u128);

impl Chain {
    pub(crate) fn beginning(has_sessions: bool) -> Self {
        let mut hash = Xxh3::new();
        hash.update(&crate::head::preamble(has_sessions));
        Chain(hash.digest128())
    }

    /// Goes on by a block whose body comes in two pieces.
    pub(crate) fn follow(&mut self, frame: [u8; FRAME_BYTES], head: &[u8], rest: &[u8]) -> [u8; CHECKSUM_BYTES] {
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
