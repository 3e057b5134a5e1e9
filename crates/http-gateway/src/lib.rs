//! The HTTP servers. The data plane serves presence queries and accepts published messages. The admin listener serves
//! health probes, metrics, the management API and the console.
//!
//! This crate handles the HTTP protocol, parses raw request paths and maps each error to a status and a stable code.
//! Other crates implement credentials, policies and quotas (`Admission`), status lookups (`PresenceStore`) and
//! readiness (`Readiness`).
//!
//! Start reading at [`Gateway`], then `status` (one complete query) and `error_response`.

#![forbid(unsafe_code)]

mod activity;
mod admin;
mod body;
mod config;
mod connection_limit;
mod console;
mod data_plane;
mod error;
mod error_response;
mod events;
mod gateway;
mod in_runtime;
mod management;
mod metrics;
mod permits;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "in a test, a failure is the failure of the test")]
mod reference_test;
mod request;
mod response;
mod server;

pub use config::{Dependencies, GatewayConfig, Listen, Probes, PublishLimits, RenderMetrics};
pub use error::GatewayError;
pub use gateway::{Addresses, Gateway};
