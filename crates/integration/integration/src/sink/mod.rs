//! Delivers one inbox group's spool to a sink.
//!
//! `delivery` is the loop. It takes its log, connector and clock as parameters, so that it also runs in a simulation.
//! `window` selects the records to send, `batch_size.rs` limits their size, and `refusals.rs` decides when to give up.
//! `triage.rs` finds the keys that work among many that fail. `retry_spool.rs` keeps the records of failing keys on disk.

mod batch_size;
mod deferred_keys;
mod delivery;
mod key_checkpoint;
mod log;
mod rate_limit;
mod refusals;
pub(crate) mod render;
pub(crate) mod retained_journal;
mod retry_spool;
mod sender;
mod stop;
mod triage;
mod window;

pub use delivery::deliver;
pub(crate) use delivery::deliver_until;
pub(crate) use log::ReplicatedLog;
pub use log::SinkLog;
pub use rollcall_connectors::http::Straggler;
pub use sender::Connectors;
pub(crate) use stop::StopSignal;
