//! A rustls-based TLS filter for ntex.
//!
//! Unlike ntex's own, it limits the size of records as the ClientHello requests, and reports how far a failed handshake
//! got. It sends every record that rustls produces, such as an alert (RFC 8446, 6.2), before the connection closes.

use ntex::{
    io::{Filter, FilterBuf, FilterLayer, Io, Layer},
    util::{BytePages, BytesMut},
};
use rollcall_tls::{RECORD_BYTES_MAX, requested_record_limit, split_first_record};
use rustls::{ServerConfig, ServerConnection};
use std::{
    cell::{Cell, Ref, RefCell},
    io::{self, BufRead, Write},
    sync::Arc,
    task::Poll,
};

/// A larger ClientHello is not searched for a record size.
const HELLO_BYTES_MAX: usize = 16_384;

pub(crate) enum HandshakeError {
    ClosedBeforeHello,
    ClosedAfterHello,
    Failed(Box<rustls::Error>),
}

#[derive(Debug)]
pub(crate) struct TlsFilter {
    session: RefCell<ServerConnection>,
    /// Why the handshake failed. Boxed to keep the filter small for every connection.
    handshake_error: RefCell<Option<Box<rustls::Error>>>,
    /// A copy of the received records, until the node responds to the ClientHello.
    hello: RefCell<Option<Vec<u8>>>,
    record_bytes_max: Cell<usize>,
}

/// Adds the TLS filter. Call [`handshake`] next.
pub(crate) fn add_filter<F: Filter>(
    io: Io<F>,
    config: Arc<ServerConfig>,
    record_bytes_max: usize,
) -> Result<Io<Layer<TlsFilter, F>>, rustls::Error> {
    let mut session = ServerConnection::new(config)?;
    session.set_buffer_limit(Some(io.cfg().write_size().capacity()));
    Ok(io.add_filter(TlsFilter {
        session: RefCell::new(session),
        handshake_error: RefCell::new(None),
        hello: RefCell::new(Some(Vec::new())),
        record_bytes_max: Cell::new(record_bytes_max),
    }))
}

/// Waits for the handshake to finish. On failure the alert is in the write buffer, and closing the connection sends it.
pub(crate) async fn handshake<F: Filter>(io: &Io<Layer<TlsFilter, F>>) -> Result<(), HandshakeError> {
    // Bytes that arrived before the filter was added may already have produced a response.
    let mut is_open = io.flush(false).await.is_ok();
    loop {
        if let Some(fault) = io.filter().handshake_error.borrow_mut().take() {
            return Err(HandshakeError::Failed(fault));
        }

        if !io.filter().session.borrow().is_handshaking() {
            return Ok(());
        }

        // Check for a closed connection last: in TLS 1.3, a single read can contain the end of the handshake, MQTT
        // packets and the close (RFC 8446, 6.1).
        if !is_open {
            let has_responded = io.filter().hello.borrow().is_none();
            return Err(if has_responded {
                HandshakeError::ClosedAfterHello
            } else {
                HandshakeError::ClosedBeforeHello
            });
        }

        is_open = matches!(io.read_notify().await, Ok(Some(())));
    }
}

impl TlsFilter {
    /// Returns the rustls connection, which has the requested server name and the client's certificate chain (leaf
    /// first).
    pub(crate) fn session(&self) -> Ref<'_, ServerConnection> {
        self.session.borrow()
    }

    /// Applies the record size that the ClientHello requests, and writes the response to it.
    fn respond_to_hello(&self, hello: &[u8], session: &mut ServerConnection, to: &mut BytePages) -> io::Result<()> {
        let limit = requested_record_limit(hello).unwrap_or(RECORD_BYTES_MAX).min(self.record_bytes_max.get());
        self.record_bytes_max.set(limit);
        if limit == RECORD_BYTES_MAX {
            return write_records(session, to);
        }

        let mut flight = Vec::<u8>::new();
        write_records(session, &mut flight)?;
        to.write_all(&split_first_record(&flight).unwrap_or(flight))
    }
}

impl FilterLayer for TlsFilter {
    fn process_read_buf(&self, buf: &FilterBuf<'_>) -> io::Result<()> {
        let mut session = self.session.borrow_mut();
        let read = buf.with_read_buffers(|records, plain| match records {
            Some(records) => {
                if let Some(hello) = self.hello.borrow_mut().as_mut() {
                    let length = records.len().min(HELLO_BYTES_MAX - hello.len());
                    hello.extend_from_slice(&records[..length]);
                }
                decrypt(&mut session, records, plain)
            }
            None => Ok(false),
        });

        if session.wants_write()
            && let Some(hello) = self.hello.take()
        {
            buf.with_write_buffers(|_, records| self.respond_to_hello(&hello, &mut session, records))?;
        }

        if !session.is_handshaking() {
            // rustls holds back its response to a key update until the next write, so trigger one.
            let _ = session.writer().write(&[]);
        }

        buf.with_write_buffers(|_, records| write_records(&mut session, records))?;
        match read {
            Ok(false) => {}
            // `handshake` reports the error, and its caller closes the connection.
            Err(fault) if session.is_handshaking() => *self.handshake_error.borrow_mut() = Some(Box::new(fault)),
            Ok(true) | Err(_) => buf.io().close(),
        }

        Ok(())
    }

    fn process_write_buf(&self, buf: &FilterBuf<'_>) -> io::Result<()> {
        let mut session = self.session.borrow_mut();
        buf.with_write_buffers(|plain, records| {
            while let Some(mut page) = plain.take() {
                // rustls never joins two writes into one record.
                let length = page.len().min(self.record_bytes_max.get());
                let written = session.writer().write(&page[..length])?;
                page.advance_to(written);

                let has_rest = plain.prepend(page);
                write_records(&mut session, records)?;

                // During the handshake, rustls buffers only a limited amount of plaintext.
                if has_rest && written == 0 {
                    break;
                }
            }

            write_records(&mut session, records)
        })
    }

    fn shutdown(&self, buf: &FilterBuf<'_>) -> io::Result<Poll<()>> {
        self.process_write_buf(buf)?;
        let mut session = self.session.borrow_mut();
        session.send_close_notify();
        buf.with_write_buffers(|_, records| write_records(&mut session, records))?;
        Ok(Poll::Ready(()))
    }
}

/// Decrypts `records` into `plain`. Returns true if the client has sent `close_notify`.
fn decrypt(
    session: &mut ServerConnection,
    records: &mut BytesMut,
    plain: &mut BytesMut,
) -> Result<bool, rustls::Error> {
    while !records.is_empty() {
        // Reading from memory fails only if rustls's buffer is full, and the code below empties that buffer.
        let taken = session.read_tls(records).unwrap_or(0);
        let has_ended = session.process_new_packets()?.peer_has_closed();
        let before = plain.len();
        let mut reader = session.reader();
        while let Ok(chunk @ [_, ..]) = reader.fill_buf() {
            let length = chunk.len();
            plain.extend_from_slice(chunk);
            reader.consume(length);
        }

        if has_ended || (taken == 0 && plain.len() == before) {
            return Ok(has_ended);
        }
    }

    Ok(false)
}

fn write_records(session: &mut ServerConnection, to: &mut impl Write) -> io::Result<()> {
    while session.wants_write() {
        session.write_tls(to)?;
    }
    Ok(())
}
