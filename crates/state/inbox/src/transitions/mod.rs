//! Implements the client operations and maintenance commands of an inbox group. A function returns `None` for a stale
//! operation. A `place` argument is the log position of the operation's first message.

mod attach;
mod deliver;
mod export;
mod import;
mod ingest;
mod offline;
mod overflow;
mod patterns;
mod progress;
mod publish;
mod qos_0;
mod republish;
mod retained;
mod shared;
mod subscribe;
mod suspend;
mod transfer;
