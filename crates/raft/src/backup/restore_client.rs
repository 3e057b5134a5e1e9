//! Proposes the parts of a backup to a partition's leader from any node. Each part is retried until its outcome is
//! known, which is safe because parts are numbered.

use crate::{
    backup::restore::{RestoreOutcome, RestorePart},
    config::{COMMAND_VERSION_OF_RESTORE, FORWARD_HOPS_MAX, PROPOSE_TRY, RETRY_PAUSE},
    groups::Groups,
    payload,
    replica::partition::{PartitionEntry, PartitionOutcome},
    writes::proposer::{ProposeAnswer, write},
};
use bytes::Bytes;
use prost::Message as _;
use rollcall_presence::{Housekeeping, PartitionCommand};
use rollcall_proto::{Kind, ProposeReply, ProposeRequest, propose_reply};
use rollcall_retained::RetainedCommand;
use rollcall_types::{ClusterTime, GroupId, Incarnation, NodeId, PartitionId};
use serde::{Deserialize, Serialize};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// A restore part, with the cluster time and the fences that the same log entry applies before it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestoreProposal {
    /// The backup's cluster time. The log entry's time is never earlier than this.
    pub at_least: ClusterTime,
    /// The incarnations to fence, so that the partition rejects any further operations from them.
    pub fences: Vec<(NodeId, Incarnation)>,
    pub part: RestorePart,
}

/// No quorum responded in time, so the part may or may not have been applied. Proposing it again is safe.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the partition did not respond in time")]
pub struct RestoreUnavailable;

/// Proposes the parts of a backup to the partition leaders.
pub struct RestoreClient {
    groups: Arc<Groups>,
}

enum Tried {
    Outcome(RestoreOutcome),
    Elsewhere(NodeId),
    Unavailable,
}

impl RestoreClient {
    pub(crate) fn new(groups: Arc<Groups>) -> Self {
        RestoreClient { groups }
    }

    /// Proposes a part, and retries until its outcome is known or the deadline passes.
    pub async fn part(
        &self,
        partition: PartitionId,
        proposal: &RestoreProposal,
        deadline: Duration,
    ) -> Result<RestoreOutcome, RestoreUnavailable> {
        let until = Instant::now() + deadline;
        let group = GroupId::partition(partition);
        let mut target = None;
        while Instant::now() < until {
            let to = target.take().or_else(|| self.groups.whom_to_ask(group));
            let tried = match to {
                None => Tried::Unavailable,
                Some(to) if to == self.groups.me() => self.propose_here(partition, proposal.clone()).await,
                Some(to) => self.propose_there(to, group, proposal, until).await,
            };
            match tried {
                Tried::Outcome(outcome) => return Ok(outcome),
                Tried::Elsewhere(leader) if Some(leader) != to => {
                    self.groups.note_leader(group, Some(leader));
                    target = Some(leader);
                }
                Tried::Elsewhere(_) | Tried::Unavailable => {
                    self.groups.note_leader(group, None);
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
        Err(RestoreUnavailable)
    }

    async fn propose_here(&self, partition: PartitionId, proposal: RestoreProposal) -> Tried {
        let Some(hosted) = self.groups.replica_of(partition) else { return Tried::Unavailable };
        let RestoreProposal { at_least, fences, part } = proposal;
        let at = hosted.replica().now().max(at_least);
        let housekeeping = fences.into_iter().map(|(node, up_to)| Housekeeping::Fence { node, up_to }).collect();
        let presence = PartitionCommand { at, batches: Vec::new(), housekeeping };
        let entry = PartitionEntry { presence, retained: RetainedCommand::default(), restore: Some(part) };
        let Ok(bytes) = entry.encode() else { return Tried::Unavailable };
        match tokio::time::timeout(PROPOSE_TRY, write(hosted.handle(), bytes)).await {
            Ok(Ok(reply)) => match PartitionOutcome::decode(&reply) {
                Ok(PartitionOutcome { restore: Some(outcome), .. }) => Tried::Outcome(outcome),
                _ => Tried::Unavailable,
            },
            Ok(Err(ProposeAnswer::Elsewhere(leader))) => Tried::Elsewhere(leader),
            Ok(Err(_)) | Err(_) => Tried::Unavailable,
        }
    }

    async fn propose_there(&self, to: NodeId, group: GroupId, proposal: &RestoreProposal, until: Instant) -> Tried {
        let Ok(bytes) = payload::encode_as(COMMAND_VERSION_OF_RESTORE, proposal) else { return Tried::Unavailable };
        let request = ProposeRequest { hops: FORWARD_HOPS_MAX, command: Bytes::from(bytes) };
        let within = until.saturating_duration_since(Instant::now()).min(PROPOSE_TRY);
        let request = Bytes::from(request.encode_to_vec());
        let reply = self.groups.mesh().call(to, Kind::Restore as u32, group.0, 0, request, within).await;
        match reply.ok().and_then(|bytes| ProposeReply::decode(bytes).ok()).and_then(|reply| reply.answer) {
            Some(propose_reply::Answer::Outcomes(bytes)) => {
                payload::decode_up_to(COMMAND_VERSION_OF_RESTORE, &bytes).map_or(Tried::Unavailable, Tried::Outcome)
            }
            Some(propose_reply::Answer::LeaderHint(leader)) => Tried::Elsewhere(NodeId(leader)),
            Some(propose_reply::Answer::Unavailable(_)) | None => Tried::Unavailable,
        }
    }

    /// Handles a restore proposal from a peer. The proposal is never forwarded to a third node.
    pub(crate) async fn answer_peer(&self, group: u32, request: &ProposeRequest) -> Result<ProposeReply, String> {
        let partition = GroupId(group).as_partition().ok_or("a restore part can be proposed only to a partition")?;
        let proposal = payload::decode_up_to(COMMAND_VERSION_OF_RESTORE, &request.command);
        let answer = match self.propose_here(partition, proposal.map_err(|e| e.to_string())?).await {
            Tried::Outcome(outcome) => {
                let bytes = payload::encode_as(COMMAND_VERSION_OF_RESTORE, &outcome).map_err(|e| e.to_string())?;
                propose_reply::Answer::Outcomes(Bytes::from(bytes))
            }
            Tried::Elsewhere(leader) => propose_reply::Answer::LeaderHint(leader.0),
            Tried::Unavailable => propose_reply::Answer::Unavailable(String::new()),
        };
        Ok(ProposeReply { answer: Some(answer) })
    }
}
