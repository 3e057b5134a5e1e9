//! Opens a TCP or TLS connection to an MQTT listener, and explains why that failed.

use crate::mqtt_address::Address;
use rollcall_outbound_tls::ClientTls;
use rustls::{ClientConnection, pki_types::ServerName};
use std::{
    io::{self, ErrorKind, Read, Write},
    net::{TcpStream, ToSocketAddrs},
    path::Path,
    sync::Arc,
    time::Duration,
};

/// A socket rejects a timeout of zero.
const TIMEOUT_MIN: Duration = Duration::from_millis(1);

/// The parts of error messages that depend on the command.
#[derive(Clone, Copy)]
pub(super) struct Advice {
    pub(super) unreachable: &'static str,
    pub(super) port: &'static str,
    pub(super) ca_option: &'static str,
    pub(super) user_option: &'static str,
}

pub(super) struct Socket {
    pub(super) advice: Advice,
    tcp: TcpStream,
    tls: Option<ClientConnection>,
}

impl Socket {
    pub(super) fn open(
        address: &Address,
        ca_file: Option<&Path>,
        advice: Advice,
        timeout: Duration,
    ) -> Result<Socket, String> {
        let mut tls = address.tls.then(|| tls_client(address, ca_file, advice)).transpose()?;
        let mut tcp = connect(address, advice.unreachable, timeout)?;
        let configured = tcp.set_nodelay(true).and(tcp.set_write_timeout(Some(timeout)));
        configured.and(tcp.set_read_timeout(Some(timeout))).map_err(|error| error.to_string())?;

        while let Some(tls) = tls.as_mut().filter(|tls| tls.is_handshaking()) {
            tls.complete_io(&mut tcp).map_err(|error| explain_handshake(&error, advice))?;
        }

        Ok(Socket { advice, tcp, tls })
    }

    pub(super) fn is_tls(&self) -> bool {
        self.tls.is_some()
    }

    pub(super) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(tls) = &mut self.tls else { return self.tcp.write_all(bytes) };
        let mut stream = rustls::Stream::new(tls, &mut self.tcp);
        stream.write_all(bytes).and_then(|()| stream.flush())
    }

    pub(super) fn receive(&mut self, buffer: &mut [u8], timeout: Duration) -> io::Result<usize> {
        self.tcp.set_read_timeout(Some(timeout.max(TIMEOUT_MIN)))?;
        match &mut self.tls {
            Some(tls) => rustls::Stream::new(tls, &mut self.tcp).read(buffer),
            None => self.tcp.read(buffer),
        }
    }
}

/// Tries each address of the host in turn.
fn connect(address: &Address, advice: &str, timeout: Duration) -> Result<TcpStream, String> {
    let host = address.host.as_str();
    let candidates =
        (host, address.port).to_socket_addrs().map_err(|error| format!("cannot resolve {host}: {error}"))?;
    let mut why = format!("{host} has no address");
    for candidate in candidates {
        match TcpStream::connect_timeout(&candidate, timeout) {
            Ok(tcp) => return Ok(tcp),
            Err(error) => why = format!("{error}; {advice}"),
        }
    }

    Err(why)
}

fn tls_client(address: &Address, ca_file: Option<&Path>, advice: Advice) -> Result<ClientConnection, String> {
    let config = ClientTls::from_ca_file(advice.ca_option, ca_file)?.config;
    let name = ServerName::try_from(address.host.clone()).map_err(|_| "the host name is not valid for TLS")?;
    ClientConnection::new(Arc::new(config), name).map_err(|error| error.to_string())
}

fn explain_handshake(error: &io::Error, advice: Advice) -> String {
    if let Some(cause) = rollcall_outbound_tls::certificate_error::explain(&error.to_string(), advice.ca_option) {
        return format!("the TLS handshake failed: {cause}");
    }

    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidMessage(_)) | None => {
            let what = if is_timeout(error) { "timed out" } else { "failed" };
            format!("the TLS handshake {what}; use mqtt:// for a port without TLS; {}", advice.port)
        }
        Some(error) => format!("the TLS handshake failed: {error}"),
    }
}

pub(super) fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}
