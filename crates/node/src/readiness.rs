//! Reports whether the node is ready: it has joined and caught up, its lease is valid, its storage is healthy, and no
//! invariant is violated.

use crate::components::Components;
use rollcall_contracts::{LogLevel, Readiness, ReadinessReport};
use std::sync::{Arc, OnceLock};

/// A callback that returns the reason why the process is unhealthy, or `None` if it is healthy.
pub type ProcessHealthCheck = Box<dyn Fn() -> Option<String> + Send + Sync>;

/// The node's interface to the process's logging.
pub struct LogHooks {
    /// Reports logging problems for `/readyz`.
    pub health_check: ProcessHealthCheck,
    /// Reads and changes the log level.
    pub level: Arc<dyn LogLevel>,
}

pub(crate) struct NodeReadiness {
    pub(crate) health_check: ProcessHealthCheck,
    pub(crate) components: Arc<OnceLock<Components>>,
}

impl Readiness for NodeReadiness {
    fn report(&self) -> ReadinessReport {
        let mut not_ready: Vec<String> = (self.health_check)().into_iter().collect();
        match self.components.get() {
            None => not_ready.push("the node is starting or joining its cluster".to_owned()),
            Some(parts) => {
                let fault = || parts.member.replication.groups().write_fault().map(|fault| fault.to_string());
                not_ready.extend(parts.store.health().err().or_else(fault).map(|reason| format!("storage: {reason}")));
                not_ready.extend(parts.member.not_ready_reasons());
                not_ready.extend(parts.join_readiness.not_ready_reason());
            }
        }
        ReadinessReport { not_ready }
    }
}
