//! The mesh over real sockets on loopback.

#![allow(clippy::unwrap_used, clippy::expect_used, missing_docs)]
#![forbid(unsafe_code)]

mod calls;
mod certificates;
mod clear_text;
mod discovery;
mod fuzz;
mod links;
mod nodes;
mod protocol;
mod relayed_streams;
mod relaying;
mod return_links;
mod snapshots;
mod streams;
mod trust;
mod wire;
