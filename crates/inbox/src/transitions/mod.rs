//! Implements the individual operations and steps. A function returns `None` for a stale operation. A `place` argument
//! is the log position of the operation's first message.

mod attach;
mod deliver;
mod import;
mod ingest;
mod offline;
mod overflow;
mod progress;
mod publish;
mod retained;
mod shared;
mod subscribe;
mod transfer;
