//! Timestamps and bounded text for the records that operators read.

use std::time::{SystemTime, UNIX_EPOCH};

/// Client ids, user names and topics are truncated to this many bytes.
pub(crate) const NAME_BYTES_MAX: usize = 256;

pub(crate) fn truncated(name: &str) -> &str {
    &name[..name.floor_char_boundary(NAME_BYTES_MAX)]
}

pub(crate) fn unix_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}
