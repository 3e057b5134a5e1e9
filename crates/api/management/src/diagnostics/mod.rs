//! Management endpoints that show what a client does and what is wrong with it.

pub(super) mod details;
mod live_stream;
pub(super) mod packet_trace;
pub(super) mod queue;
pub(super) mod subscribe;
