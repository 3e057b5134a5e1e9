//! The HTTP servers. The data plane serves presence queries and accepts published messages. The admin listener serves
//! health probes, metrics, the console and a [`ManagementApi`]. The public modules exist for that API's handlers.
//!
//! This crate handles the HTTP protocol, parses raw request paths and maps each error to a status and a stable code.
//! Other crates implement credentials, policies and quotas (`Admission`), status lookups (`PresenceStore`) and
//! readiness (`Readiness`).
//!
//! Start reading at [`Gateway`], then `status` (one complete query) and `error_response`.

#![forbid(unsafe_code)]

mod activity;
mod admin;
pub mod body;
mod call_limit;
mod config;
mod connection_limit;
mod console;
pub mod data_plane;
mod end_of_input;
mod error;
pub mod error_response;
pub mod events;
mod fleet_gauges;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "in a test, a failure is the failure of the test")]
mod fuzz;
mod gateway;
mod handshake_failures;
mod hidden_names;
pub mod in_runtime;
pub mod message_json;
mod metrics;
pub mod permits;
mod pipelining;
pub mod request;
pub mod response;
pub mod route;
mod server;

pub use admin::{ManagementApi, Probes};
pub use config::{Dependencies, GatewayConfig, Listen, PublishLimits, RenderMetrics};
pub use error::GatewayError;
pub use gateway::{Addresses, Gateway};
