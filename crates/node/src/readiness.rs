//! Ready means: joined, caught up, lease valid, storage sound, no invariant violated.

use crate::{membership::members::Rest, quota::rate_share::NodeQuota};
use parking_lot::Mutex;
use rollcall_contracts::{LeaseGate as _, LogLevel, QuotaShare as _, Readiness, ReadinessReport};
use rollcall_controller::{LeaseManager, NodeLeaseGate};
use rollcall_raft::Replication;
use rollcall_storage::Store;
use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering},
};

/// Log entries a replica may lag behind and still count as caught up.
const LAG_MAX: u64 = 1000;

/// The parts that are looked at, once they run.
pub(crate) struct Looked {
    pub(crate) replication: Arc<Replication>,
    pub(crate) leases: Arc<LeaseManager>,
    pub(crate) store: Arc<Store>,
    pub(crate) gate: Arc<NodeLeaseGate>,
    pub(crate) quota: Arc<NodeQuota>,
    /// Nobody is served before a backup is restored.
    pub(crate) await_restore: bool,
}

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
    complaint: Complaint,
    looked: OnceLock<Looked>,
    serving: AtomicBool,
    /// Why the MQTT listeners do not open.
    not_listening: Mutex<Option<String>>,
}

impl NodeReadiness {
    pub(crate) fn new(complaint: Complaint) -> Self {
        NodeReadiness {
            complaint,
            looked: OnceLock::new(),
            serving: AtomicBool::new(false),
            not_listening: Mutex::default(),
        }
    }

    pub(crate) fn set(&self, looked: Looked) {
        let _ = self.looked.set(looked);
    }

    /// The MQTT listeners do not open, and why; or they are open.
    pub(crate) fn not_listening(&self, why: Option<String>) {
        *self.not_listening.lock() = why;
    }

    /// Why the MQTT listeners did not open when that was last tried.
    pub(crate) fn why_not_listening(&self) -> Option<String> {
        self.not_listening.lock().clone()
    }

    /// Clients are served now, or not any more.
    pub(crate) fn serving(&self, yes: bool) {
        self.serving.store(yes, Ordering::SeqCst);
    }
}

impl Readiness for NodeReadiness {
    fn report(&self) -> ReadinessReport {
        let mut not_ready: Vec<String> = (self.complaint)().into_iter().collect();
        let Some(looked) = self.looked.get() else {
            not_ready.push("the node has not joined its cluster yet".to_owned());
            return ReadinessReport { not_ready };
        };
        if let Err(reason) = looked.store.health() {
            not_ready.push(format!("storage: {reason}"));
        }
        for handle in looked.replication.groups().handles() {
            if let Some(failure) = handle.failure() {
                not_ready.push(format!("{}: {failure}", handle.id()));
            } else if handle.leader().is_none() {
                not_ready.push(format!("{}: no leader is known", handle.id()));
            } else {
                // By what is committed in the group: a node that was away for long has nothing of it in its own log.
                match handle.behind() {
                    None => not_ready.push(format!("{}: not heard yet how far it is", handle.id())),
                    Some(behind) if behind > LAG_MAX => {
                        not_ready.push(format!("{}: {behind} entries behind", handle.id()));
                    }
                    Some(_) => {}
                }
            }
        }
        not_ready.extend(looked.leases.failure().map(str::to_owned));
        if let Some(rest) = Rest::known(&looked.replication, looked.await_restore) {
            not_ready.push(rest.sentence().to_owned());
        } else if let Some(why) = self.why_not_listening() {
            not_ready.push(why);
        } else if looked.gate.serving().is_none() {
            not_ready.push("no valid lease".to_owned());
        } else if !self.serving.load(Ordering::SeqCst) {
            not_ready.push("the mqtt listeners are closed".to_owned());
        } else if looked.quota.is_starved() {
            not_ready.push("no part of the instance's quota yet".to_owned());
        }
        ReadinessReport { not_ready }
    }
}
