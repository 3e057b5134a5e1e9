//! Linearizable reads. A status query starts in `reader.rs`.

pub(crate) mod applied_index;
pub(crate) mod batch_pacing;
pub(crate) mod displaced;
pub(crate) mod open_alerts;
pub(crate) mod presence_reads;
pub(crate) mod queries;
pub(crate) mod read_point;
pub(crate) mod reader;
pub(crate) mod reply;
pub(crate) mod resync_page;
pub(crate) mod waiters;
pub(crate) mod wire;
