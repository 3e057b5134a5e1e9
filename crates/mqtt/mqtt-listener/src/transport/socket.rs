//! The I/O task of one TCP socket, which moves bytes between the kernel and ntex's buffers.
//!
//! It replaces ntex's own stream for three reasons:
//! * Bytes buffered for a slow client must not be sent without a valid lease, so the lease is checked directly before
//!   each write.
//! * The connection must know that the socket is closed before it releases the claim, so the close is signalled.
//! * Packets that a client sent before it closed the socket must still be processed.

use crate::transport::gate::{Gate, LINGER_TIMEOUT, SCRATCH, SocketClosed};
use ntex::io::{Handle, IoContext, IoStream, IoTaskStatus, Readiness};
use ntex::util::{BytePages, Bytes, BytesMut};
use rustix::net::{Shutdown, shutdown};
use std::{
    cell::Cell,
    future::poll_fn,
    io::{self, IoSlice},
    rc::Rc,
    task::{Context, Poll},
};
use tokio::{io::Interest, net::TcpStream, sync::oneshot, time::timeout};

/// The maximum number of reads from a socket after a write has failed.
const LAST_READS_MAX: usize = 4;
const PAGES_PER_WRITE_MAX: usize = 8;

/// Writes past ntex's buffer, which must be empty. Returns how many bytes the kernel has accepted. A pause or an error
/// is left to the I/O task, which gets the rest.
pub(crate) fn write_directly(gate: &Rc<Gate>, slices: &[IoSlice<'_>]) -> usize {
    let Some(socket) = gate.socket().filter(|_| matches!(gate.may_write(), Ok(true))) else { return 0 };
    send((*socket).as_ref(), gate, slices).unwrap_or(0)
}

/// The caller has just checked the lease.
fn send(tcp: &TcpStream, gate: &Rc<Gate>, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    super::retransmissions::record_write(gate);

    match slices {
        [only] => tcp.try_write(only),
        _ => tcp.try_write_vectored(slices),
    }
}

/// An ntex stream over a TCP socket that checks the lease before each write.
pub(crate) struct GatedTcp(Socket);

struct Socket {
    tcp: TcpStream,
    gate: Rc<Gate>,
    /// Dropped to signal the close. Declared after `tcp`, so that it is dropped after the socket.
    closed: Cell<Option<oneshot::Sender<()>>>,
}

impl AsRef<TcpStream> for Socket {
    fn as_ref(&self) -> &TcpStream {
        &self.tcp
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if self.gate.defers_to_keep_alive() {
            super::tcp_timeouts::limit_orphan_lifetime(&self.tcp);
        }
    }
}

impl GatedTcp {
    pub(crate) fn new(tcp: TcpStream, gate: Rc<Gate>) -> (Self, SocketClosed) {
        let (closed, signal) = SocketClosed::channel();
        (GatedTcp(Socket { tcp, gate, closed: Cell::new(Some(closed)) }), signal)
    }
}

impl IoStream for GatedTcp {
    fn start(self, ctx: IoContext) -> Box<dyn Handle> {
        let socket = Rc::new(self.0);
        socket.gate.set_socket(Rc::<Socket>::downgrade(&socket));
        ntex_rt::spawn_detached(run_io_task(socket.clone(), ctx));
        Box::new(DirectWrite(socket))
    }
}

/// Writes directly when the application has filled the buffer, without waking the I/O task.
struct DirectWrite(Rc<Socket>);

impl Handle for DirectWrite {
    fn write(&self, ctx: &IoContext) {
        // Write errors are left to the I/O task, which first reads the client's remaining bytes.
        if let Ok(written) = self.0.write_buffer(ctx) {
            ctx.update_write_status(Ok(written));
        }
    }
}

async fn run_io_task(socket: Rc<Socket>, ctx: IoContext) {
    let mut is_reading = true;
    let readiness = poll_fn(|cx| {
        is_reading = is_reading && socket.poll_read(&ctx, cx).is_pending();
        socket.poll_write(&ctx, cx)
    })
    .await;

    socket.gate.wait_until_close_allowed().await;

    // ntex also reports `Close` for a stream that has failed or was dropped, but then reading has ended first.
    let has_shut_down = readiness == Readiness::Close && is_reading;
    if has_shut_down || socket.gate.lingers() {
        socket.write(&ctx);
        socket.shutdown_write();
        // Boxed, because few sockets reach this point and the future would enlarge every idle task.
        let _ = Box::pin(timeout(LINGER_TIMEOUT, socket.discard_until_eof(&ctx))).await;
    }

    ctx.stopped(None);
}

impl Socket {
    /// Reads available bytes. Returns `Ready` when reading has ended.
    fn poll_read(&self, ctx: &IoContext, cx: &mut Context<'_>) -> Poll<()> {
        // A closing connection discards its input, so the WebSocket filter must not wait for the client's close frame.
        if self.gate.lingers() {
            ctx.with_read_buf(|_| Poll::Ready(Ok(0)));
        }

        loop {
            match std::task::ready!(ctx.poll_read_ready(cx)) {
                Readiness::Ready => {}
                Readiness::Close | Readiness::Terminate => return Poll::Ready(()),
            }

            if let Err(error) = std::task::ready!(self.tcp.poll_read_ready(cx)) {
                ctx.stop(Some(error));
                return Poll::Ready(());
            }

            match self.read(ctx) {
                Ok(IoTaskStatus::Io) => {}
                Ok(IoTaskStatus::Pause) => {
                    // Poll again to register the waker for when reading resumes.
                    if ctx.poll_read_ready(cx).is_pending() {
                        return Poll::Pending;
                    }
                }
                Ok(IoTaskStatus::Stop) => return Poll::Ready(()),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => {
                    ctx.stop(Some(error));
                    return Poll::Ready(());
                }
            }
        }
    }

    /// Reads once. Returns `WouldBlock` if no bytes are available.
    fn read(&self, ctx: &IoContext) -> io::Result<IoTaskStatus> {
        let mut received = Ok(0);
        let status = if self.gate.is_closing() {
            received = SCRATCH.with_borrow_mut(|scratch| self.tcp.try_read(scratch));
            IoTaskStatus::Io
        } else {
            ctx.with_read_buf(|buffer| {
                received = self.receive(buffer);
                if let Ok(bytes @ 1..) = received { Poll::Ready(Ok(bytes)) } else { Poll::Pending }
            })
        };

        if received? == 0 {
            ctx.stop(None);
            return Ok(IoTaskStatus::Stop);
        }

        Ok(status)
    }

    /// Reads the remaining bytes after a failed write, ignoring the runtime's readiness state. A client that closes
    /// with unread messages resets the connection, and the next write reports the reset while the client's last packets
    /// are still in the kernel's buffer.
    fn read_after_write_error(&self, ctx: &IoContext) {
        SCRATCH.with_borrow_mut(|scratch| {
            for _ in 0..LAST_READS_MAX {
                match rustix::io::read(&self.tcp, &mut *scratch) {
                    Ok(read) if read > 0 => self.gate.push_to_read_buffer(&scratch[..read], ctx),
                    _ => return,
                };
            }
        });
    }

    /// Reads from the kernel. A short read means that the socket is empty, so readiness is cleared, as tokio's own
    /// streams do. This saves one system call per packet.
    fn receive(&self, into: &mut BytesMut) -> io::Result<usize> {
        let mut received = None;
        let outcome = self.tcp.try_io(Interest::READABLE, || {
            let bytes = self.tcp.try_read_buf(into)?;
            received = Some(bytes);
            if bytes > 0 {
                self.gate.record_read();
            }

            let is_empty = bytes > 0 && into.len() < into.capacity();
            if is_empty { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(bytes) }
        });

        received.map_or(outcome, Ok)
    }

    /// Writes buffered bytes. Returns `Ready` when writing has ended, with `Terminate` after an error.
    fn poll_write(&self, ctx: &IoContext, cx: &mut Context<'_>) -> Poll<Readiness> {
        loop {
            let readiness = std::task::ready!(ctx.poll_write_ready(cx));
            if readiness != Readiness::Ready {
                return Poll::Ready(readiness);
            }

            std::task::ready!(self.gate.poll_resumed(cx));
            if let Err(error) = std::task::ready!(self.tcp.poll_write_ready(cx)) {
                ctx.stop(Some(error));
                return Poll::Ready(Readiness::Terminate);
            }

            if self.write(ctx) == IoTaskStatus::Stop {
                return Poll::Ready(Readiness::Terminate);
            }
        }
    }

    fn write(&self, ctx: &IoContext) -> IoTaskStatus {
        let written = self.write_buffer(ctx);
        if written.is_err() {
            self.read_after_write_error(ctx);
        }
        ctx.update_write_status(written)
    }

    fn write_buffer(&self, ctx: &IoContext) -> io::Result<usize> {
        ctx.with_write_dst(|pages| self.write_pages(pages))
    }

    /// Writes until the socket would block. Returns the number of bytes written.
    fn write_pages(&self, pages: &mut BytePages) -> io::Result<usize> {
        let mut written = 0;
        while !pages.is_empty() {
            if !self.gate.may_write()? {
                return Ok(written);
            }

            let mut slices = [IoSlice::new(&[]); PAGES_PER_WRITE_MAX];
            let count = slices.iter_mut().zip(pages.iter()).map(|(slice, page)| *slice = IoSlice::new(page)).count();
            let sent = send(&self.tcp, &self.gate, &slices[..count]);

            match sent {
                // `advance_to` would keep the last page, which an idle connection must not hold.
                Ok(bytes) if bytes == pages.len() => pages.clear(),
                Ok(bytes) => pages.advance_to(bytes),
                Err(_) => {}
            }

            match sent {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(bytes) => written += bytes,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.wait_for_client(pages);
                    return Ok(written);
                }
                Err(error) => return Err(error),
            }
        }

        self.gate.record_all_written();
        Ok(written)
    }

    /// Stops new messages until the client has read enough. That may never happen, so the unsent bytes move out of their
    /// page, which is mostly empty.
    #[cold]
    fn wait_for_client(&self, pages: &mut BytePages) {
        if self.gate.is_socket_full() {
            return;
        }
        self.gate.record_socket_full();

        if pages.num_pages() == 1
            && let Some(page) = pages.take()
        {
            pages.prepend(Bytes::copy_from_slice(page.as_ref()));
        }
    }

    fn shutdown_write(&self) {
        // An error means that the socket is closed already.
        let _ = shutdown(&self.tcp, Shutdown::Write);
        drop(self.closed.take());
    }

    async fn discard_until_eof(&self, ctx: &IoContext) {
        self.gate.close();

        // Keep reading even if the connection's task and its ntex stream have already ended.
        while self.tcp.readable().await.is_ok() {
            match self.read(ctx) {
                Ok(IoTaskStatus::Stop) => return,
                Ok(IoTaskStatus::Io | IoTaskStatus::Pause) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(_) => return,
            }
        }
    }
}
