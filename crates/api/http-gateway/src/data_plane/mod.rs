//! The data plane: the HTTP endpoints that applications call, one per file. Requests enter at `worker.rs`.

pub(crate) mod batch;
mod batch_admission;
pub mod call;
pub(crate) mod clients;
mod context;
pub(crate) mod events;
pub mod fleets;
pub(crate) mod keep_alive;
mod position_headers;
pub mod presence;
pub mod publish;
pub mod publish_parameters;
pub(crate) mod status;
pub(crate) mod status_batcher;
pub(crate) mod wait;
pub mod worker;
