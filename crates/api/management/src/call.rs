//! The context of one management call: the node's services, and the caller on whose behalf changes are submitted.

use crate::{
    caller::{Caller, refusal_problem},
    payloads::PayloadAccess,
    review::Review,
};
use actix_http::Request;
use rollcall_cluster::{AuditAction, ClusterOutcome, Condition, ManagedChange};
use rollcall_contracts::{AccessChangeRequest, Restriction};
use rollcall_http_gateway::{
    Dependencies,
    data_plane::worker::Worker,
    error_response::Problem,
    events::access::StreamReader,
    in_runtime::InRuntime,
    request::{route_access::RouteAccess, visibility::Visibility},
};
use std::time::Duration;
use tokio::time::Instant;

/// The context that every management handler receives.
pub(crate) struct Call<'a> {
    pub(crate) worker: &'a Worker,
    pub(crate) deps: &'a Dependencies,
    pub(crate) caller: Caller,
    pub(crate) access: RouteAccess,
    pub(crate) query: Option<String>,
    /// Precedes authentication, which can wait under overload.
    pub(crate) received_at: Instant,
    pub(crate) review: Review<'a>,
}

impl Call<'_> {
    /// Runs a function on this node's copy of the cluster state. Returns a 503 error if the node has none yet.
    pub(crate) fn read_state<R>(
        &self,
        mut look: impl FnMut(&rollcall_cluster::ClusterState) -> R,
    ) -> Result<R, Problem> {
        let mut seen = None;
        self.deps.access.inspect_state(&mut |state| seen = Some(look(state)));
        seen.ok_or(Problem::NO_CLUSTER_YET)
    }

    pub(crate) fn restriction(&self) -> &Restriction {
        &self.caller.account().restriction
    }

    pub(crate) fn payloads(&self) -> PayloadAccess {
        self.caller.payloads(self.deps)
    }

    pub(crate) fn visibility(&self) -> Visibility<'_> {
        Visibility::new(self.deps, self.caller.account(), self.caller.address())
    }

    /// Returns the check for a stream without a natural end, which also ends when its credentials expire.
    pub(crate) fn stream_reader(&self, request: &Request) -> StreamReader {
        StreamReader::for_management(self.deps, request, self.access, self.worker.heartbeat)
    }

    /// Returns the check for a download or an upload. It runs only after a change of the access rules, so that a job
    /// with a short-lived token can finish its transfer.
    pub(crate) fn transfer_reader(&self, request: &Request) -> StreamReader {
        StreamReader::for_management(self.deps, request, self.access, Duration::MAX)
    }

    /// Polls a future in the context of the node's runtime.
    pub(crate) async fn in_runtime<T>(&self, future: impl Future<Output = T>) -> T {
        InRuntime { runtime: &self.deps.runtime, future: std::pin::pin!(future) }.await
    }

    /// Writes an audit record for an action that does not change the cluster state. Call this before the action, and
    /// skip the action if the record cannot be written.
    pub(crate) async fn record_audit(&self, deed: AuditAction, object: &str, detail: &str) -> Result<(), Problem> {
        self.submit_change(Condition::Always, ManagedChange::note(deed, object, detail)).await
    }

    pub(crate) fn change_request(&self, only_if: Condition, change: ManagedChange) -> AccessChangeRequest {
        let requested_by = self.caller.name().to_owned();
        let source = self.caller.source().to_owned();
        AccessChangeRequest { requested_by, source, only_if, change }
    }

    /// Checks a change, submits it to the cluster group and waits for the outcome.
    pub(crate) async fn submit_change(&self, only_if: Condition, change: ManagedChange) -> Result<(), Problem> {
        self.commit_change(only_if, change).await.map(drop)
    }

    /// Like [`Self::submit_change`], but returns whether anything changed.
    pub(crate) async fn commit_change(
        &self,
        only_if: Condition,
        change: ManagedChange,
    ) -> Result<ClusterOutcome, Problem> {
        match self.review.commit(self.change_request(only_if, change)).await.map_err(|_| Problem::NO_QUORUM)? {
            ClusterOutcome::Refused(refusal) => Err(refusal_problem(&refusal)),
            outcome => Ok(outcome),
        }
    }
}
