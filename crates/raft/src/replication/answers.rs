//! Handles the calls and snapshots that peers send to this node's groups.

use super::Replication;
use crate::{
    config::{FORWARD_HOPS_MAX, READ_TRY},
    feeds::follower::{self},
    groups::hosted::HostedInboxes,
    payload::{self, COMMAND_FORMAT_VERSION},
    reads::{
        displaced,
        term_check::{self},
    },
    retained::queue::retained_reply,
    wire,
    writes::operations,
};
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use prost::Message;
use rollcall_contracts::PeerCall;
use rollcall_proto::{
    ConfirmTermRequest, Kind, KnownStatus, ProposeRequest, ReadFeedRequest, ReadPointRequest, StatusOf, StatusReply,
    StatusRequest,
};
use rollcall_types::{ClientId, GroupId};
use std::{sync::Arc, time::Duration};

/// Maximum number of client ids in one status request from a peer.
const STATUS_IDS_MAX: usize = 4096;

impl Replication {
    /// Handles a call from a peer.
    ///
    /// # Errors
    /// A message for the peer, if the call cannot be decoded or the group has no replica on this node.
    pub fn answer_peer(&self, kind: Kind, call: PeerCall) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            match kind {
                Kind::RaftAppend | Kind::RaftVote | Kind::RaftPreVote | Kind::RaftTransferLeader => {
                    let on_divergence = || self.groups.report_divergence(GroupId(call.group));
                    self.handle(call.group)?.receive(kind, &call.payload, on_divergence).await
                }
                Kind::ReadPoint => {
                    let asks = wire::asks(&read::<ReadPointRequest>(call.payload)?);
                    let within = Duration::from_millis(u64::from(call.deadline_ms)).min(READ_TRY);
                    let answers = self.points.answer(call.from, &asks, within).await;
                    written(&wire::read_point_reply(&asks, &answers))
                }
                Kind::ConfirmTerm => {
                    written(&term_check::saved_terms(&self.groups, &read::<ConfirmTermRequest>(call.payload)?))
                }
                Kind::Propose => {
                    let request = forwarded(call.payload)?;
                    let partition = GroupId(call.group).as_partition();
                    let hosted = partition
                        .and_then(|p| self.groups.replica_of(p))
                        .ok_or_else(|| format!("group {} has no replica here", call.group))?;
                    let batch = payload::decode_up_to(COMMAND_FORMAT_VERSION, &request.command);
                    let batch = batch.map_err(|e| e.to_string())?;
                    written(&operations::propose_reply(hosted.proposer.propose(batch).await))
                }
                Kind::RetainedPropose => {
                    let request = forwarded(call.payload)?;
                    let hosted = GroupId(call.group)
                        .as_partition()
                        .and_then(|p| self.groups.replica_of(p))
                        .ok_or_else(|| format!("group {} has no replica here", call.group))?;
                    let batch = payload::decode(&request.command).map_err(|e| e.to_string())?;
                    written(&retained_reply(hosted.proposer.retain(batch).await))
                }
                Kind::RetainedRead => {
                    let partition =
                        GroupId(call.group).as_partition().ok_or("the cluster group has no retained messages")?;
                    self.retained.answer_peer(partition, &call.payload).await
                }
                Kind::PresenceRead => {
                    let partition = GroupId(call.group).as_partition().ok_or("the cluster group has no clients")?;
                    self.questions.answer_peer(partition, &call.payload).await
                }
                Kind::InboxPropose | Kind::InboxRead => self.inboxes.answer_peer(kind, call).await,
                Kind::ClaimEnded => displaced::answer_peer(&self.groups, &read(call.payload)?),
                Kind::State => self.states.answer_peer(call.from, call.group, &call.payload).await,
                Kind::Restore => written(&self.restore.answer_peer(call.group, &forwarded(call.payload)?).await?),
                Kind::ClusterPropose => written(&self.cluster.answer_peer(&forwarded(call.payload)?).await?),
                Kind::InboxPull => self
                    .inboxes_here(call.group)?
                    .messages()
                    .answer_pull(&call.payload)
                    .await
                    .map_err(|e| e.to_string()),
                Kind::InboxRoutes | Kind::InboxRoutesKnown => self.inbox_routes.answer_peer(kind, &call).await,
                Kind::ReadFeed => {
                    let partition = GroupId(call.group).as_partition().ok_or("the cluster group has no feed")?;
                    let request = read::<ReadFeedRequest>(call.payload)?;
                    written(&follower::answer_peer(&self.groups, partition, &request).await?)
                }
                Kind::Status => written(&self.statuses(read::<StatusRequest>(call.payload)?).await?),
                other => Err(format!("the replication layer does not handle {other:?} calls")),
            }
        })
    }

    /// Installs a snapshot from a leader, or accepts a group state that this node requested. An error is returned to
    /// the sender.
    pub fn answer_snapshot<'a>(
        &'a self,
        group: u32,
        head: &'a [u8],
        data: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, String>> {
        Box::pin(async move {
            if let Some(taken) = self.states.take(head, data.clone()) {
                return taken;
            }
            if GroupId(group).as_inboxes().is_none() {
                return self.handle(group)?.receive_snapshot(head, data).await;
            }
            let hosted = self.inboxes_here(group)?;
            let _turn = self
                .pulls
                .try_acquire()
                .map_err(|_| "too many inbox group snapshots are being received; retry later")?;
            let receiving = hosted.messages().receive_snapshot(hosted.handle(), &**self.groups.mesh(), head, data);
            // A closed replica is erased, and must not pull messages after that.
            hosted.stop.run_until_cancelled(receiving).await.ok_or("the replica has been closed")?
        })
    }

    /// Runs the status queries that a peer without a replica has forwarded.
    async fn statuses(&self, request: StatusRequest) -> Result<StatusReply, String> {
        if request.client_ids.len() > STATUS_IDS_MAX {
            return Err(format!("more than {STATUS_IDS_MAX} ids in one request"));
        }
        let answers = join_all(request.client_ids.iter().map(|id| async move {
            let client_id = ClientId::new(id).ok()?;
            // The query is never forwarded again, which prevents loops.
            self.groups.answering_replica_of(self.groups.partition_of(&client_id))?;
            let answer = self.reader.status(client_id).await.ok()?;
            Some(answer)
        }))
        .await;
        let topology = self.groups.topology();
        let answers = answers
            .into_iter()
            .map(|known| StatusOf {
                known: known.map(|answer| KnownStatus {
                    online: answer.online,
                    partition: u32::from(answer.partition.0),
                    index: answer.index.0,
                    epoch: answer.epoch.map(|e| e.0),
                    node: answer
                        .node
                        .and_then(|name| topology.names.iter().find(|(_, n)| **n == name).map(|(id, _)| id.0)),
                }),
            })
            .collect();
        Ok(StatusReply { answers })
    }

    fn inboxes_here(&self, group: u32) -> Result<Arc<HostedInboxes>, String> {
        let hosted = GroupId(group).as_inboxes().and_then(|group| self.groups.inbox_replica(group));
        hosted.ok_or_else(|| format!("group {group} has no replica here"))
    }

    fn handle(&self, group: u32) -> Result<Arc<crate::groups::group::GroupHandle>, String> {
        self.groups.handle(GroupId(group)).ok_or_else(|| format!("group {group} has no replica here"))
    }
}

fn read<M: Message + Default>(payload: Bytes) -> Result<M, String> {
    M::decode(payload).map_err(|e| e.to_string())
}

/// Decodes a forwarded proposal and checks its hop count. To prevent loops, a node that is not the leader responds with
/// a leader hint instead of forwarding the proposal again.
fn forwarded(payload: Bytes) -> Result<ProposeRequest, String> {
    let request = read::<ProposeRequest>(payload)?;
    if request.hops > FORWARD_HOPS_MAX {
        return Err(format!("the proposal was forwarded {} times; the limit is {FORWARD_HOPS_MAX}", request.hops));
    }
    Ok(request)
}

fn written<M: Message>(message: &M) -> Result<Bytes, String> {
    Ok(Bytes::from(message.encode_to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proposal_that_was_forwarded_too_often_is_refused() {
        let request = |hops| Bytes::from(ProposeRequest { hops, command: Bytes::new() }.encode_to_vec());
        assert!(forwarded(request(FORWARD_HOPS_MAX)).is_ok());
        assert!(forwarded(request(FORWARD_HOPS_MAX + 1)).is_err_and(|e| e.contains("forwarded 2 times")));
    }
}
