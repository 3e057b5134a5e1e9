//! Numbers the data plane connections. A publisher without a client id uses `http-<number>` for the lifetime of its
//! connection.

use actix_http::{Extensions, Request};
use std::sync::atomic::{AtomicU64, Ordering};

/// The number of a connection, counted from 1 on each node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ConnectionNumber(pub(crate) u64);

static LAST_NUMBER: AtomicU64 = AtomicU64::new(0);

/// Assigns the next number to an accepted connection.
pub(crate) fn assign(of_connection: &mut Extensions) {
    of_connection.insert(ConnectionNumber(LAST_NUMBER.fetch_add(1, Ordering::Relaxed) + 1));
}

/// Returns the client id for a request that specifies none.
pub(crate) fn default_client_id(request: &Request) -> String {
    let number = request.conn_data::<ConnectionNumber>().map_or(0, |number| number.0);
    format!("http-{number}")
}
