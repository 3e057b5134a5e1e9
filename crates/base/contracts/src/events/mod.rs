//! The public formats of events.

pub(crate) mod alarm;
pub(crate) mod alert;
pub mod alert_text;
pub(crate) mod certificate;
pub(crate) mod client;
pub(crate) mod feed;
pub(crate) mod gap;
pub(crate) mod kind;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "in a test, a failure is the failure of the test")]
mod page_test;
pub(crate) mod repetition;
pub mod schema;
pub(crate) mod session;
