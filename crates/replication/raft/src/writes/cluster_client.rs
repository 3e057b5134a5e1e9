//! Proposes changes of the cluster state to the cluster group's leader, from any node.

use crate::{
    config::{FORWARD_HOPS_MAX, PROPOSE_ATTEMPT_TIMEOUT, RETRY_DELAY},
    groups::{
        Groups,
        proposer::{ProposeResult, write, write_in_term},
    },
    payload::{self, CLUSTER_FORMAT_VERSION, PayloadError},
    replica::ReplicatedState,
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use prost::Message as _;
use rollcall_cluster::{ClusterChange, ClusterCommand, ClusterOutcome, ClusterRefusal, ClusterState};
use rollcall_proto::{Kind, ProposeReply, ProposeRequest, propose_reply};
use rollcall_types::{GroupId, NodeId};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// The mesh's ordering lane for calls that may be handled in any order.
const UNORDERED: u32 = 0;

/// The group field of a mesh call whose kind already determines the group.
const NO_GROUP: u32 = 0;

/// Proposes changes of the cluster state.
pub struct ClusterClient {
    groups: Arc<Groups>,
}

/// The reason why the outcome of a proposed change to the cluster state is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ChangeError {
    /// No quorum responded in time. The change may or may not have been applied.
    #[error("the cluster group did not respond in time")]
    Unavailable,
}

/// The result of one attempt to propose a change at one node.
enum AttemptResult {
    Outcome(ClusterOutcome),
    Redirect(NodeId),
    Unavailable,
}

impl ClusterClient {
    pub(crate) fn new(groups: Arc<Groups>) -> Self {
        ClusterClient { groups }
    }

    /// Proposes a change and waits for its outcome. An attempt with an unknown outcome is retried until the timeout,
    /// which is safe because every change is idempotent or harmless when repeated.
    pub fn propose_change<'a>(
        &'a self,
        change: &'a ClusterChange,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<ClusterOutcome, ChangeError>> {
        Box::pin(async move {
            let deadline = Instant::now() + timeout;
            let mut redirected_to = None;

            while Instant::now() < deadline {
                let target = redirected_to.take().or_else(|| self.groups.request_target(GroupId::CLUSTER));
                let result = match target {
                    None => AttemptResult::Unavailable,
                    Some(node) if node == self.groups.me() => self.propose_local(change.clone()).await,
                    Some(node) => self.propose_remote(node, change, deadline).await,
                };

                match result {
                    AttemptResult::Outcome(outcome) => return Ok(outcome),
                    // A redirect is followed immediately, unless it names the node that was just tried.
                    AttemptResult::Redirect(leader) if Some(leader) != target => redirected_to = Some(leader),
                    AttemptResult::Redirect(_) | AttemptResult::Unavailable => tokio::time::sleep(RETRY_DELAY).await,
                }
            }

            Err(ChangeError::Unavailable)
        })
    }

    /// Proposes a change only if this node is the leader in exactly this Raft term. Fails if it is not, or if no quorum
    /// responds in time.
    pub fn propose_in_term(
        &self,
        change: ClusterChange,
        term: u64,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<ClusterOutcome, ChangeError>> {
        Box::pin(async move {
            let group = self.groups.cluster();
            let at = group.replica.now();
            let bytes = encode_command(ClusterCommand { at, change }).map_err(|_| ChangeError::Unavailable)?;

            let written = tokio::time::timeout(timeout, write_in_term(&group.handle, bytes, term)).await;
            let Ok(Ok(reply)) = written else { return Err(ChangeError::Unavailable) };
            decode_outcome(&reply).map_err(|_| ChangeError::Unavailable)
        })
    }

    /// Makes one attempt to commit the change on this node. If this node is a follower, the result names the leader.
    async fn propose_local(&self, change: ClusterChange) -> AttemptResult {
        let group = self.groups.cluster();
        if !group.handle.is_leader() {
            return match group.handle.leader() {
                Some(leader) if leader != self.groups.me() => AttemptResult::Redirect(leader),
                _ => AttemptResult::Unavailable,
            };
        }

        // During a rolling upgrade, members that run an older release may be unable to read the entry.
        if !self.is_allowed_format(&change) {
            return AttemptResult::Outcome(ClusterOutcome::Refused(ClusterRefusal::OlderMembers));
        }

        let at = group.replica.now();
        let Ok(bytes) = encode_command(ClusterCommand { at, change }) else { return AttemptResult::Unavailable };
        match tokio::time::timeout(PROPOSE_ATTEMPT_TIMEOUT, write(&group.handle, bytes)).await {
            Ok(Ok(reply)) => decode_outcome(&reply).map_or(AttemptResult::Unavailable, AttemptResult::Outcome),
            Ok(Err(ProposeResult::Redirect(leader))) => AttemptResult::Redirect(leader),
            Ok(Err(_)) | Err(_) => AttemptResult::Unavailable,
        }
    }

    /// Returns true if all members can read the change's log entry.
    fn is_allowed_format(&self, change: &ClusterChange) -> bool {
        let version = change.format_version();
        let in_use = self.groups.cluster().replica.read().state.format_version_in_use();

        match change {
            // These changes introduce a new format, and their proposer has already confirmed it with the members.
            // Only this node's own limit remains to be checked.
            ClusterChange::FoundInboxes { .. }
            | ClusterChange::AdoptFormat { .. }
            | ClusterChange::AdoptConfinement { .. } => version <= self.groups.format_version_max(),
            ClusterChange::Manage(_)
            | ClusterChange::Restore(_)
            | ClusterChange::UpgradeHashes(_)
            | ClusterChange::Verifiers(_) => version <= in_use,
            // A cluster needs these before it has adopted any format.
            _ => true,
        }
    }

    /// Makes one attempt to commit the change through another node, which is believed to be the leader.
    async fn propose_remote(&self, target: NodeId, change: &ClusterChange, deadline: Instant) -> AttemptResult {
        let Ok(bytes) = payload::encode_as(change.format_version(), change) else { return AttemptResult::Unavailable };
        let request =
            Bytes::from(ProposeRequest { hops: FORWARD_HOPS_MAX, command: Bytes::from(bytes) }.encode_to_vec());

        let timeout = deadline.saturating_duration_since(Instant::now()).min(PROPOSE_ATTEMPT_TIMEOUT);
        let call = self.groups.mesh().call(target, Kind::ClusterPropose as u32, NO_GROUP, UNORDERED, request, timeout);
        let Ok(encoded_reply) = call.await else { return AttemptResult::Unavailable };
        let Ok(reply) = ProposeReply::decode(encoded_reply) else { return AttemptResult::Unavailable };

        match reply.answer {
            Some(propose_reply::Answer::Outcomes(bytes)) => {
                decode_outcome(&bytes).map_or(AttemptResult::Unavailable, AttemptResult::Outcome)
            }
            Some(propose_reply::Answer::LeaderHint(leader)) => AttemptResult::Redirect(NodeId(leader)),
            Some(propose_reply::Answer::Unavailable(_)) | None => AttemptResult::Unavailable,
        }
    }

    /// Handles a proposal from a peer. A node that is not the leader returns the leader's id instead of forwarding, so
    /// a proposal cannot loop between nodes.
    pub(crate) async fn handle_peer_request(&self, request: &ProposeRequest) -> Result<ProposeReply, String> {
        let change = payload::decode_up_to(CLUSTER_FORMAT_VERSION, &request.command).map_err(|e| e.to_string())?;
        let answer = match self.propose_local(change).await {
            AttemptResult::Outcome(outcome) => propose_reply::Answer::Outcomes(Bytes::from(
                ClusterState::encode_outcome(&outcome).map_err(|e| e.to_string())?,
            )),
            AttemptResult::Redirect(leader) => propose_reply::Answer::LeaderHint(leader.0),
            AttemptResult::Unavailable => propose_reply::Answer::Unavailable(String::new()),
        };

        Ok(ProposeReply { answer: Some(answer) })
    }
}

fn encode_command(command: ClusterCommand) -> Result<Vec<u8>, PayloadError> {
    payload::encode_as(command.change.format_version(), &command)
}

fn decode_outcome(bytes: &[u8]) -> Result<ClusterOutcome, PayloadError> {
    payload::decode_up_to(CLUSTER_FORMAT_VERSION, bytes)
}
