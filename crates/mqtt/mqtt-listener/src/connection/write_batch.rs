//! Collects the packets of one batch, because each access to ntex's write buffer costs more than encoding a packet.

use ntex::io::IoBoxed;
use std::cell::Cell;

/// This many bytes go to ntex at once, so that write backpressure starts in time.
const BYTES_MAX: usize = 8 * 1024;
/// A buffer that has grown beyond this for a packet with large properties is not reused.
const SPARE_CAPACITY_MAX: usize = 8 * BYTES_MAX;

thread_local! {
    /// One buffer serves all connections of a worker, so that idle connections need none.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

#[derive(Default)]
pub(super) struct WriteBatch(Vec<u8>);

impl WriteBatch {
    /// Returns the buffer, to which the caller appends the start of a packet. [`Self::append`] must follow.
    #[inline]
    pub(super) fn buffer(&mut self) -> &mut Vec<u8> {
        if self.0.capacity() == 0 {
            self.0 = SPARE.take();
        }
        &mut self.0
    }

    /// Appends the last bytes of a packet. A large payload is not copied twice.
    #[inline]
    pub(super) fn append(&mut self, bytes: &[u8], io: &IoBoxed) {
        if self.0.len() + bytes.len() < BYTES_MAX {
            self.buffer().extend_from_slice(bytes);
        } else {
            self.write(bytes, io);
        }
    }

    /// Passes the packets to ntex, and returns the buffer to the worker.
    pub(super) fn flush(&mut self, io: &IoBoxed) {
        if !self.0.is_empty() {
            self.write(&[], io);
        }
        let buffer = std::mem::take(&mut self.0);
        if (1..=SPARE_CAPACITY_MAX).contains(&buffer.capacity()) {
            SPARE.set(buffer);
        }
    }

    fn write(&mut self, tail: &[u8], io: &IoBoxed) {
        // This fails only if the socket is closed, which the read path reports.
        drop(io.with_write_buf(|pages| {
            pages.extend_from_slice(&self.0);
            pages.extend_from_slice(tail);
        }));
        self.0.clear();
    }
}
