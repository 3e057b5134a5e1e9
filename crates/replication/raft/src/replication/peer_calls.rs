//! Handles the calls and snapshots that peers send to this node's groups.

use super::Replication;
use crate::{
    backup::state_reads::GroupStateReader,
    config::{FORWARD_HOPS_MAX, READ_ATTEMPT_TIMEOUT},
    groups::{hosted::HostedInboxes, term_check},
    payload::{self, PARTITION_FORMAT_VERSION},
    reads::{displaced, wire},
    retained::queue::encode_retained_reply,
    writes::operations,
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use prost::Message;
use rollcall_contracts::{IncomingSnapshot, PeerCall};
use rollcall_proto::{
    ConfirmTermRequest, Kind, KnownStatus, ProposeRequest, ReadFeedRequest, ReadPointRequest, StatusOf, StatusReply,
    StatusRequest,
};
use rollcall_storage::SnapshotData;
use rollcall_types::{ClientId, GroupId};
use std::{sync::Arc, time::Duration};

/// Maximum number of client ids in one status request from a peer.
const STATUS_IDS_MAX: usize = 4096;

impl Replication {
    /// Handles a call from a peer.
    ///
    /// # Errors
    /// A message for the peer, if the call cannot be decoded or the group has no replica on this node.
    pub fn handle_peer_request(&self, kind: Kind, call: PeerCall) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            match kind {
                Kind::RaftAppend | Kind::RaftVote | Kind::RaftPreVote | Kind::RaftTransferLeader => {
                    let on_divergence = || self.groups.report_divergence(GroupId(call.group));
                    self.handle(call.group)?.receive(kind, &call.payload, on_divergence).await
                }
                Kind::ReadPoint => {
                    let asks = wire::read_point_queries(&decode_request::<ReadPointRequest>(call.payload)?);
                    let within = Duration::from_millis(u64::from(call.deadline_ms)).min(READ_ATTEMPT_TIMEOUT);
                    let answers = self.read_points.resolve(call.from, &asks, within).await;
                    encode_response(&wire::read_point_reply(&asks, &answers))
                }
                Kind::ConfirmTerm => encode_response(&term_check::saved_terms(
                    &self.groups,
                    &decode_request::<ConfirmTermRequest>(call.payload)?,
                )),
                Kind::Propose => {
                    let request = decode_proposal(call.payload)?;
                    let partition = GroupId(call.group).as_partition();
                    let hosted = partition
                        .and_then(|p| self.groups.replica_of(p))
                        .ok_or_else(|| format!("group {} has no replica here", call.group))?;
                    let batch = payload::decode_up_to(PARTITION_FORMAT_VERSION, &request.command);
                    let batch = batch.map_err(|e| e.to_string())?;
                    encode_response(&operations::encode_propose_reply(hosted.proposer.propose(batch).await))
                }
                Kind::RetainedPropose => {
                    let request = decode_proposal(call.payload)?;
                    let hosted = GroupId(call.group)
                        .as_partition()
                        .and_then(|p| self.groups.replica_of(p))
                        .ok_or_else(|| format!("group {} has no replica here", call.group))?;

                    let batch = payload::decode(&request.command).map_err(|e| e.to_string())?;
                    encode_response(&encode_retained_reply(hosted.proposer.propose_retained(batch).await))
                }
                Kind::RetainedRead => self.retained.handle_peer_request(GroupId(call.group), &call.payload).await,
                Kind::IdentityPropose | Kind::IdentityRead => {
                    self.identities.handle_peer_request(kind, call.group, &call.payload).await
                }
                Kind::Fleets => self.fleets.handle_peer_request(GroupId(call.group), &call.payload).await,
                Kind::PresenceRead => {
                    let partition = GroupId(call.group).as_partition().ok_or("the cluster group has no clients")?;
                    self.queries.handle_peer_request(partition, &call.payload).await
                }
                Kind::InboxPropose | Kind::InboxRead => self.inboxes.handle_peer_request(kind, call).await,
                Kind::ClaimEnded => displaced::handle_peer_request(&self.groups, &decode_request(call.payload)?),
                Kind::State => self.state_reads.handle_peer_request(call.from, call.group, &call.payload).await,
                Kind::Restore => encode_response(
                    &self.restore.handle_peer_request(call.group, &decode_proposal(call.payload)?).await?,
                ),
                Kind::ClusterPropose => {
                    encode_response(&self.cluster.handle_peer_request(&decode_proposal(call.payload)?).await?)
                }
                Kind::InboxPull => self
                    .local_inbox_replica(call.group)?
                    .messages()
                    .handle_pull(&call.payload)
                    .await
                    .map_err(|e| e.to_string()),
                Kind::SpoolRead => {
                    let hosted = self.local_inbox_replica(call.group)?;
                    hosted.messages().spools.handle_peer_request(&call.payload).await.map_err(|e| e.to_string())
                }
                Kind::InboxRoutes | Kind::InboxRoutesKnown | Kind::InboxRoutesLoan => {
                    self.inbox_routes.handle_peer_request(kind, &call).await
                }
                Kind::ReadFeed => {
                    let partition = GroupId(call.group).as_partition().ok_or("the cluster group has no feed")?;
                    let request = decode_request::<ReadFeedRequest>(call.payload)?;
                    encode_response(&self.feeds.handle_peer_request(partition, &request).await?)
                }
                Kind::Status => encode_response(&self.statuses(decode_request::<StatusRequest>(call.payload)?).await?),
                other => Err(format!("the replication layer does not handle {other:?} calls")),
            }
        })
    }

    /// Like [`Self::receive_snapshot`], but writes a leader's snapshot to a file as it arrives. Blocks on disk I/O.
    pub fn receive_snapshot_stream<'a>(
        &'a self,
        group: u32,
        head: &'a [u8],
        content: &'a mut dyn IncomingSnapshot,
    ) -> BoxFuture<'a, Result<Bytes, String>> {
        Box::pin(async move {
            if GroupStateReader::is_state_transfer(head) {
                let transfer = self.state_reads.accept_transfer(head)?;
                return transfer.complete(content.read_all().await?);
            }

            let handle = self.handle(group)?;
            let data = handle.download_snapshot(head, content).await?;

            // If the replica was erased meanwhile, so was the file.
            if !Arc::ptr_eq(&handle, &self.handle(group)?) {
                return Err("the replica has been closed".to_owned());
            }

            self.install_snapshot(group, head, data).await
        })
    }

    /// Installs a snapshot from a leader, or accepts a group state that this node requested. An error is returned to
    /// the sender.
    pub fn receive_snapshot<'a>(
        &'a self,
        group: u32,
        head: &'a [u8],
        data: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, String>> {
        Box::pin(async move {
            if GroupStateReader::is_state_transfer(head) {
                return self.state_reads.accept_transfer(head)?.complete(data);
            }

            self.install_snapshot(group, head, SnapshotData::from(data)).await
        })
    }

    fn install_snapshot<'a>(
        &'a self,
        group: u32,
        head: &'a [u8],
        data: SnapshotData,
    ) -> BoxFuture<'a, Result<Bytes, String>> {
        Box::pin(async move {
            if GroupId(group).as_inbox_group().is_none() {
                return self.handle(group)?.receive_snapshot(head, data).await;
            }

            let hosted = self.local_inbox_replica(group)?;
            let _turn = self
                .inbox_snapshot_permits
                .try_acquire()
                .map_err(|_| "too many inbox group snapshots are being received; retry later")?;
            let receiving = hosted.messages().receive_snapshot(hosted.handle(), &**self.groups.mesh(), head, data);

            // Stop receiving when the replica is closed: its data is then erased, so it must not store any more
            // messages.
            hosted.stop.run_until_cancelled(receiving).await.ok_or("the replica has been closed")?
        })
    }

    /// Runs the status queries that a peer without a replica has forwarded.
    async fn statuses(&self, request: StatusRequest) -> Result<StatusReply, String> {
        if request.client_ids.len() > STATUS_IDS_MAX {
            return Err(format!("more than {STATUS_IDS_MAX} ids in one request"));
        }

        let client_ids = request.client_ids.iter().map(|id| {
            // The query is never forwarded again, which prevents loops.
            ClientId::new(id).ok().filter(|id| self.groups.readable_replica_of(self.groups.partition_of(id)).is_some())
        });

        let answers = self.reader.statuses(client_ids.collect()).await;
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

    fn local_inbox_replica(&self, group: u32) -> Result<Arc<HostedInboxes>, String> {
        let hosted = GroupId(group).as_inbox_group().and_then(|group| self.groups.inbox_replica(group));
        hosted.ok_or_else(|| format!("group {group} has no replica here"))
    }

    fn handle(&self, group: u32) -> Result<Arc<crate::groups::group::GroupHandle>, String> {
        self.groups.handle(GroupId(group)).ok_or_else(|| format!("group {group} has no replica here"))
    }
}

fn decode_request<M: Message + Default>(payload: Bytes) -> Result<M, String> {
    M::decode(payload).map_err(|e| e.to_string())
}

/// Decodes a forwarded proposal and checks its hop count. To prevent loops, a node that is not the leader responds with
/// a leader hint instead of forwarding the proposal again.
fn decode_proposal(payload: Bytes) -> Result<ProposeRequest, String> {
    let request = decode_request::<ProposeRequest>(payload)?;
    if request.hops > FORWARD_HOPS_MAX {
        return Err(format!("the proposal was forwarded {} times; the limit is {FORWARD_HOPS_MAX}", request.hops));
    }
    Ok(request)
}

fn encode_response<M: Message>(message: &M) -> Result<Bytes, String> {
    Ok(Bytes::from(message.encode_to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proposal_that_was_forwarded_too_often_is_refused() {
        let request = |hops| Bytes::from(ProposeRequest { hops, command: Bytes::new() }.encode_to_vec());
        assert!(decode_proposal(request(FORWARD_HOPS_MAX)).is_ok());
        assert!(decode_proposal(request(FORWARD_HOPS_MAX + 1)).is_err_and(|e| e.contains("forwarded 2 times")));
    }
}
