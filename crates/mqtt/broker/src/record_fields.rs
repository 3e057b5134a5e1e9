//! Bounded text for the records that operators read.

use rollcall_routing::hash_of_client;

/// Client ids, user names and topics are truncated to this many bytes.
pub(crate) const NAME_BYTES_MAX: usize = 256;

pub(crate) fn truncated(name: &str) -> &str {
    &name[..name.floor_char_boundary(NAME_BYTES_MAX)]
}

/// Truncates a client id, and appends its hash if it did, so that ids with a long common prefix stay distinct.
pub(crate) fn shortened_id(client_id: &str) -> String {
    match truncated(client_id) {
        whole if whole.len() == client_id.len() => whole.to_owned(),
        prefix => format!("{prefix}…{:016x}", hash_of_client(client_id)),
    }
}
