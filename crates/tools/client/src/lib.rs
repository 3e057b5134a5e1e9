//! MQTT and HTTP clients for `rollcall bench`, the demo and the tests.
//!
//! Client libraries have too much overhead for benchmarks and refuse to send malformed packets. This crate shares no
//! code with the servers, so that the same bug on both sides cannot go unnoticed.

#![forbid(unsafe_code)]

pub mod http;
pub mod mqtt;
#[cfg(any(test, feature = "test-server"))]
pub mod test_server;
pub mod transport;
