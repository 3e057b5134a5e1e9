//! Reads the PROXY protocol header, versions 1 and 2 (HAProxy, "The PROXY protocol", 2.1 and 2.2), in which a load
//! balancer reports the client's address. The header is read before any other data. A malformed header closes the
//! connection.
//!
//! The header is not authenticated and can claim anything, so the caller checks who sent it.

use ppp::{
    v1,
    v2::{self, PROTOCOL_PREFIX as V2_SIGNATURE, Type, TypeLengthValues},
};
use std::{borrow::Cow, io, net::SocketAddr};
use tokio::{io::AsyncReadExt, net::TcpStream};

/// The length of the shortest header, `PROXY UNKNOWN` with CRLF. It does not exceed the fixed part of version 2.
const HEADER_BYTES_MIN: usize = 15;
/// The maximum length of a version 1 header, including CRLF.
const V1_BYTES_MAX: usize = 107;
/// The length of the fixed part of a version 2 header.
const V2_FIXED_BYTES: usize = 16;
/// The maximum accepted length of the variable part of a version 2 header (addresses and TLVs).
const V2_VARIABLE_BYTES_MAX: usize = 2048;
/// The byte after the signature if the load balancer has opened the connection itself.
const V2_LOCAL: u8 = 0x20;
const V1_SIGNATURE: &[u8] = b"PROXY ";

#[derive(Debug, Default)]
pub(crate) struct ProxyHeader {
    /// `None` if the load balancer opened the connection itself (a health check) or does not know the address.
    pub(crate) client: Option<SocketAddr>,
    /// The common name of the client's certificate, if the load balancer has verified one.
    pub(crate) certificate_name: Option<String>,
}

/// Why the header could not be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum HeaderError {
    ConnectionClosed,
    Malformed,
}

impl From<io::Error> for HeaderError {
    fn from(_: io::Error) -> Self {
        HeaderError::ConnectionClosed
    }
}

/// Reads exactly the header from the socket.
pub(crate) async fn read(tcp: &mut TcpStream) -> Result<ProxyHeader, HeaderError> {
    let mut head = [0; HEADER_BYTES_MIN];
    tcp.read_exact(&mut head).await?;

    if head.starts_with(V2_SIGNATURE) {
        let len_low = tcp.read_u8().await?;
        let len = usize::from(u16::from_be_bytes([head[14], len_low]));
        if len > V2_VARIABLE_BYTES_MAX {
            return Err(HeaderError::Malformed);
        }

        let mut header = vec![0; V2_FIXED_BYTES + len];
        header[..HEADER_BYTES_MIN].copy_from_slice(&head);
        header[HEADER_BYTES_MIN] = len_low;
        tcp.read_exact(&mut header[V2_FIXED_BYTES..]).await?;
        return v2(&header);
    }

    if !head.starts_with(V1_SIGNATURE) {
        return Err(HeaderError::Malformed);
    }

    let mut line = head.to_vec();
    while !line.ends_with(b"\n") {
        let room = V1_BYTES_MAX.saturating_sub(line.len());
        if room == 0 {
            return Err(HeaderError::Malformed);
        }

        // Peek before reading, because the bytes after the line belong to the client's stream.
        let mut window = [0; V1_BYTES_MAX];
        let seen = tcp.peek(&mut window[..room]).await?;
        let taken = window[..seen].iter().position(|byte| *byte == b'\n').map_or(seen, |end| end + 1);
        if taken == 0 {
            return Err(HeaderError::ConnectionClosed);
        }

        tcp.read_exact(&mut window[..taken]).await?;
        line.extend_from_slice(&window[..taken]);
    }

    Ok(ProxyHeader { client: v1(&line)?, certificate_name: None })
}

fn v1(line: &[u8]) -> Result<Option<SocketAddr>, HeaderError> {
    let v1::Header { header, addresses } = v1::Header::try_from(line).map_err(|_| HeaderError::Malformed)?;

    // The library accepts a sign before a port, and other line endings.
    if header.len() != line.len() || !header.ends_with("\r\n") || header.contains('+') {
        return Err(HeaderError::Malformed);
    }

    Ok(match addresses {
        v1::Addresses::Unknown => None,
        v1::Addresses::Tcp4(tcp) => Some((tcp.source_address, tcp.source_port).into()),
        v1::Addresses::Tcp6(tcp) => Some((tcp.source_address, tcp.source_port).into()),
    })
}

fn v2(bytes: &[u8]) -> Result<ProxyHeader, HeaderError> {
    // The rest of such a header must be ignored, but the library would validate it.
    if bytes.get(V2_SIGNATURE.len()) == Some(&V2_LOCAL) {
        return Ok(ProxyHeader::default());
    }

    let header = v2::Header::try_from(bytes).map_err(|_| HeaderError::Malformed)?;
    let client = match (header.protocol, header.addresses) {
        (v2::Protocol::Unspecified, v2::Addresses::Unspecified) => return Ok(ProxyHeader::default()),
        (v2::Protocol::Stream, v2::Addresses::IPv4(tcp)) => (tcp.source_address, tcp.source_port).into(),
        (v2::Protocol::Stream, v2::Addresses::IPv6(tcp)) => (tcp.source_address, tcp.source_port).into(),
        _ => return Err(HeaderError::Malformed), // UDP and Unix sockets are not supported
    };

    let certificate_name = single(header.tlvs(), Type::SSL)?.and_then(|ssl| verified_name(&ssl));
    Ok(ProxyHeader { client: Some(client), certificate_name })
}

/// Returns the value of a type that occurs exactly once. Fails if any entry is incomplete.
fn single(entries: TypeLengthValues<'_>, kind: Type) -> Result<Option<Cow<'_, [u8]>>, HeaderError> {
    let mut value = None;
    let mut count = 0;
    for entry in entries {
        let entry = entry.map_err(|_| HeaderError::Malformed)?;
        if entry.kind == u8::from(kind) {
            value = Some(entry.value);
            count += 1;
        }
    }

    Ok(value.filter(|_| count == 1))
}

/// Returns the common name from `PP2_TYPE_SSL`, if the client presented a certificate and it passed verification.
fn verified_name(ssl: &[u8]) -> Option<String> {
    const USED_TLS: u8 = 0b001;

    // On this connection, or in the session that it resumes.
    const PRESENTED_CERTIFICATE: u8 = 0b110;

    // The four bytes are the error code of the verification.
    let [flags, 0, 0, 0, 0, nested @ ..] = ssl else { return None };
    if flags & USED_TLS == 0 || flags & PRESENTED_CERTIFICATE == 0 {
        return None;
    }

    let name = String::from_utf8(single(nested.into(), Type::SSLCommonName).ok()??.into_owned()).ok()?;
    (!name.is_empty() && !name.contains(char::is_control)).then_some(name)
}

#[cfg(test)]
mod fuzz;

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::{io::AsyncWriteExt, net::TcpListener};

    /// What a socket that gets these bytes reads as its header, and what is left for the client.
    async fn header(bytes: &[u8]) -> (Result<Option<SocketAddr>, HeaderError>, Vec<u8>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        client.write_all(bytes).await.unwrap();
        client.shutdown().await.unwrap();

        let result = read(&mut server).await.map(|header| header.client);
        let mut rest = Vec::new();
        server.read_to_end(&mut rest).await.unwrap();
        (result, rest)
    }

    fn second(version_and_command: u8, family: u8, rest: &[u8]) -> Vec<u8> {
        let len = u16::try_from(rest.len()).unwrap().to_be_bytes();
        [V2_SIGNATURE, &[version_and_command, family], &len, rest].concat()
    }

    const FOUR: &[u8] = &[192, 0, 2, 7, 10, 0, 0, 1, 0x1F, 0x90, 0x07, 0x5B];

    #[tokio::test]
    async fn well_formed_headers_name_the_client_and_leave_the_rest() {
        let six = [&[0x20, 1, 0xD, 0xB8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1][..], &[0; 16], &[0, 80, 0, 81]].concat();
        let added = [FOUR, &[0x04, 0, 2, 1, 2], &[0xEA, 0, 0]].concat();
        for (bytes, client) in [
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 8080 1883\r\n".to_vec(), Some("192.0.2.7:8080")),
            (b"PROXY TCP6 2001:db8::1 ::1 80 1883\r\n".to_vec(), Some("[2001:db8::1]:80")),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (b"PROXY UNKNOWN ffff::1 ffff::2 1 2\r\n".to_vec(), None),
            (second(0x21, 0x11, FOUR), Some("192.0.2.7:8080")),
            (second(0x21, 0x11, &added), Some("192.0.2.7:8080")),
            (second(0x21, 0x21, &six), Some("[2001:db8::1]:80")),
            (second(0x21, 0x00, b""), None),
            (second(0x20, 0x00, b""), None),
            (second(0x20, 0x11, FOUR), None),
            (second(0x20, 0x11, b""), None),
        ] {
            let client = client.map(|client| client.parse().unwrap());
            let (result, rest) = header(&[&bytes[..], b"\x10\x0aMQTT\n"].concat()).await;
            assert_eq!((result, &rest[..]), (Ok(client), &b"\x10\x0aMQTT\n"[..]), "{bytes:02x?}");
        }
    }

    #[tokio::test]
    async fn invalid_proxy_headers_are_malformed() {
        let long = [b"PROXY UNKNOWN ".to_vec(), vec![b'x'; 200], b"\r\n".to_vec()].concat();
        for bytes in [
            &b"\x10\x12\x00\x04MQTT\x04\x02\x00\x3c\x00\x06cli311"[..],
            b"PROXY TCP4 192.0.2.7 10.0.0.1 8080 1883\n",
            b"PROXY TCP4 192.0.2.7 10.0.0.1 8080 1883 \n",
            b"PROXY TCP4 192.0.2.7 10.0.0.1 8080\r\n",
            b"PROXY TCP4 192.0.2.7 10.0.0.1 8080 1883 1\r\n",
            b"PROXY TCP4 192.0.2.7  10.0.0.1 8080 1883\r\n",
            b"PROXY TCP4 192.0.2.07 10.0.0.1 8080 1883\r\n",
            b"PROXY TCP4 192.0.2.7 10.0.0.1 08080 1883\r\n",
            b"PROXY TCP4 192.0.2.7 10.0.0.1 +8080 1883\r\n",
            b"PROXY TCP4 192.0.2.7 10.0.0.1 65536 1883\r\n",
            b"PROXY TCP4 ::1 ::1 8080 1883\r\n",
            b"PROXY TCP6 192.0.2.7 10.0.0.1 8080 1883\r\n",
            b"PROXY UDP4 192.0.2.7 10.0.0.1 8080 1883\r\n",
            b"PROXY TCP4 \xff\xff\xff\xff 10.0.0.1 8080 1883\r\n",
            b"proxy TCP4 192.0.2.7 10.0.0.1 8080 1883\r\n",
            &long,
            &second(0x11, 0x11, FOUR),
            &second(0x22, 0x11, FOUR),
            &second(0x21, 0x12, FOUR),
            &second(0x21, 0x31, FOUR),
            &second(0x21, 0x11, &FOUR[..11]),
            &second(0x21, 0x21, FOUR),
            &second(0x21, 0x11, &[FOUR, &[0x04, 0, 2, 1]].concat()),
            &second(0x21, 0x11, &[FOUR, &[0x04, 0]].concat()),
            &second(0x20, 0x00, &vec![0; V2_VARIABLE_BYTES_MAX + 1]),
        ] {
            assert_eq!(header(bytes).await.0, Err(HeaderError::Malformed), "{bytes:02x?}");
        }
    }

    #[test]
    fn only_the_unambiguous_name_of_a_verified_certificate_is_read() {
        let name = |flags: u8, error: u8, nested: &[u8]| {
            let ssl = [0x20, 0, 5 + nested.len() as u8, flags, 0, 0, 0, error];
            v2(&second(0x21, 0x11, &[FOUR, &ssl[..], nested].concat())).unwrap().certificate_name
        };

        let meter = b"\x21\0\x07TLSv1.3\x22\0\x05meter";
        for flags in 0..8 {
            assert_eq!(name(flags, 0, meter).as_deref(), [3, 5, 7].contains(&flags).then_some("meter"));
            assert_eq!(name(flags, 21, meter), None);
        }

        for nested in [&meter.repeat(2)[..], b"", b"\x22\0\0", b"\x22\0\x02a", b"\x22\0\x02a\0", b"\x22\0\x01\xff"] {
            assert_eq!(name(7, 0, nested), None, "{nested:?}");
        }
    }

    #[tokio::test]
    async fn a_truncated_header_is_rejected() {
        for whole in [b"PROXY TCP4 192.0.2.7 10.0.0.1 8080 1883\r\n".to_vec(), second(0x21, 0x11, FOUR)] {
            for len in 0..whole.len() {
                assert_eq!(header(&whole[..len]).await.0, Err(HeaderError::ConnectionClosed), "{len} of {whole:02x?}");
            }
        }
    }
}
