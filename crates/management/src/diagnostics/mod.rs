//! Management endpoints that show what a client does and what is wrong with it.

pub(super) mod details;
mod live_stream;
pub(super) mod packet_trace;
pub(super) mod queue;
pub(super) mod subscribe;

use std::time::{SystemTime, UNIX_EPOCH};

fn unix_ms() -> u64 {
    u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}
