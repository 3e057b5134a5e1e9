//! Counts HTTP connections in the node's budget of open files, and closes those that exceed it. A listener with TLS
//! never does, because it accepts no more than its reserve.

use actix_http::Extensions;
use actix_web::rt::net::TcpStream;
use rollcall_quota::{FileBudget, SocketKind};
use rustix::net::{RecvFlags, SendFlags, Shutdown};
use std::{any::Any, sync::Arc};

const REJECTION_BODY: &str = concat!(
    r#"{"type":"about:blank","title":"Service Unavailable","status":503,"#,
    r#""detail":"this node has reached its limit of open files; retry later or use another node","code":"busy"}"#,
);
/// How much of a rejected connection's request is discarded. The rest does not parse as a request.
const DISCARDED_BYTES_MAX: usize = 16 * 1024;

/// Counts a new connection until it closes, or rejects it. actix cannot refuse a connection, but drops one whose socket
/// is shut down. Socket errors are ignored, because they mean that the connection is closed already.
pub(crate) fn admit(files: &Arc<FileBudget>, kind: SocketKind, connection: &dyn Any, of_connection: &mut Extensions) {
    if let Some(charge) = files.try_charge(kind) {
        of_connection.insert(charge);
    } else if let Some(socket) = connection.downcast_ref::<TcpStream>() {
        let response = format!(
            "HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\nretry-after: 1\r\n\
             content-type: application/problem+json\r\ncontent-length: {}\r\n\r\n{REJECTION_BODY}",
            REJECTION_BODY.len()
        );
        let _ = rustix::net::send(socket, response.as_bytes(), SendFlags::empty());
        let _ = rustix::net::shutdown(socket, Shutdown::Both);
        // A request that has already arrived must not be executed after the rejection.
        let _ = rustix::net::recv(socket, &mut [0; DISCARDED_BYTES_MAX], RecvFlags::empty());
    }
}
