//! Drives one MQTT connection: decides when its packets wait, what it sends, and how it ends.
//!
//! [`rollcall_session::Connection`] implements the protocol rules, and [`Engine`] executes its effects on the broker.
//! The engine knows no sockets and no wire format. It is generic over a [`Transport`], so the listeners and the
//! simulation run the same code, without dynamic dispatch. Start at `connection/mod.rs`.

#![forbid(unsafe_code)]

mod connection;
mod metrics;
mod refused;
mod transport;

pub use connection::{Dependencies, Engine, finish::RELEASE_TIMEOUT};
pub use metrics::{ConnectFailureCause, describe_metrics};
pub use refused::{ConnectFailure, record_connect_failure};
pub use transport::{Backlog, ChangeKind, PacketStart, PacketTooLarge, Received, ScanMode, Scanned, Transport};
