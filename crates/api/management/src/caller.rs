//! The authenticated caller of a management endpoint.

use crate::payloads::PayloadAccess;
use rollcall_cluster::ClusterRefusal;
use rollcall_contracts::{Account, SourceAddress};
use rollcall_http_gateway::{Dependencies, error_response::Problem, request::authentication};
use std::sync::Arc;

#[derive(Clone)]
pub(super) struct Caller {
    account: Arc<Account>,
    source: SourceAddress,
    source_text: String,
}

impl Caller {
    /// Checks the block rules for an authenticated caller.
    pub(super) fn from_account(
        parts: &Dependencies,
        account: Arc<Account>,
        source: SourceAddress,
    ) -> Result<Self, Problem> {
        if authentication::is_blocked(parts, &account, source) {
            return Err(Problem::BLOCKED);
        }
        Ok(Caller { account, source, source_text: source.to_string() })
    }

    pub(super) fn account(&self) -> &Account {
        &self.account
    }

    /// No scope allows reading payloads, or testing passwords and secrets.
    pub(super) fn is_scoped(&self) -> bool {
        self.account.restriction.scopes.is_some()
    }

    pub(super) fn payloads(&self, parts: &Dependencies) -> PayloadAccess {
        PayloadAccess::new(Arc::clone(&parts.admission), Arc::clone(&self.account), self.source)
    }

    pub(super) fn name(&self) -> &str {
        &self.account.username
    }

    pub(super) fn source(&self) -> &str {
        &self.source_text
    }

    pub(super) fn address(&self) -> SourceAddress {
        self.source
    }
}

pub(super) fn refusal_problem(refusal: &ClusterRefusal) -> Problem {
    match refusal {
        ClusterRefusal::ConditionFailed => Problem::PRECONDITION_FAILED,
        ClusterRefusal::UnknownUser => Problem::NO_SUCH_USER,
        ClusterRefusal::UnknownPolicy => Problem::NO_SUCH_POLICY,
        ClusterRefusal::UnknownBlockRule => Problem::NO_SUCH_BLOCK_RULE,
        ClusterRefusal::UnknownToken => Problem::NO_SUCH_TOKEN,
        ClusterRefusal::UnknownAuthority => Problem::NO_SUCH_AUTHORITY,
        ClusterRefusal::UnknownCertificate => Problem::NO_SUCH_CERTIFICATE,
        ClusterRefusal::UnknownRevocationList => Problem::NO_SUCH_REVOCATION_LIST,
        ClusterRefusal::OlderRevocationList => Problem::OLDER_REVOCATION_LIST,
        ClusterRefusal::AuthorityInUse => Problem::AUTHORITY_IN_USE,
        ClusterRefusal::CertificateRevoked => Problem::CERTIFICATE_REVOKED,
        ClusterRefusal::OverlapInProgress => Problem::OVERLAP_IN_PROGRESS,
        ClusterRefusal::LastAdmin => Problem::LAST_ADMIN,
        ClusterRefusal::TooMany { .. } => Problem::LIMIT_REACHED,
        ClusterRefusal::NotFormed => Problem::NO_CLUSTER_YET,
        ClusterRefusal::Restoring => Problem::RESTORING,
        ClusterRefusal::OlderMembers => Problem::OLDER_MEMBERS,
        _ => Problem::CHANGE_REFUSED,
    }
}
