//! The calls of applications, one in each file. A request comes in at `worker.rs`.

pub(crate) mod batch;
pub(crate) mod clients;
pub(crate) mod keep_alive;
pub(crate) mod presence;
pub(crate) mod publish;
pub(crate) mod publish_parameters;
pub(crate) mod route;
pub(crate) mod status;
pub(crate) mod status_batcher;
pub(crate) mod wait;
pub(crate) mod worker;
