//! Proposes the parts of a backup to a partition's leader from any node. Each part is retried until its outcome is
//! known, which is safe because parts are numbered.

use crate::{
    config::{FORWARD_HOPS_MAX, PROPOSE_ATTEMPT_TIMEOUT, RESTORE_COMMAND_VERSION, RETRY_DELAY},
    groups::{
        Groups,
        proposer::{ProposeResult, write},
    },
    payload,
    replica::{
        partition::{PartitionEntry, PartitionOutcome},
        restore::{RestoreOutcome, RestorePart},
    },
};
use bytes::Bytes;
use prost::Message as _;
use rollcall_inbox::RestoredSession;
use rollcall_presence::{MaintenanceStep, PartitionCommand, RestoredInbox};
use rollcall_proto::{Kind, ProposeReply, ProposeRequest, propose_reply};
use rollcall_retained::RetainedCommand;
use rollcall_types::{BackupId, ClusterTime, GroupId, Incarnation, NodeId, PartitionId};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// One part of a backup to restore. The same log entry first advances the cluster time and applies the fences.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestoreProposal {
    /// The backup's cluster time. The log entry's time is never earlier than this.
    pub min_time: ClusterTime,
    /// The incarnations to fence, so that the partition rejects any further operations from them.
    pub fences: Vec<(NodeId, Incarnation)>,
    pub part: RestorePart,
}

/// No quorum responded in time, so this part of the backup may or may not have been applied. Proposing it again is
/// safe.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the partition did not respond in time")]
pub struct RestoreUnavailable;

/// Proposes the parts of a backup to the partition leaders.
pub struct RestoreClient {
    groups: Arc<Groups>,
}

/// The inboxes follow the proposal on the wire, since format 9.
type Request = (RestoreProposal, Option<Vec<RestoredInbox>>);

enum AttemptResult {
    Outcome(RestoreOutcome),
    Redirect(NodeId),
    Unavailable,
}

impl RestoreClient {
    pub(crate) fn new(groups: Arc<Groups>) -> Self {
        RestoreClient { groups }
    }

    /// Proposes one part of a backup to a partition, and retries until its outcome is known or the deadline passes.
    pub async fn propose_part(
        &self,
        partition: PartitionId,
        proposal: &RestoreProposal,
        deadline: Duration,
    ) -> Result<RestoreOutcome, RestoreUnavailable> {
        self.propose(partition, &(proposal.clone(), None), deadline).await
    }

    /// Makes the client records agree with restored sessions. It can be repeated.
    pub async fn adopt_inboxes(
        &self,
        backup: BackupId,
        sessions: &[RestoredSession],
        deadline: Duration,
    ) -> Result<(), RestoreUnavailable> {
        let mut by_partition = BTreeMap::<_, Vec<_>>::new();
        for &RestoredSession { ref client_id, ref username, epoch, node, expiry_s, expires_in_ms, .. } in sessions {
            let inboxes = by_partition.entry(self.groups.partition_of(client_id)).or_default();
            let client_id = client_id.clone();
            let username = username.to_string();
            inboxes.push(RestoredInbox { client_id, username, epoch, node, expiry_s, expires_in_ms });
        }

        for (partition, inboxes) in by_partition {
            let empty =
                RestoreProposal { min_time: ClusterTime(0), fences: Vec::new(), part: RestorePart::first(backup) };
            self.propose(partition, &(empty, Some(inboxes)), deadline).await?;
        }

        Ok(())
    }

    async fn propose(
        &self,
        partition: PartitionId,
        proposal: &Request,
        deadline: Duration,
    ) -> Result<RestoreOutcome, RestoreUnavailable> {
        let until = Instant::now() + deadline;
        let group = GroupId::partition(partition);
        let mut target = None;
        while Instant::now() < until {
            let to = target.take().or_else(|| self.groups.request_target(group));
            let tried = match to {
                None => AttemptResult::Unavailable,
                Some(to) if to == self.groups.me() => self.propose_local(partition, proposal.clone()).await,
                Some(to) => self.propose_remote(to, group, proposal, until).await,
            };

            match tried {
                AttemptResult::Outcome(outcome) => return Ok(outcome),
                AttemptResult::Redirect(leader) if Some(leader) != to => {
                    self.groups.set_leader_hint(group, Some(leader));
                    target = Some(leader);
                }
                AttemptResult::Redirect(_) | AttemptResult::Unavailable => {
                    self.groups.set_leader_hint(group, None);
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }

        Err(RestoreUnavailable)
    }

    async fn propose_local(&self, partition: PartitionId, (proposal, inboxes): Request) -> AttemptResult {
        let Some(hosted) = self.groups.replica_of(partition) else { return AttemptResult::Unavailable };
        let RestoreProposal { min_time, fences, part } = proposal;
        let at = hosted.replica().now().max(min_time);
        let fences = fences.into_iter().map(|(node, up_to)| MaintenanceStep::Fence { node, up_to });

        let adoptions = inboxes.into_iter().flatten().map(|inbox| MaintenanceStep::AdoptInbox(Box::new(inbox)));
        let housekeeping = fences.chain(adoptions).collect();
        let presence = PartitionCommand { at, batches: Vec::new(), housekeeping };
        let entry = PartitionEntry {
            presence,
            retained: RetainedCommand::default(),
            restore: Some(part),
            identities: None,
            fleets: None,
        };

        let Ok(bytes) = entry.encode() else { return AttemptResult::Unavailable };
        match tokio::time::timeout(PROPOSE_ATTEMPT_TIMEOUT, write(hosted.handle(), bytes)).await {
            Ok(Ok(reply)) => match PartitionOutcome::decode(&reply) {
                Ok(PartitionOutcome { restore: Some(outcome), .. }) => AttemptResult::Outcome(outcome),
                _ => AttemptResult::Unavailable,
            },
            Ok(Err(ProposeResult::Redirect(leader))) => AttemptResult::Redirect(leader),
            Ok(Err(_)) | Err(_) => AttemptResult::Unavailable,
        }
    }

    async fn propose_remote(
        &self,
        to: NodeId,
        group: GroupId,
        (proposal, inboxes): &Request,
        until: Instant,
    ) -> AttemptResult {
        let Ok(bytes) = payload::encode_with_tail_as(RESTORE_COMMAND_VERSION, proposal, inboxes.as_ref()) else {
            return AttemptResult::Unavailable;
        };

        let request = ProposeRequest { hops: FORWARD_HOPS_MAX, command: Bytes::from(bytes) };
        let within = until.saturating_duration_since(Instant::now()).min(PROPOSE_ATTEMPT_TIMEOUT);
        let request = Bytes::from(request.encode_to_vec());
        let reply = self.groups.mesh().call(to, Kind::Restore as u32, group.0, 0, request, within).await;
        match reply.ok().and_then(|bytes| ProposeReply::decode(bytes).ok()).and_then(|reply| reply.answer) {
            Some(propose_reply::Answer::Outcomes(bytes)) => payload::decode_up_to(RESTORE_COMMAND_VERSION, &bytes)
                .map_or(AttemptResult::Unavailable, AttemptResult::Outcome),
            Some(propose_reply::Answer::LeaderHint(leader)) => AttemptResult::Redirect(NodeId(leader)),
            Some(propose_reply::Answer::Unavailable(_)) | None => AttemptResult::Unavailable,
        }
    }

    /// Handles a restore proposal from a peer. The proposal is never forwarded to a third node.
    pub(crate) async fn handle_peer_request(
        &self,
        group: u32,
        request: &ProposeRequest,
    ) -> Result<ProposeReply, String> {
        let partition = GroupId(group).as_partition().ok_or("a restore part can be proposed only to a partition")?;
        let proposal = payload::split_version(&request.command, RESTORE_COMMAND_VERSION)
            .and_then(|(_, body)| payload::decode_body_with_tail(body));
        let answer = match self.propose_local(partition, proposal.map_err(|e| e.to_string())?).await {
            AttemptResult::Outcome(outcome) => {
                let bytes = payload::encode_as(RESTORE_COMMAND_VERSION, &outcome).map_err(|e| e.to_string())?;
                propose_reply::Answer::Outcomes(Bytes::from(bytes))
            }
            AttemptResult::Redirect(leader) => propose_reply::Answer::LeaderHint(leader.0),
            AttemptResult::Unavailable => propose_reply::Answer::Unavailable(String::new()),
        };

        Ok(ProposeReply { answer: Some(answer) })
    }
}
