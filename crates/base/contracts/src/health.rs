//! Interfaces for checking the node's lease and readiness, and for changing its log level.

use crate::Alarm;
use rollcall_types::{BootTime, Incarnation};

/// Checks the node's lease before each socket write to a client.
pub trait LeaseGate: Send + Sync + 'static {
    /// Returns true if this incarnation's lease is valid. Once it returns false, it does so permanently. Costs one
    /// clock read and one atomic load.
    fn may_serve(&self, incarnation: Incarnation) -> bool;

    /// Returns the incarnation that is currently serving clients, if any.
    fn serving(&self) -> Option<Incarnation>;

    /// Returns when the current lease expires on this machine's boot clock, or `None` without a lease.
    fn valid_until(&self) -> Option<BootTime>;

    /// Returns the current lease duration in milliseconds.
    fn lease_ms(&self) -> u64;

    fn now(&self) -> BootTime;
}

/// Reads and changes the log level at run time. Implemented by the server binary.
pub trait LogLevel: Send + Sync + 'static {
    /// Returns the active filter: a level, or directives such as `info,rollcall_raft=debug`.
    fn directives(&self) -> String;

    /// Replaces the log filter. If the directives are invalid, returns an error message and keeps the old filter.
    fn set(&self, directives: &str) -> Result<(), String>;
}

/// Provides the response of `/readyz`.
pub trait Readiness: Send + Sync + 'static {
    /// Evaluates the node's current readiness.
    fn report(&self) -> ReadinessReport;
}

impl FromIterator<Alarm> for ReadinessReport {
    fn from_iter<I: IntoIterator<Item = Alarm>>(alarms: I) -> Self {
        let blocking = alarms.into_iter().filter(|alarm| alarm.kind.makes_node_unready());
        ReadinessReport { not_ready: blocking.map(|alarm| alarm.message).collect() }
    }
}

/// A node is ready if it has joined the cluster, has caught up, holds a valid lease and has violated no invariant.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReadinessReport {
    /// Human-readable reasons why the node is not ready; empty if it is ready.
    pub not_ready: Vec<String>,
}
