//! Implements the client operations and maintenance commands of an inbox group. A function returns `None` for a stale
//! operation. A `place` argument is the log position of the operation's first message.

mod ingest;
mod publish;
mod sessions;
