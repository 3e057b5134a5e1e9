//! Holds the packets that are read from a client while the server has paused the processing of that client's requests.
//! The packets stay encoded, so that their size is exact.

use crate::wire::{WireCodec, frame};
use ntex::{codec::Decoder, util::BytesMut};
use rollcall_mqtt_driver::{Backlog, ScanMode, Scanned};
use rollcall_session::DecodeFault;
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
};

/// A backlog below this size always accepts another packet.
const GUARANTEED_BYTES: usize = 4 << 10;
const BYTES_MAX: usize = 1 << 20;
/// The size of all backlogs of one worker thread at which they are limited to [`GUARANTEED_BYTES`].
const WORKER_BYTES_MAX: usize = 32 << 20;
const FIXED_HEADER_BYTES_MAX: usize = 5;

const PUBLISH: u8 = 3;
const PUBACK: u8 = 4;
const PUBREC: u8 = 5;
const PUBCOMP: u8 = 7;
const PINGREQ: u8 = 12;
const DISCONNECT: u8 = 14;
const AUTH: u8 = 15;
/// The packet types that do not depend on the client's earlier packets, and so may bypass the backlog.
const INDEPENDENT_TYPES: [u8; 5] = [PUBACK, PUBREC, PUBCOMP, PINGREQ, AUTH];

thread_local! {
    /// The total size of the backlogs of this worker thread.
    static WORKER_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// Whole packets, oldest first.
#[derive(Default)]
pub(crate) struct EncodedBacklog {
    bytes: VecDeque<u8>,
    /// The last packet, if it is a DISCONNECT.
    disconnect: Option<BytesMut>,
    /// True once `discard` was called. Every later packet except DISCONNECT is dropped.
    is_discarding: bool,
    /// The number of PUBLISH packets that are waiting or were discarded.
    unprocessed_publishes: u64,
}

impl EncodedBacklog {
    fn is_full(&self) -> bool {
        let limit = if WORKER_BYTES.get() < WORKER_BYTES_MAX { BYTES_MAX } else { GUARANTEED_BYTES };
        self.bytes.len() >= limit
    }

    fn push(&mut self, packet_type: u8, packet: &[u8]) {
        if packet_type == PUBLISH {
            self.unprocessed_publishes += 1;
        }

        if packet_type == DISCONNECT {
            self.disconnect = Some(BytesMut::copy_from_slice(packet));
        } else if !self.is_discarding {
            self.bytes.extend(packet);
            WORKER_BYTES.set(WORKER_BYTES.get() + packet.len());
        }
    }

    /// Returns the oldest bytes, which may end within a packet.
    pub(crate) fn contiguous_start(&self) -> &[u8] {
        self.bytes.as_slices().0
    }

    /// Removes and returns the oldest packet. A DISCONNECT is returned last.
    pub(crate) fn pop(&mut self) -> Option<BytesMut> {
        let header: Vec<u8> = self.bytes.iter().take(FIXED_HEADER_BYTES_MAX).copied().collect();
        let Ok(Some(frame)) = frame::peek(&header, u32::MAX) else {
            // `bytes` holds only whole packets, so a missing header means that it is empty.
            return self.disconnect.take();
        };

        let packet: Vec<u8> = self.bytes.drain(..frame.len()).collect();
        let is_publish = packet.first().is_some_and(|first_byte| first_byte >> 4 == PUBLISH);
        if is_publish {
            self.unprocessed_publishes -= 1;
        }
        WORKER_BYTES.set(WORKER_BYTES.get() - packet.len());

        if self.bytes.len() < self.bytes.capacity() / 4 {
            self.bytes.shrink_to_fit();
        }

        Some(BytesMut::copy_from_slice(packet))
    }
}

impl Backlog for EncodedBacklog {
    fn is_empty(&self) -> bool {
        self.bytes.is_empty() && !self.has_disconnect()
    }

    fn has_disconnect(&self) -> bool {
        self.disconnect.is_some()
    }

    fn unprocessed_publishes(&self) -> u64 {
        self.unprocessed_publishes
    }

    fn discard(&mut self) {
        WORKER_BYTES.set(WORKER_BYTES.get() - std::mem::take(&mut self.bytes).len());
        self.is_discarding = true;
    }
}

impl Drop for EncodedBacklog {
    fn drop(&mut self) {
        self.discard();
    }
}

/// Moves packets to a backlog until it finds one that can be handled at once.
pub(crate) struct BacklogDecoder<'a> {
    pub(crate) wire: &'a WireCodec,
    pub(crate) backlog: RefCell<&'a mut EncodedBacklog>,
    pub(crate) mode: ScanMode,
}

impl Decoder for BacklogDecoder<'_> {
    type Item = Scanned;
    type Error = DecodeFault;

    /// Returns `Independent` with a packet that bypasses the backlog, `Blocked` if no further packet can be read for
    /// now, and `None` if more bytes are needed.
    fn decode(&self, src: &mut BytesMut) -> Result<Option<Scanned>, DecodeFault> {
        let mut backlog = self.backlog.borrow_mut();
        while !backlog.has_disconnect() {
            let Some(packet_type) = src.first().map(|first| first >> 4) else { return Ok(None) };
            let stays_in_order = packet_type == PINGREQ && self.mode.keeps_pings_in_order;
            let bypasses_backlog =
                INDEPENDENT_TYPES.contains(&packet_type) && !stays_in_order && !backlog.is_discarding;
            if bypasses_backlog {
                // While the client does not read its responses, `may_respond` is false. A packet that needs a response
                // then stays in `src`, and the result is `Blocked`.
                let needs_response = !matches!(packet_type, PUBACK | PUBCOMP);
                if needs_response && !self.mode.may_respond {
                    break;
                }
                return Ok(self.wire.decode(src)?.map(Scanned::Independent));
            }

            match frame::peek(src, self.wire.packet_bytes_max) {
                // The fixed header is invalid. The codec fails on it too, and returns the matching `DecodeFault`.
                Err(_) => return self.wire.decode(src).map(|_| Some(Scanned::Blocked)),
                // A DISCONNECT is accepted even if the backlog is full.
                _ if backlog.is_full() && packet_type != DISCONNECT => break,
                Ok(Some(frame)) if frame.len() <= src.len() => {
                    backlog.push(packet_type, &src[..frame.len()]);
                    src.advance_to(frame.len());
                }
                Ok(_) => return Ok(None), // the packet is incomplete
            }
        }

        Ok(Some(Scanned::Blocked))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backlogs_of_a_worker_share_a_budget_and_return_it() {
        let packet = [&[0x30, 0xFD, 0x07][..], &[0; 1021]].concat();
        let filled = || {
            let mut backlog = EncodedBacklog::default();
            while !backlog.is_full() {
                backlog.push(3, &packet);
            }
            backlog
        };

        let mut large: Vec<_> = (0..WORKER_BYTES_MAX / BYTES_MAX).map(|_| filled()).collect();
        assert!(large.iter().all(|backlog| backlog.bytes.len() == BYTES_MAX));
        assert_eq!(filled().bytes.len(), GUARANTEED_BYTES);
        assert_eq!(large[0].pop().as_deref(), Some(&packet[..]));

        large[0].discard();
        assert_eq!(large[0].unprocessed_publishes, 1023);

        drop(large);
        assert_eq!(WORKER_BYTES.get(), 0);
    }
}
