//! Detects that a client has closed its connection, which actix does not report to a running handler.

use crate::connection_limit::Connection;
use std::{
    io::{self, IoSlice},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Wraps the outermost stream, because TLS stops reading the socket after `close_notify`.
pub(crate) struct EndOfInput<S> {
    pub(crate) stream: S,
    pub(crate) connection: Rc<Connection>,
}

impl<S: AsyncRead + Unpin> AsyncRead for EndOfInput<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.connection.record_progress();
        let space = buffer.remaining();
        let result = Pin::new(&mut self.stream).poll_read(context, buffer);
        if result.is_ready() && space > 0 && buffer.remaining() == space {
            self.connection.close_input();
        }
        result
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for EndOfInput<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
