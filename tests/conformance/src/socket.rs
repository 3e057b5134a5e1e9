//! Reads from the sockets of the proxies.

use std::{io::Read, net::TcpStream};

pub(crate) fn read_more(from: &mut TcpStream, unread: &mut Vec<u8>) -> bool {
    let mut bytes = [0; 4_096];
    match from.read(&mut bytes) {
        Ok(count @ 1..) => {
            unread.extend(&bytes[..count]);
            true
        }
        _ => false,
    }
}
