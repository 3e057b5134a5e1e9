//! Parses the PROXY protocol header, versions 1 and 2 (HAProxy, "The PROXY protocol", 2.1 and 2.2), in which a load
//! balancer reports the client's address. The header is read before any other data. A malformed header closes the
//! connection.
//!
//! The header is not authenticated and can claim anything, so the caller checks who sent it.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};
use tokio::{io::AsyncReadExt, net::TcpStream};

/// The length of the shortest header, `PROXY UNKNOWN` with CRLF. It does not exceed the fixed part of version 2.
const HEADER_BYTES_MIN: usize = 15;
/// The maximum length of a version 1 header, including CRLF.
const V1_BYTES_MAX: usize = 107;
/// The length of the fixed part of a version 2 header.
const V2_FIXED_BYTES: usize = 16;
/// The maximum accepted length of the variable part of a version 2 header (addresses and TLVs).
const V2_VARIABLE_BYTES_MAX: usize = 2048;
const V2_SIGNATURE: &[u8; 12] = b"\r\n\r\n\0\r\nQUIT\n";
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
        let last = tcp.read_u8().await?;
        let mut fixed = [0; V2_FIXED_BYTES];
        fixed[..HEADER_BYTES_MIN].copy_from_slice(&head);
        fixed[HEADER_BYTES_MIN] = last;

        let len = usize::from(u16::from_be_bytes([fixed[14], fixed[15]]));
        if len > V2_VARIABLE_BYTES_MAX {
            return Err(HeaderError::Malformed);
        }

        let mut rest = vec![0; len];
        tcp.read_exact(&mut rest).await?;
        return v2(fixed[12], fixed[13], &rest);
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
    let text =
        line.strip_suffix(b"\r\n").and_then(|line| std::str::from_utf8(line).ok()).ok_or(HeaderError::Malformed)?;
    let mut words = text.split(' ');
    let _ = words.next();

    let family = words.next();
    if family == Some("UNKNOWN") {
        return Ok(None); // the rest of the line must be ignored
    }

    let rest: Vec<&str> = words.collect();
    let [source, destination, source_port, destination_port] = rest[..] else { return Err(HeaderError::Malformed) };

    let address = |text: &str| -> Option<IpAddr> {
        match family {
            Some("TCP4") => text.parse::<Ipv4Addr>().ok().map(IpAddr::V4),
            Some("TCP6") => text.parse::<Ipv6Addr>().ok().map(IpAddr::V6),
            _ => None,
        }
    };

    let port = |text: &str| -> Option<u16> {
        let is_plain = text.bytes().all(|byte| byte.is_ascii_digit()) && (text == "0" || !text.starts_with('0'));
        text.parse().ok().filter(|_| is_plain)
    };

    let whole = (address(source), address(destination), port(source_port), port(destination_port));
    match whole {
        (Some(ip), Some(_), Some(port), Some(_)) => Ok(Some(SocketAddr::new(ip, port))),
        _ => Err(HeaderError::Malformed),
    }
}

fn v2(version_and_command: u8, family: u8, rest: &[u8]) -> Result<ProxyHeader, HeaderError> {
    const LOCAL: u8 = 0x20;
    const PROXY: u8 = 0x21;
    const UNSPECIFIED: u8 = 0x00;
    const TCP4: u8 = 0x11;
    const TCP6: u8 = 0x21;

    match version_and_command {
        LOCAL => return Ok(ProxyHeader::default()), // the variable part must be ignored
        PROXY => {}
        _ => return Err(HeaderError::Malformed),
    }

    let (source, additions) = match family {
        UNSPECIFIED => return Ok(ProxyHeader::default()),
        TCP4 => {
            let (addresses, additions) = rest.split_first_chunk::<12>().ok_or(HeaderError::Malformed)?;
            let [a, b, c, d, _, _, _, _, high, low, _, _] = *addresses;
            (SocketAddr::from(([a, b, c, d], u16::from_be_bytes([high, low]))), additions)
        }
        TCP6 => {
            let (ip, after) = rest.split_first_chunk::<16>().ok_or(HeaderError::Malformed)?;
            let (_, after) = after.split_first_chunk::<16>().ok_or(HeaderError::Malformed)?;
            let ([high, low, _, _], additions) = after.split_first_chunk::<4>().ok_or(HeaderError::Malformed)?;
            (SocketAddr::from((*ip, u16::from_be_bytes([*high, *low]))), additions)
        }
        _ => return Err(HeaderError::Malformed), // UDP and Unix sockets are not supported
    };

    let entries = tlvs(additions).ok_or(HeaderError::Malformed)?;
    Ok(ProxyHeader { client: Some(source), certificate_name: verified_name(&entries).map(str::to_owned) })
}

/// Splits type-length-value entries (section 2.2.7). Returns `None` if one is incomplete.
fn tlvs(mut bytes: &[u8]) -> Option<Vec<(u8, &[u8])>> {
    let mut entries = Vec::new();
    while let Some(([kind, high, low], after)) = bytes.split_first_chunk::<3>() {
        let (value, rest) = after.split_at_checked(usize::from(u16::from_be_bytes([*high, *low])))?;
        entries.push((*kind, value));
        bytes = rest;
    }
    bytes.is_empty().then_some(entries)
}

/// Returns the value of a type that occurs exactly once.
fn single<'a>(entries: &[(u8, &'a [u8])], kind: u8) -> Option<&'a [u8]> {
    let mut values = entries.iter().filter(|entry| entry.0 == kind).map(|entry| entry.1);
    let first = values.next()?;
    values.next().is_none().then_some(first)
}

/// Returns the common name from `PP2_TYPE_SSL`, if the client presented a certificate and it passed verification.
fn verified_name<'a>(entries: &[(u8, &'a [u8])]) -> Option<&'a str> {
    const SSL: u8 = 0x20;
    const COMMON_NAME: u8 = 0x22;
    const USED_TLS: u8 = 0b001;

    // On this connection, or in the session that it resumes.
    const PRESENTED_CERTIFICATE: u8 = 0b110;

    // The four bytes are the error code of the verification.
    let [flags, 0, 0, 0, 0, nested @ ..] = single(entries, SSL)? else { return None };
    if flags & USED_TLS == 0 || flags & PRESENTED_CERTIFICATE == 0 {
        return None;
    }

    let name = std::str::from_utf8(single(&tlvs(nested)?, COMMON_NAME)?).ok()?;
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
        [&V2_SIGNATURE[..], &[version_and_command, family], &len, rest].concat()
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
            v2(0x21, 0x11, &[FOUR, &ssl[..], nested].concat()).unwrap().certificate_name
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
