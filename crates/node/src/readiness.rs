//! Reports whether the node is ready: it has joined and caught up, its lease is valid, its storage is healthy, and no
//! invariant is violated.

use crate::parts::Parts;
use rollcall_contracts::{LogLevel, Readiness, ReadinessReport};
use std::sync::{Arc, OnceLock};

/// A callback that returns the reason why the process is unhealthy, or `None` if it is healthy.
pub type Complaint = Box<dyn Fn() -> Option<String> + Send + Sync>;

/// The node's interface to the process's logging.
pub struct Log {
    /// Reports logging problems for `/readyz`.
    pub complaint: Complaint,
    /// Reads and changes the log level.
    pub level: Arc<dyn LogLevel>,
}

pub(crate) struct NodeReadiness {
    pub(crate) complaint: Complaint,
    pub(crate) parts: Arc<OnceLock<Parts>>,
}

impl Readiness for NodeReadiness {
    fn report(&self) -> ReadinessReport {
        let mut not_ready: Vec<String> = (self.complaint)().into_iter().collect();
        match self.parts.get() {
            None => not_ready.push("the node has not joined its cluster yet".to_owned()),
            Some(parts) => {
                let fault = || parts.member.replication.groups().write_fault().map(|fault| fault.to_string());
                not_ready.extend(parts.store.health().err().or_else(fault).map(|reason| format!("storage: {reason}")));
                not_ready.extend(parts.member.not_ready());
                not_ready.extend(parts.newcomer.not_ready());
            }
        }
        ReadinessReport { not_ready }
    }
}
