//! The I/O task of one QUIC connection, which moves bytes between its stream and ntex's buffers.

use super::migration::IDLE_CHECK_INTERVAL;
use crate::transport::gate::{Gate, LINGER_TIMEOUT, SCRATCH, SocketClosed};
use ntex::{
    io::{Handle, IoContext, IoStream, IoTaskStatus, Readiness},
    util::BytePages,
};
use quinn::{Connection, RecvStream, SendStream, VarInt};
use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    rc::Rc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    sync::oneshot,
    time::{MissedTickBehavior, interval, timeout},
};

/// How long the release of the claim waits for the client to acknowledge the last bytes. A stopping node gives up its
/// lease right afterwards, and can then no longer retransmit them.
const ACKNOWLEDGEMENT_TIMEOUT: Duration = Duration::from_millis(100);
/// The maximum number of reads in a row. The task then yields to the other connections of its thread.
const CONSECUTIVE_READS_MAX: usize = 16;
/// The bounds of the send window, which limits the unacknowledged bytes that quinn keeps for a client.
pub(super) const SEND_WINDOW_BYTES_MIN: u64 = 64 << 10;
const SEND_WINDOW_BYTES_MAX: u64 = 1 << 20;

pub(super) struct QuicStream {
    connection: Connection,
    send: SendStream,
    send_window: u64,
    receive: RecvStream,
    gate: Rc<Gate>,
    /// Dropped to signal the close.
    closed: oneshot::Sender<()>,
}

/// All writes go through the I/O task, because quinn sends from a task of its own anyway.
struct NoDirectWrite;

impl Handle for NoDirectWrite {}

impl IoStream for QuicStream {
    fn start(self, ctx: IoContext) -> Box<dyn Handle> {
        ntex_rt::spawn_detached(self.run(ctx));
        Box::new(NoDirectWrite)
    }
}

impl QuicStream {
    pub(super) fn new(
        connection: Connection,
        (send, receive): (SendStream, RecvStream),
        gate: Rc<Gate>,
    ) -> (Self, SocketClosed) {
        let (closed, signal) = SocketClosed::channel();
        (QuicStream { connection, send, send_window: SEND_WINDOW_BYTES_MIN, receive, gate, closed }, signal)
    }

    async fn run(mut self, ctx: IoContext) {
        let mut is_reading = true;
        let mut address_checks = interval(IDLE_CHECK_INTERVAL);
        address_checks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let mut idle_check = super::idle::IdleCheck::default();
        poll_fn(|cx| {
            while address_checks.poll_tick(cx).is_ready() {
                self.gate.check_address();
                idle_check.run(&self.connection, &self.gate);
            }
            is_reading = is_reading && self.poll_read(&ctx, cx).is_pending();
            self.poll_write(&ctx, cx)
        })
        .await;

        self.gate.wait_until_close_allowed().await;
        if self.gate.lingers() {
            // Like the last write to a TCP socket, this takes only what fits.
            let _written = poll_fn(|cx| Poll::Ready(ctx.with_write_dst(|pages| self.write_pages(pages, cx)))).await;
        }

        ctx.stopped(None);
        Box::pin(self.close()).await;
    }

    /// Closing a QUIC connection discards unacknowledged data, so this first waits for the client to receive it.
    async fn close(self) {
        let QuicStream { connection, mut send, receive: _receive, closed, .. } = self;
        let is_finished = send.finish().is_ok();
        let mut acknowledged = pin!(send.stopped());
        let is_pending = is_finished && timeout(ACKNOWLEDGEMENT_TIMEOUT, &mut acknowledged).await.is_err();
        if is_pending {
            drop(closed);
            drop(timeout(LINGER_TIMEOUT, acknowledged).await);
        }

        connection.close(VarInt::default(), &[]);
    }

    /// Reads available bytes. Returns `Ready` when reading has ended.
    fn poll_read(&mut self, ctx: &IoContext, cx: &mut Context<'_>) -> Poll<()> {
        for _ in 0..CONSECUTIVE_READS_MAX {
            if ready!(ctx.poll_read_ready(cx)) != Readiness::Ready {
                return Poll::Ready(());
            }

            match ready!(self.read(ctx, cx)) {
                IoTaskStatus::Io | IoTaskStatus::Pause => {}
                IoTaskStatus::Stop => return Poll::Ready(()),
            }
        }

        cx.waker().wake_by_ref();
        Poll::Pending
    }

    fn read(&mut self, ctx: &IoContext, cx: &mut Context<'_>) -> Poll<IoTaskStatus> {
        SCRATCH.with_borrow_mut(|scratch| match ready!(self.receive.poll_read(cx, scratch)) {
            Ok(read @ 1..) => {
                self.gate.check_address();
                Poll::Ready(self.gate.push_to_read_buffer(&scratch[..read], ctx))
            }
            end => {
                ctx.stop(end.err().map(io::Error::from));
                Poll::Ready(IoTaskStatus::Stop)
            }
        })
    }

    /// Writes until the stream is blocked. Returns `Ready` when writing has ended.
    fn poll_write(&mut self, ctx: &IoContext, cx: &mut Context<'_>) -> Poll<()> {
        while ready!(ctx.poll_write_ready(cx)) == Readiness::Ready {
            ready!(self.gate.poll_resumed(cx));

            let written = ctx.with_write_dst(|pages| self.write_pages(pages, cx));
            let is_blocked = written.as_ref().is_ok_and(|(_, is_blocked)| *is_blocked);
            if written.is_err() {
                // The client's last packets, such as DISCONNECT, may have arrived together with its close.
                let _ = (0..CONSECUTIVE_READS_MAX)
                    .all(|_| matches!(self.read(ctx, cx), Poll::Ready(IoTaskStatus::Io | IoTaskStatus::Pause)));
            }

            if ctx.update_write_status(written.map(|(bytes, _)| bytes)) == IoTaskStatus::Stop {
                break;
            }
            if is_blocked && ctx.poll_write_ready(cx) == Poll::Ready(Readiness::Ready) {
                return Poll::Pending;
            }
        }

        Poll::Ready(())
    }

    /// Buffers two congestion windows, as TCP does, so that a slow link holds no copy of a large payload. quinn wakes
    /// the blocked stream if the window grows.
    fn resize_send_window(&mut self) {
        let congestion_window = self.connection.stats().path.cwnd;
        let window = congestion_window.saturating_mul(2).clamp(SEND_WINDOW_BYTES_MIN, SEND_WINDOW_BYTES_MAX);
        if std::mem::replace(&mut self.send_window, window) != window {
            self.connection.set_send_window(window);
        }
    }

    /// Returns the number of bytes written, and whether the stream is blocked.
    fn write_pages(&mut self, pages: &mut BytePages, cx: &mut Context<'_>) -> io::Result<(usize, bool)> {
        let mut written = 0;
        while let Some(mut page) = pages.take() {
            if !self.gate.may_write()? {
                pages.prepend(page);
                return Ok((written, false));
            }

            let sent = Pin::new(&mut self.send).poll_write(cx, page.as_ref())?;
            if let Poll::Ready(bytes) = sent {
                page.advance_to(bytes);
                written += bytes;
            }

            pages.prepend(page);
            if sent.is_pending() {
                self.resize_send_window();
                return Ok((written, true));
            }
        }

        Ok((written, false))
    }
}
