//! Collects the packets of one batch, because each access to ntex's write buffer costs more than encoding a packet.
//!
//! A large batch on plain TCP goes straight to the socket while that buffer is empty, and only the rest is copied to it.
//!
//! A large payload is copied to that buffer in chunks, as the client reads it. TLS would otherwise encrypt all of it at
//! once, so sharing ntex's pages between connections would not be enough.

use crate::transport::{gate::Gate, socket::write_directly};
use ntex::io::IoBoxed;
use rollcall_session::Delivery;
use rollcall_types::Message;
use std::{cell::Cell, io::IoSlice, rc::Rc, sync::Arc};

/// This many bytes go to ntex at once, so that write backpressure starts in time.
const BYTES_MAX: usize = 8 * 1024;
/// The same for plain TCP, where each write is a system call.
const DIRECT_BYTES_MAX: usize = 64 * 1024;
/// The socket's task writes a smaller batch, after the worker's other connections have run. Their code then stays in
/// the processor's caches and predictors, which a system call disturbs.
const DIRECT_BYTES_MIN: usize = 4 * 1024;
/// A payload of this size is written from its message, without a copy.
const BORROWED_BYTES_MIN: usize = DIRECT_BYTES_MIN;
/// A buffer that has grown beyond this for a packet with large properties is not reused.
const SPARE_CAPACITY_MAX: usize = 2 * DIRECT_BYTES_MAX;
/// Fills two of ntex's pages, including the framing of TLS and WebSocket.
const CHUNK_BYTES: usize = 32_000;

thread_local! {
    /// One buffer serves all connections of a worker, so that idle connections need none.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Where a batch is written.
#[derive(Clone, Copy)]
pub(super) struct Output<'a> {
    pub(super) io: &'a IoBoxed,
    /// Set for plain TCP.
    pub(super) direct: Option<&'a Rc<Gate>>,
}

impl Output<'_> {
    #[inline]
    fn batch_bytes_max(self) -> usize {
        if self.direct.is_some() { DIRECT_BYTES_MAX } else { BYTES_MAX }
    }

    /// Returns how many bytes the socket has accepted.
    fn write_directly(self, slices: &[IoSlice<'_>]) -> usize {
        let is_large = slices.iter().map(|slice| slice.len()).sum::<usize>() >= DIRECT_BYTES_MIN;
        let is_next = |_: &_| is_large && self.io.is_active() && self.io.with_write_dst(|pages| pages.is_empty());
        self.direct.filter(is_next).map_or(0, |gate| write_directly(gate, slices))
    }
}

#[derive(Default)]
pub(super) struct WriteBatch {
    packets: Vec<u8>,
    /// The messages whose payloads are not in `packets`, each with the offset at which it belongs.
    borrowed: Vec<(usize, Arc<Message>)>,
    partial: Option<Box<PartialPublish>>,
}

/// A PUBLISH of which ntex has only the start.
struct PartialPublish {
    delivery: Delivery,
    /// The number of payload bytes that ntex has.
    written: usize,
    /// The packets that follow it. They count toward the connection's limit on unsent responses.
    responses: Vec<u8>,
}

impl WriteBatch {
    /// Returns the buffer, to which the caller appends the start of a packet. [`Self::append_payload`] must follow.
    #[inline]
    pub(super) fn buffer(&mut self) -> &mut Vec<u8> {
        if self.packets.capacity() == 0 {
            self.packets = SPARE.take();
        }
        &mut self.packets
    }

    #[inline]
    fn len(&self) -> usize {
        self.packets.len() + self.borrowed.iter().map(|(_, message)| message.payload.len()).sum::<usize>()
    }

    /// Appends a whole packet.
    #[inline]
    pub(super) fn append(&mut self, bytes: &[u8], output: Output<'_>) {
        if self.len() + bytes.len() < output.batch_bytes_max() {
            self.buffer().extend_from_slice(bytes);
        } else {
            self.write(bytes, output);
        }
    }

    /// Appends the payload of a PUBLISH. What the transport cannot take yet waits for [`Self::resume`].
    #[inline]
    pub(super) fn append_payload(&mut self, delivery: &Delivery, output: Output<'_>) {
        let payload = &delivery.message.payload;
        if self.len() + payload.len() >= output.batch_bytes_max() {
            self.write_payload(delivery, output);
        } else if payload.len() >= BORROWED_BYTES_MIN && output.direct.is_some() && self.partial.is_none() {
            self.borrowed.push((self.packets.len(), delivery.message.clone()));
        } else {
            self.packets.extend_from_slice(payload);
        }
    }

    #[inline(never)]
    fn write_payload(&mut self, delivery: &Delivery, output: Output<'_>) {
        let payload = &delivery.message.payload;
        if self.partial.is_some() {
            return self.write(payload, output);
        }

        let sent = self.write_directly(payload, output);
        let written = payload.len().min(sent + CHUNK_BYTES.saturating_sub(self.packets.len()));
        self.copy_to_ntex(&payload[sent..written], output);
        if written == payload.len() {
            return;
        }

        self.partial = Some(Box::new(PartialPublish { delivery: delivery.clone(), written, responses: Vec::new() }));
        self.resume(output);
    }

    #[inline]
    pub(super) fn has_partial(&self) -> bool {
        self.partial.is_some()
    }

    /// Returns the delivery of a partial PUBLISH, and the size of the responses behind it.
    pub(super) fn partial_mut(&mut self) -> Option<(&mut Delivery, usize)> {
        self.partial.as_deref_mut().map(|partial| (&mut partial.delivery, partial.responses.len()))
    }

    /// Returns the number of bytes that wait for [`Self::resume`].
    pub(super) fn deferred_bytes(&self) -> usize {
        let Some(partial) = &self.partial else { return 0 };
        partial.delivery.message.payload.len() - partial.written + partial.responses.len()
    }

    /// Continues a partial PUBLISH. If it remains partial, there is write backpressure, whose end wakes the connection.
    pub(super) fn resume(&mut self, output: Output<'_>) {
        let io = output.io;

        // ntex reports backpressure until the connection polls the stream, even if the socket has taken everything.
        while let Some(partial) = &mut self.partial
            && (!io.is_wr_backpressure() || io.with_write_dst(|pages| pages.is_empty()))
        {
            let payload = &partial.delivery.message.payload;
            partial.written += output.write_directly(&[IoSlice::new(&payload[partial.written..])]);

            let rest = &payload[partial.written..];
            let is_last = rest.len() <= CHUNK_BYTES;
            let result = io.with_write_src(|pages| {
                pages.extend_from_slice(&rest[..rest.len().min(CHUNK_BYTES)]);
                if is_last {
                    pages.extend_from_slice(&partial.responses);
                }
            });

            partial.written += CHUNK_BYTES;

            // After an error, ntex rejects all later packets too.
            if is_last || result.is_err() {
                self.partial = None;
            }
        }
    }

    /// Passes the packets to ntex, and returns the buffer to the worker.
    pub(super) fn flush(&mut self, output: Output<'_>) {
        if !self.packets.is_empty() {
            self.write(&[], output);
        }
        let buffer = std::mem::take(&mut self.packets);
        if (1..=SPARE_CAPACITY_MAX).contains(&buffer.capacity()) {
            SPARE.set(buffer);
        }
    }

    fn write(&mut self, tail: &[u8], output: Output<'_>) {
        if let Some(partial) = &mut self.partial {
            partial.responses.append(&mut self.packets);
            partial.responses.extend_from_slice(tail);
            return;
        }

        let sent = self.write_directly(tail, output);
        self.copy_to_ntex(&tail[sent..], output);
    }

    /// Removes the packets that the socket accepts. Returns how many bytes of `tail` it has accepted after them.
    /// No payload is borrowed afterwards.
    fn write_directly(&mut self, tail: &[u8], output: Output<'_>) -> usize {
        let sent = match (&self.borrowed[..], tail) {
            ([], []) => output.write_directly(&[IoSlice::new(&self.packets)]),
            _ => output.write_directly(&Vec::from_iter(self.pieces().chain([tail]).map(IoSlice::new))),
        };

        let of_packets = sent.min(self.len());
        self.remove_start(of_packets);
        sent - of_packets
    }

    /// Iterates over the bytes of the batch in order.
    fn pieces(&self) -> impl Iterator<Item = &[u8]> {
        let mut start = 0;
        let end = self.borrowed.last().map_or(0, |(offset, _)| *offset);
        let with_payloads = self.borrowed.iter().flat_map(move |(offset, message)| {
            [&self.packets[std::mem::replace(&mut start, *offset)..*offset], &message.payload]
        });

        with_payloads.chain([&self.packets[end..]])
    }

    /// Leaves the other bytes in `packets`.
    fn remove_start(&mut self, bytes: usize) {
        if bytes == self.len() {
            self.packets.clear();
        } else {
            if !self.borrowed.is_empty() {
                self.packets = Vec::from_iter(self.pieces()).concat();
            }
            self.packets.drain(..bytes);
        }

        self.borrowed = Vec::new();
    }

    fn copy_to_ntex(&mut self, tail: &[u8], output: Output<'_>) {
        if self.packets.is_empty() && tail.is_empty() {
            return;
        }

        // This fails only if the socket is closed, which the read path reports.
        drop(output.io.with_write_src(|pages| {
            pages.extend_from_slice(&self.packets);
            pages.extend_from_slice(tail);
        }));
        self.packets.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::{MessageProperties, QoS};

    #[test]
    fn the_rest_of_a_partly_written_batch_includes_its_borrowed_payloads() {
        let message = |payload: &str| {
            let properties = MessageProperties::default();
            Arc::new(Message {
                topic: "t".into(),
                payload: payload.into(),
                qos: QoS::AtMostOnce,
                retain: false,
                properties,
            })
        };

        let whole = b"abXYcZde";
        for sent in 0..=whole.len() {
            let borrowed = vec![(2, message("XY")), (3, message("Z"))];
            let mut batch = WriteBatch { packets: b"abcde".to_vec(), borrowed, partial: None };

            batch.remove_start(sent);

            assert_eq!((&batch.packets[..], batch.len()), (&whole[sent..], whole.len() - sent));
        }
    }
}
