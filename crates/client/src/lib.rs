//! MQTT and HTTP as a client speaks them, for `rollcall bench`, the demo and the tests.
//!
//! A library's client costs too much to measure a server with, and refuses to send malformed packets. This crate shares no code
//! with the servers, so that a mistake cannot hide on both sides.

#![forbid(unsafe_code)]

pub mod http;
pub mod mqtt;
#[cfg(any(test, feature = "test-server"))]
pub mod test_server;
