//! A minimal HTTP/1.1 client for benchmarks.
//!
//! A full client allocates for each request, so the load generator would measure itself. Commands and the demo use one.

mod authorization;
mod client_id_path;
mod connection;
pub mod response;
mod url;

pub use authorization::basic;
pub use client_id_path::encode_segment;
pub use connection::{ExchangeError, HttpConnection};
pub use url::HttpUrl;
