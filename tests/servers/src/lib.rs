//! Runs Apache Kafka, Apache RocketMQ, PostgreSQL and PgBouncer for tests, on loopback ports and in temporary directories.
//!
//! `tests/servers/install` downloads the first two; the others come from the system's packages. Data is written and read with
//! each server's own client, so a test does not depend on the client that it tests. All calls block, and panic if they fail.

#![forbid(unsafe_code)]
#![allow(clippy::expect_used, reason = "test support fails by panicking")]

mod daemon;
mod java;
mod kafka;
mod pgbouncer;
mod ports;
mod postgres;
mod record;
mod rocketmq;
mod skip;
mod tool;

pub use kafka::{Kafka, KafkaOptions};
pub use pgbouncer::PgBouncer;
pub use ports::free_port;
pub use postgres::{Postgres, PostgresOptions};
pub use record::StoredRecord;
pub use rocketmq::{RocketMq, RocketMqOptions};

/// The user that all servers know. It is RocketMQ's access key.
pub const USERNAME: &str = "rollcall";
/// The password of [`USERNAME`]. It is RocketMQ's secret key.
pub const PASSWORD: &str = "test-password";
/// The PostgreSQL database that [`USERNAME`] owns.
pub const DATABASE: &str = "iot";

/// A server's certificate chain and its PKCS #8 key, in PEM.
#[derive(Clone, Debug)]
pub struct TlsIdentity {
    pub certificate: String,
    pub key: String,
}
