//! Receives openraft's messages from other nodes.

use crate::{
    clock::boot_time,
    groups::{divergence::contradicts, group::GroupHandle},
    messages::{self, AppendReply, RaftMessage, SnapshotHeader},
};
use bytes::Bytes;
use openraft::{
    async_runtime::watch::WatchReceiver as _,
    raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest},
};
use rollcall_cluster::health::KnownCommit;
use rollcall_contracts::IncomingSnapshot;
use rollcall_proto::Kind;
use rollcall_storage::{Snapshot, SnapshotData, SnapshotMeta, TypeConfig};
use rollcall_types::NodeId;
use std::io::Write as _;
use tokio::time::Instant;

impl GroupHandle {
    /// Handles one Raft message from a peer.
    ///
    /// # Errors
    /// Returns an error text for the peer to log if the request cannot be decoded or the local Raft instance is stopped
    /// or suspended.
    pub(crate) async fn receive(
        &self,
        kind: Kind,
        request: &[u8],
        on_divergence: impl FnOnce(),
    ) -> Result<Bytes, String> {
        self.check_active()?;
        match kind {
            Kind::RaftAppend => {
                let request = self.decode_request::<AppendEntriesRequest<TypeConfig>>(request)?;
                self.contact.record();

                let arrived = Instant::now();
                let commit = request.leader_commit.map(|commit| KnownCommit { index: commit.index, at: boot_time() });

                let response = self.raft.append_entries(self.check_leader(request, on_divergence)?).await;
                let response = response.map(|result| AppendReply::from_result(&result));
                if matches!(response, Ok(AppendReply::Accepted | AppendReply::Conflict)) {
                    *self.last_append.lock() = Some(arrived);
                    if let Some(commit) = commit {
                        self.health.record_commit(commit);
                    }
                }
                self.encode_response(response)
            }
            Kind::RaftVote => {
                let request = self.decode_request(request)?;

                self.encode_response(self.raft.vote(self.check_candidate(request)?).await)
            }
            Kind::RaftPreVote => {
                let request = self.decode_request::<VoteRequest<TypeConfig>>(request)?;

                self.encode_response(self.raft.pre_vote(self.check_candidate(request)?).await)
            }
            Kind::RaftTransferLeader => {
                let request = self.decode_request::<TransferLeaderRequest<TypeConfig>>(request)?;

                // A leader that hands over because it has failed names no entry for its successor to wait for.
                if request.last_log_id().is_some() {
                    self.health.record_transfer(request.from_leader().leader_id.term, NodeId(*request.to_node_id()));
                }

                self.encode_response(self.raft.handle_transfer_leader(request).await)
            }
            other => Err(format!("{other:?} is not a Raft message")),
        }
    }

    /// Rejects a leader whose log contradicts the entries that this node has applied, and reports the divergence.
    fn check_leader(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
        on_divergence: impl FnOnce(),
    ) -> Result<AppendEntriesRequest<TypeConfig>, String> {
        let Some(applied) = self.raft.data_metrics().borrow_watched().last_applied else { return Ok(request) };
        let mut sent = request.prev_log_id.into_iter().chain(request.entries.iter().map(|entry| entry.log_id));
        match sent.find(|id| contradicts(applied, *id)) {
            // A deposed leader may legitimately lack entries that a later leader has committed.
            Some(id) if request.vote.leader_id.term >= self.saved_term() => {
                on_divergence();
                Err(format!("the leader's entry {id} contradicts entry {applied}, which this node has applied"))
            }
            _ => Ok(request),
        }
    }

    /// Writes an incoming snapshot to a temporary file, which is removed unless the snapshot is installed. Blocks on
    /// disk I/O.
    pub(crate) async fn download_snapshot(
        &self,
        head: &[u8],
        content: &mut dyn IncomingSnapshot,
    ) -> Result<SnapshotData, String> {
        self.check_active()?;
        let head: SnapshotHeader = messages::decode(head).map_err(|e| e.to_string())?.message;
        let meta = SnapshotMeta { last_log_id: head.last_log_id, last_membership: head.last_membership };

        let mut writer = self.snapshots.create(&meta).map_err(|e| e.to_string())?;
        while let Some(chunk) = content.next_chunk().await? {
            writer.write_all(&chunk).map_err(|e| e.to_string())?;
        }

        writer.finish().map_err(|e| e.to_string())
    }

    /// Installs a complete snapshot from a leader. Fails in the same cases as [`Self::receive`].
    pub(crate) async fn receive_snapshot(&self, head: &[u8], data: SnapshotData) -> Result<Bytes, String> {
        self.check_active()?;
        let head = self.decode_request::<SnapshotHeader>(head)?;
        let meta = SnapshotMeta { last_log_id: head.last_log_id, last_membership: head.last_membership };
        self.encode_response(self.raft.install_full_snapshot(head.vote, Snapshot { meta, snapshot: data }).await)
    }

    fn decode_request<T: RaftMessage>(&self, bytes: &[u8]) -> Result<T, String> {
        self.clock.decode_message(bytes).map_err(|e| e.to_string())
    }

    fn encode_response<T: RaftMessage, E: std::fmt::Display>(&self, result: Result<T, E>) -> Result<Bytes, String> {
        let value = result.map_err(|e| e.to_string())?;
        self.clock.encode_message(&value).map_err(|e| e.to_string())
    }

    fn check_active(&self) -> Result<(), String> {
        if self.is_active() { Ok(()) } else { Err("the node cannot write to its disk".to_owned()) }
    }
}
