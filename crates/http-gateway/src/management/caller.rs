//! Authenticates the caller of a management endpoint and submits changes on the caller's behalf.

use super::{Call, path::Endpoint};
use crate::{
    config::Dependencies,
    error_response::Problem,
    in_runtime::InRuntime,
    request::authentication::{self, source_address},
};
use actix_http::Request;
use rollcall_cluster::{AuditAction, ClusterOutcome, ClusterRefusal, Condition, ManagedChange};
use rollcall_contracts::{AccessChangeRequest, Account, AccountOrigin, Role, SourceAddress};
use std::{pin::pin, sync::Arc};

/// The authenticated caller of a management endpoint.
#[derive(Clone)]
pub(super) struct Caller {
    account: Arc<Account>,
    source: SourceAddress,
    source_text: String,
}

impl Caller {
    /// Authenticates the caller and checks its role and the block rules. A stored user of any role may change its own
    /// password.
    pub(super) async fn authorize(
        parts: &Dependencies,
        request: &Request,
        endpoint: &Endpoint,
        wanted: Role,
    ) -> Result<Self, Problem> {
        let account = authentication::authenticate(parts, request).await?;
        let own_password = account.origin == AccountOrigin::StoredUser
            && matches!(endpoint, Endpoint::UserPassword(name) if *name == account.username);
        if account.role < wanted && !own_password {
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

impl Call<'_> {
    /// Writes an audit record for an action that does not change the cluster state. Call this before the action, and
    /// skip the action if the record cannot be written.
    pub(super) async fn record_audit(&self, deed: AuditAction, object: &str, detail: &str) -> Result<(), Problem> {
        let (object, detail) = (object.to_owned(), detail.to_owned());
        self.submit_change(Condition::Always, ManagedChange::Note { deed, object, detail }).await
    }

    /// Submits a change to the cluster group and waits for the outcome.
    pub(super) async fn submit_change(&self, only_if: Condition, change: ManagedChange) -> Result<(), Problem> {
        self.commit_change(only_if, change).await.map(drop)
    }

    /// Like [`Self::submit_change`], but returns whether anything changed.
    pub(super) async fn commit_change(
        &self,
        only_if: Condition,
        change: ManagedChange,
    ) -> Result<ClusterOutcome, Problem> {
        let asked = AccessChangeRequest {
            requested_by: self.caller.name().to_owned(),
            source: self.caller.source().to_owned(),
            only_if,
            change,
        };
        let future = pin!(self.deps.access.change(asked));
        let outcome = InRuntime { runtime: &self.deps.runtime, future }.await.map_err(|_| Problem::NO_QUORUM)?;
        match outcome {
            ClusterOutcome::Refused(refusal) => Err(refusal_problem(&refusal)),
            outcome => Ok(outcome),
        }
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
