//! A minimal HTTP/1.1 client for benchmarks and the demo.
//!
//! It does not support redirects, cookies or proxies. Commands such as `rollcall status` use a full client instead.

mod authorization;
mod client_id_path;
mod connection;
pub mod response;
mod url;

pub use authorization::basic;
pub use client_id_path::encode_segment;
pub use connection::{ExchangeError, HttpConnection};
pub use url::HttpUrl;
