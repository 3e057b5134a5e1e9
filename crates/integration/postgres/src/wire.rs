//! Sends bytes and receives messages at the same time, so that a long pipeline cannot fill both directions and stall.

use crate::error::Error;
use bytes::{Buf as _, BytesMut};
use postgres_protocol::message::backend::{Header, Message};
use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    task::{Context, Poll, Waker, ready},
    time::Duration,
};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};

const READ_BYTES: usize = 16 << 10;

pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Socket for T {}

pub(crate) struct Wire {
    socket: Box<dyn Socket>,
    input: BytesMut,
    /// It is sent during [`Self::receive`].
    pub(crate) output: BytesMut,
    /// The number of bytes that may still be received.
    pub(crate) budget: usize,
}

impl Wire {
    pub(crate) fn new(socket: Box<dyn Socket>, budget: usize) -> Self {
        Wire { socket, input: BytesMut::new(), output: BytesMut::new(), budget }
    }

    /// Fails if no byte is sent or received for `timeout`.
    pub(crate) async fn receive(&mut self, timeout: Duration) -> Result<Message, Error> {
        loop {
            if let Some(header) = Header::parse(&self.input)? {
                // Checked first, because the parser allocates the announced length.
                let rest = self.budget.checked_sub(header.len() as usize).ok_or(Error::TooLarge)?;
                if let Some(message) = Message::parse(&mut self.input)? {
                    self.budget = rest;
                    return Ok(message);
                }
            }

            tokio::time::timeout(timeout, poll_fn(|cx| self.poll_transfer(cx))).await.map_err(|_| Error::Timeout)??;
        }
    }

    /// Reads first, because a server explains why it closes the connection.
    fn poll_transfer(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.input.reserve(READ_BYTES);
        let read = pin!(self.socket.read_buf(&mut self.input)).poll(cx)?;
        let transferred = match read {
            Poll::Ready(read) => read,
            Poll::Pending if self.output.is_empty() => {
                ready!(Pin::new(&mut self.socket).poll_flush(cx))?;
                return Poll::Pending;
            }
            Poll::Pending => {
                let written = ready!(Pin::new(&mut self.socket).poll_write(cx, &self.output))?;
                self.output.advance(written);
                written
            }
        };

        Poll::Ready(if transferred == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) })
    }

    /// Transfers what it can without waiting. Returns false if nothing happened.
    pub(crate) fn try_transfer(&mut self) -> bool {
        self.poll_transfer(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    /// Frees the memory of a large request or response.
    pub(crate) fn shrink(&mut self) {
        self.input = BytesMut::from(&self.input[..]);
        self.output = BytesMut::from(&self.output[..]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncWriteExt as _, duplex};

    #[tokio::test]
    async fn silence_and_an_oversized_message_are_errors() {
        let (client, mut server) = duplex(64);
        let mut wire = Wire::new(Box::new(client), 1_000);
        assert_eq!(wire.receive(Duration::from_millis(1)).await.err(), Some(Error::Timeout));
        server.write_all(b"D\x7f\xff\xff\xff").await.unwrap();
        assert_eq!(wire.receive(Duration::from_secs(60)).await.err(), Some(Error::TooLarge));
    }
}
