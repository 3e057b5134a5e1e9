//! Request parsing for all listeners: credentials, path, query parameters and body.

pub mod authentication;
pub mod body;
pub(crate) mod client_certificate;
pub mod client_id_path;
pub(crate) mod connection_number;
pub(crate) mod cursor;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "in a test, a failure is the failure of the test")]
mod fuzz;
pub mod parameters;
pub(crate) mod proxies;
