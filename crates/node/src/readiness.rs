//! Ready means: joined, caught up, lease valid, storage sound, no invariant violated.

use crate::parts::Parts;
use rollcall_contracts::{LogLevel, Readiness, ReadinessReport};
use std::sync::{Arc, OnceLock};

/// Why the process around the node is not well, if it is not.
pub type Complaint = Box<dyn Fn() -> Option<String> + Send + Sync>;

/// The program's log, as far as a node has to do with it.
pub struct Log {
    /// What `/readyz` has to say of it.
    pub complaint: Complaint,
    /// What is logged.
    pub level: Arc<dyn LogLevel>,
}

/// [`Readiness`] of this node.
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
