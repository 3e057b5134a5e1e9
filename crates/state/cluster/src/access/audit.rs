//! The audit log: who changed what, when, and from which address. It is part of the replicated state, and the log entry
//! that makes a change also writes its audit record.

use crate::AuditAction;
use rollcall_types::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The number of audit records to retain; older ones are dropped. All replicas must use the same value.
pub const AUDIT_RECORDS_MAX: usize = 1_000;
/// Programs repeat these actions all day. They exist only from format 8, so older replicas drop the same records.
const ROUTINE_ACTIONS: [AuditAction; 2] = [AuditAction::CompareSecrets, AuditAction::RefreshLogins];
/// How many records of other actions they can displace. All replicas must use the same value.
const ROUTINE_RECORDS_MAX: usize = 200;

/// The caller that requested a change.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Actor {
    /// The user name, or `token:` followed by the token id.
    pub name: String,
    /// The caller's network address.
    pub source: String,
    /// The name of the node that received the request.
    pub node: String,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct AuditRecord {
    /// The sequence number of the change, counted from 1 since the cluster was bootstrapped.
    pub number: u64,
    pub at: WallTime,
    pub by: Actor,
    /// The name of the operation, such as `put_user`.
    pub action: String,
    /// The name of the affected user, policy, block rule, token or node, or `kind/name` for a resource.
    pub object: String,
    /// A description of the change. It never contains secrets.
    pub detail: String,
    /// The request id chosen by the proposer. It detects a retried proposal.
    pub request: u64,
}

/// Returns the position of the record to drop from a full log.
pub(super) fn next_to_drop(log: &VecDeque<AuditRecord>) -> usize {
    let is_routine = |record: &AuditRecord| ROUTINE_ACTIONS.iter().any(|action| action.name() == record.action);
    let count = log.iter().filter(|record| is_routine(record)).count();
    log.iter().position(is_routine).filter(|_| count > ROUTINE_RECORDS_MAX).unwrap_or(0)
}
