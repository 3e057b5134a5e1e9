//! Access control state other than users and policies, such as block rules, tokens and the audit log.

pub(crate) mod api_token;
pub(crate) mod audit;
pub(crate) mod certificates;
pub(crate) mod deleted_users;
pub(crate) mod managed;
pub(crate) mod password_history;
pub(crate) mod policy_import;
pub(crate) mod policy_set;
pub(crate) mod restriction;
pub(crate) mod revocation_lists;
pub(crate) mod scram_keys;
pub(crate) mod tags;
pub(crate) mod user;
pub(crate) mod user_batch;
pub(crate) mod user_import;
pub(crate) mod verifiers;

use crate::{AUDIT_RECORDS_MAX, Actor, ApiToken, AuditRecord, Authority, BlockRule, DeviceCertificate, ScramKeys};
use rollcall_types::{NodeId, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The maximum number of block rules. All replicas must use the same value.
pub const BLOCK_RULES_MAX: usize = 1_000;
/// The maximum number of API tokens. All replicas must use the same value.
pub const TOKENS_MAX: usize = 1_000;
/// The maximum number of single sign-on sessions, which do not count as API tokens. All replicas must use the same value.
pub const SIGN_INS_MAX: usize = 5_000;
/// A further sign-in ends the person's oldest session. All replicas must use the same value.
pub const SIGN_INS_PER_PERSON_MAX: usize = 20;

/// Block rules, tokens, SCRAM keys, certificates, the audit log and the drained members. A snapshot stores them after
/// the base state; snapshots of format version 1 do not have them.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct AccessState {
    pub(crate) block_rules: BTreeMap<String, BlockRule>,
    pub(crate) tokens: BTreeMap<String, ApiToken>,
    /// The audit log, oldest record first.
    pub(crate) audit: VecDeque<AuditRecord>,
    /// The number of the last audit record.
    pub(crate) audited: u64,
    /// The members that are drained and must not serve clients.
    pub(crate) draining: BTreeSet<NodeId>,
    /// Keyed by user name.
    pub(crate) scram_keys: BTreeMap<String, ScramKeys>,
    /// Keyed by authority id.
    pub(crate) authorities: BTreeMap<String, Authority>,
    /// Keyed by certificate id.
    pub(crate) certificates: BTreeMap<String, DeviceCertificate>,
}

impl AccessState {
    /// Returns true if this state is empty and has no audit history.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        *self == AccessState::default()
    }

    #[must_use]
    pub fn block_rules(&self) -> &BTreeMap<String, BlockRule> {
        &self.block_rules
    }

    #[must_use]
    pub fn tokens(&self) -> &BTreeMap<String, ApiToken> {
        &self.tokens
    }

    #[must_use]
    pub fn audit(&self) -> &VecDeque<AuditRecord> {
        &self.audit
    }

    /// Removes expired block rules and tokens. Returns true if any were removed.
    pub(crate) fn remove_ended(&mut self, has_ended: impl Fn(WallTime, u64) -> bool) -> bool {
        let before = self.block_rules.len() + self.tokens.len();
        self.block_rules.retain(|_, rule| !rule.expires_at.is_some_and(|at| has_ended(at, rule.tag())));
        self.tokens.retain(|_, token| !token.expires_at.is_some_and(|at| has_ended(at, token.tag())));
        self.block_rules.len() + self.tokens.len() < before
    }

    pub(crate) fn append_audit_record(
        &mut self,
        at: WallTime,
        by: Actor,
        request: u64,
        (action, object, detail): AuditSummary,
    ) {
        self.audited += 1;
        let number = self.audited;
        self.audit.push_back(AuditRecord { number, at, by, action: action.to_owned(), object, detail, request });
        while self.audit.len() > AUDIT_RECORDS_MAX {
            self.audit.remove(audit::next_to_drop(&self.audit));
        }
    }
}

/// The action, object and detail of an audit record.
pub(crate) type AuditSummary = (&'static str, String, String);
