//! Authenticates the caller of a management endpoint.

use actix_http::Request;
use rollcall_cluster::ClusterRefusal;
use rollcall_contracts::{Account, AccountOrigin, Role, SourceAddress};
use rollcall_http_gateway::{
    Dependencies,
    error_response::Problem,
    request::authentication::{self, source_address},
};
use std::sync::Arc;

/// The authenticated caller of a management endpoint.
#[derive(Clone)]
pub(super) struct Caller {
    account: Arc<Account>,
    source: SourceAddress,
    source_text: String,
}

impl Caller {
    /// Authenticates the caller and checks its role and the block rules. The stored user `owner` may have any role.
    pub(super) async fn authorize(
        parts: &Dependencies,
        request: &Request,
        wanted: Role,
        owner: Option<&str>,
    ) -> Result<Self, Problem> {
        let account = authentication::authenticate(parts, request).await?;
        let is_owner = account.origin == AccountOrigin::StoredUser && owner == Some(account.username.as_str());
        if account.role < wanted && !is_owner {
            return Err(Problem::ROLE_TOO_LOW);
        }
        Caller::from_account(parts, account, source_address(request))
    }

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
        ClusterRefusal::AuthorityInUse => Problem::AUTHORITY_IN_USE,
        ClusterRefusal::CertificateRevoked => Problem::CERTIFICATE_REVOKED,
        ClusterRefusal::LastAdmin => Problem::LAST_ADMIN,
        ClusterRefusal::TooMany { .. } => Problem::LIMIT_REACHED,
        ClusterRefusal::NotFormed => Problem::NO_CLUSTER_YET,
        ClusterRefusal::Restoring => Problem::RESTORING,
        ClusterRefusal::OlderMembers => Problem::OLDER_MEMBERS,
        _ => Problem::CHANGE_REFUSED,
    }
}
