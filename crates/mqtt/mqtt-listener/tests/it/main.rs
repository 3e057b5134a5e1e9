//! The listeners over real sockets, with raw bytes, against a broker among fakes.
#![allow(clippy::unwrap_used, clippy::expect_used, missing_docs)]

mod authenticating;
mod backpressure;
mod batches;
mod closing;
mod connecting;
#[allow(dead_code, unused_imports)] // shared with the tests of the broker, which use more of it
#[path = "../../../broker/tests/it/fakes/mod.rs"]
mod fakes;
mod large_payloads;
mod leaving;
mod limits;
mod malformed;
mod messages;
mod qualities;
mod raw;
mod reasons;
mod resuming;
mod timing;
mod transport;
mod world;
