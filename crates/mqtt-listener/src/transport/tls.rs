//! TLS over ntex's buffers, with rustls.
//!
//! ntex has such a layer, too. It drops the alert of a handshake that fails, and the client never learns why it is refused
//! (RFC 8446, 6.2). Here every record that rustls has made goes out, and only then the connection ends.

use ntex::{
    io::{Filter, FilterBuf, FilterLayer, Io, Layer},
    util::{BytePages, BytesMut},
};
use rustls::{ServerConfig, ServerConnection};
use std::{
    cell::{Ref, RefCell},
    io::{self, BufRead, Write},
    sync::Arc,
    task::Poll,
};

/// The layer.
#[derive(Debug)]
pub(crate) struct Tls {
    session: RefCell<ServerConnection>,
    /// Why the handshake failed. Boxed, since each client has room for it.
    fault: RefCell<Option<Box<rustls::Error>>>,
}

/// Puts the layer in place; [`handshake`] is to follow.
pub(crate) fn begin<F: Filter>(io: Io<F>, config: Arc<ServerConfig>) -> Result<Io<Layer<Tls, F>>, rustls::Error> {
    let mut session = ServerConnection::new(config)?;
    session.set_buffer_limit(Some(io.cfg().write_page_size().capacity()));
    Ok(io.add_filter(Tls { session: RefCell::new(session), fault: RefCell::new(None) }))
}

/// Waits for the end of the handshake. Where it fails, the alert is in the buffer, and a close of the connection sends it.
pub(crate) async fn handshake<F: Filter>(io: &Io<Layer<Tls, F>>) -> io::Result<()> {
    // What came before the layer was there may have been answered already.
    let mut is_open = io.flush(false).await.is_ok();
    loop {
        if let Some(fault) = io.filter().fault.borrow_mut().take() {
            return Err(io::Error::new(io::ErrorKind::InvalidData, fault));
        }
        if !io.filter().session.borrow().is_handshaking() {
            return Ok(());
        }
        // Checked last: in TLS 1.3 one read can hold the end of the handshake, packets and the close (RFC 8446, 6.1).
        if !is_open {
            return Err(io::ErrorKind::NotConnected.into());
        }
        is_open = io.read_notify().await?.is_some();
    }
}

impl Tls {
    /// What the client has shown: the name that it asked for, and its certificates, its own first.
    pub(crate) fn session(&self) -> Ref<'_, ServerConnection> {
        self.session.borrow()
    }
}

impl FilterLayer for Tls {
    fn process_read_buf(&self, buf: &FilterBuf<'_>) -> io::Result<()> {
        let mut session = self.session.borrow_mut();
        let read = buf.with_read_buffers(|records, plain| match records {
            Some(records) => decrypt(&mut session, records, plain),
            None => Ok(false),
        });
        if !session.is_handshaking() {
            // rustls holds its answer to a new key back until the next write.
            let _ = session.writer().write(&[]);
        }
        buf.with_write_buffers(|_, records| write_records(&mut session, records))?;
        match read {
            Ok(false) => {}
            // Whoever shakes hands ends the connection.
            Err(fault) if session.is_handshaking() => *self.fault.borrow_mut() = Some(Box::new(fault)),
            Ok(true) | Err(_) => buf.io().close(),
        }
        Ok(())
    }

    fn process_write_buf(&self, buf: &FilterBuf<'_>) -> io::Result<()> {
        let mut session = self.session.borrow_mut();
        buf.with_write_buffers(|plain, records| {
            while let Some(mut page) = plain.take() {
                let written = session.writer().write(&page)?;
                page.advance_to(written);
                let has_rest = plain.prepend(page);
                write_records(&mut session, records)?;
                // Before the end of the handshake the session takes so much and no more.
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

/// True when the client has ended the session.
fn decrypt(
    session: &mut ServerConnection,
    records: &mut BytesMut,
    plain: &mut BytesMut,
) -> Result<bool, rustls::Error> {
    while !records.is_empty() {
        // Reading from memory fails only where the session has no room left, and then there is something to take out of it.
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

fn write_records(session: &mut ServerConnection, to: &mut BytePages) -> io::Result<()> {
    while session.wants_write() {
        session.write_tls(to)?;
    }
    Ok(())
}
