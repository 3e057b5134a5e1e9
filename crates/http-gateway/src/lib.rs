//! The HTTP edge: answers "is this client online?" and larger questions on the data plane and takes messages there; health,
//! metrics, management and the console on the admin listener.
//!
//! What belongs here: the HTTP protocol, the raw request path, the mapping of every refusal to a status and a stable
//! code. What does not: credentials, policies and quotas (`Admission`), the answer itself (`PresenceStore`), what
//! readiness means (`Readiness`), configuration files.
//!
//! Start reading at [`Gateway`], then `status` (one query from head to answer) and `error_response`.

#![forbid(unsafe_code)]

mod admin;
mod body;
mod config;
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

pub use config::{Dependencies, GatewayConfig, Listen, Probes, PublishLimits, RenderMetrics};
pub use error::GatewayError;
pub use gateway::{Addresses, Gateway};
