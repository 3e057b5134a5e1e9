//! Sends openraft's messages over the connections between nodes.
//!
//! Every call has openraft's timeout, except that appends with entries get a longer one. The highest commit index is
//! recorded before it is sent, because read points depend on it (`read_point`).
//!
//! Each request and reply carries the sender's current cluster time for the group.

use crate::{
    clock::GroupClock,
    config::{APPEND_TIMEOUT, APPEND_TIMEOUT_PER_MIB, LINK_CHECK_INTERVAL, LINK_WAIT_TIMEOUT, SNAPSHOT_RETRY_DELAY},
    messages::{self, AppendReply, RaftMessage, SnapshotHeader},
    payload::PayloadError,
};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, TryFutureExt as _, future::BoxFuture, stream::BoxStream};
use openraft::{
    AnyError, OptionalSend, RPCTypes,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{RPCOption, RaftNetworkFactory, stream_append_sequential, v2::RaftNetworkV2},
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
        VoteRequest, VoteResponse,
    },
};
use rollcall_contracts::{CallError, PeerLinks, SnapshotSource};
use rollcall_proto::{Kind, ONE_WAY};
use rollcall_storage::{LogId, Snapshot, SnapshotData, TypeConfig, Vote};
use rollcall_types::{GroupId, NodeId};
use std::{
    future::{Future, ready},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;

/// How long a snapshot transfer may make no progress. Its total time is unlimited.
const SNAPSHOT_SEND_TIMEOUT: Duration = Duration::from_secs(120);

/// State shared between a group's handle and the clients that send its Raft messages to each peer.
#[derive(Default)]
pub(crate) struct OutboundState {
    highest_commit_sent: AtomicU64,
    muted_term: watch::Sender<Option<u64>>,
    /// True while this node cannot write to disk. No append of any term is sent then.
    suspended: AtomicBool,
}

impl OutboundState {
    /// Returns the highest commit index that this node has sent as leader. No follower in its term knows a higher one.
    pub(crate) fn highest_commit_sent(&self) -> u64 {
        self.highest_commit_sent.load(Ordering::SeqCst)
    }

    /// Pauses the appends of `term`, or resumes appends if it is `None`. Returns true if the setting changed.
    pub(crate) fn mute(&self, term: Option<u64>) -> bool {
        self.muted_term.send_if_modified(|muted| std::mem::replace(muted, term) != term)
    }

    pub(crate) fn is_muted(&self) -> bool {
        self.muted_term.borrow().is_some()
    }

    pub(crate) fn suspend(&self, suspended: bool) {
        self.suspended.store(suspended, Ordering::Relaxed);
    }

    async fn may_send(&self, term: u64, within: Duration) -> bool {
        if self.suspended.load(Ordering::Relaxed) {
            return false;
        }

        let is_open = |muted: &Option<u64>| *muted != Some(term);
        if is_open(&self.muted_term.borrow()) {
            return true;
        }

        tokio::time::timeout(within, self.muted_term.subscribe().wait_for(is_open)).await.is_ok()
    }
}

/// Creates, for each peer, the client that sends one group's Raft messages to it.
pub(crate) struct Network {
    pub(crate) mesh: Arc<dyn PeerLinks>,
    pub(crate) me: NodeId,
    pub(crate) group: GroupId,
    pub(crate) outbound: Arc<OutboundState>,
    pub(crate) clock: Arc<GroupClock>,
}

impl Network {
    pub(crate) fn client(&self, target: NodeId) -> PeerClient {
        PeerClient {
            mesh: Arc::clone(&self.mesh),
            me: self.me,
            target,
            group: self.group,
            lane: 0,
            outbound: Arc::clone(&self.outbound),
            clock: Arc::clone(&self.clock),
            matched: None,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, _node: &openraft::EmptyNode) -> PeerClient {
        // Calls to a peer with the same `lane` number stay in order, so each group uses its own number for appends.
        // Heartbeats may overtake them.
        PeerClient { lane: self.group.0 + 1, ..self.client(NodeId(target)) }
    }

    async fn new_heartbeat_client(&mut self, target: u64, _node: &openraft::EmptyNode) -> PeerClient {
        self.client(NodeId(target))
    }
}

/// Sends one group's Raft messages to one peer.
#[derive(Clone)]
pub(crate) struct PeerClient {
    mesh: Arc<dyn PeerLinks>,
    me: NodeId,
    target: NodeId,
    group: GroupId,
    lane: u32,
    outbound: Arc<OutboundState>,
    clock: Arc<GroupClock>,
    /// The last entry that the peer has acknowledged in the current stream of appends.
    matched: Option<LogId>,
}

impl PeerClient {
    async fn call<A: RaftMessage>(
        &self,
        kind: Kind,
        lane: u32,
        request: &impl RaftMessage,
        what: RPCTypes,
        ttl: Duration,
    ) -> Result<A, RPCError<TypeConfig>> {
        let response = self.send(kind, lane, request, ttl).await.map_err(|e| self.to_rpc_error(e, what, ttl))?;

        self.clock.decode_message(&response).map_err(invalid_reply)
    }

    /// Sends a request and returns the encoded reply.
    pub(crate) async fn send(
        &self,
        kind: Kind,
        lane: u32,
        request: &impl RaftMessage,
        ttl: Duration,
    ) -> Result<Bytes, CallError> {
        let bytes = self.clock.encode_message(request).map_err(unencodable)?;
        let ttl = ttl + APPEND_TIMEOUT_PER_MIB * u32::try_from(bytes.len() >> 20).unwrap_or(u32::MAX);

        self.mesh.call(self.target, kind as u32, self.group.0, lane, bytes, ttl).await
    }

    async fn send_snapshot(&self, head: &SnapshotHeader, data: SnapshotData) -> Result<Bytes, CallError> {
        // A clock reading would be outdated by the time the data has arrived.
        let head = messages::encode(head, None).map_err(unencodable)?;
        let source = SnapshotSource { size: data.size(), reader: data.reader() };

        self.mesh.stream_snapshot(self.target, self.group.0, Bytes::from(head), source, SNAPSHOT_SEND_TIMEOUT).await
    }

    async fn until_reachable(&self) {
        while !self.mesh.is_reachable(self.target) {
            tokio::time::sleep(LINK_CHECK_INTERVAL).await;
        }
    }

    fn to_rpc_error(&self, error: CallError, what: RPCTypes, ttl: Duration) -> RPCError<TypeConfig> {
        match error {
            CallError::Unreachable(_) => RPCError::Unreachable(Unreachable::new(&error)),
            CallError::Unknown(_) => {
                RPCError::Timeout(Timeout { action: what, id: self.me.0, target: self.target.0, timeout: ttl })
            }
            CallError::Refused(_) | CallError::Full => RPCError::Network(NetworkError::new(&error)),
        }
    }
}

fn unencodable(error: PayloadError) -> CallError {
    CallError::Refused(error.to_string())
}

fn invalid_reply(error: PayloadError) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::new(&error))
}

type AppendResponses<'a> = BoxStream<'a, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>;

/// Omits each response that repeats the previous match index. One follows every commit, for the empty append that
/// announces it, and would run the leader's Raft core for nothing. openraft's acknowledgements are cumulative, and each
/// heartbeat and probe has a stream of its own.
fn omit_repeated_matches(responses: AppendResponses<'_>) -> AppendResponses<'_> {
    let mut previous: Option<Option<LogId>> = None;
    Box::pin(responses.filter(move |response| {
        ready(match response {
            Ok(Ok(matched)) => previous.replace(*matched) != Some(*matched),
            _ => true,
        })
    }))
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let within = if rpc.entries.is_empty() { option.hard_ttl() } else { option.hard_ttl().max(APPEND_TIMEOUT) };
        if !self.outbound.may_send(rpc.vote.leader_id.term, within).await {
            return Err(self.to_rpc_error(
                CallError::Unreachable(
                    "appends are paused: no majority responds, or this node cannot write to its disk".to_owned(),
                ),
                RPCTypes::AppendEntries,
                within,
            ));
        }

        self.outbound
            .highest_commit_sent
            .fetch_max(rpc.leader_commit.as_ref().map_or(0, |c| c.index), Ordering::SeqCst);

        if self.lane != 0 && rpc.entries.is_empty() && self.matched.is_some() && rpc.prev_log_id == self.matched {
            // This append only announces a commit, as the next heartbeat will. The result must not count as an
            // acknowledgement, and does not: `omit_repeated_matches` drops it.
            let sent = self.send(Kind::RaftAppend, self.lane | ONE_WAY, &rpc, within).await;
            sent.map_err(|error| self.to_rpc_error(error, RPCTypes::AppendEntries, within))?;
            return Ok(Ok(self.matched));
        }

        let reply = self.call(Kind::RaftAppend, self.lane, &rpc, RPCTypes::AppendEntries, within).await;
        let last = rpc.last_log_id();
        self.matched = last.filter(|_| matches!(reply, Ok(AppendReply::Accepted)));

        if matches!(reply, Err(RPCError::Unreachable(_))) && !rpc.entries.is_empty() {
            let _still_away = tokio::time::timeout(LINK_WAIT_TIMEOUT, self.until_reachable()).await;
        }

        reply?.into_result(rpc.prev_log_id, last).map_err(invalid_reply)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResponses<'s>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        self.matched = None;
        let responses = stream_append_sequential::<TypeConfig, Self, S>(self, input, option);
        Box::pin(responses.map_ok(omit_repeated_matches))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call(Kind::RaftVote, 0, &rpc, RPCTypes::Vote, option.hard_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call(Kind::RaftPreVote, 0, &rpc, RPCTypes::PreVote, option.hard_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let head = SnapshotHeader {
            vote,
            last_log_id: snapshot.meta.last_log_id,
            last_membership: snapshot.meta.last_membership.clone(),
        };

        let sending = async {
            let answer = self.send_snapshot(&head, snapshot.snapshot).await;
            if answer.is_err() {
                tokio::time::sleep(SNAPSHOT_RETRY_DELAY).await;
            }
            answer
        };

        let answer = tokio::select! {
            biased;
            closed = cancel => return Err(StreamingError::Closed(closed)),
            answer = sending => answer,
        };

        match answer {
            Ok(bytes) => {
                let reply = messages::decode(&bytes).map_err(|e| StreamingError::Network(NetworkError::new(&e)))?;
                Ok(reply.message)
            }
            Err(CallError::Unreachable(why)) => {
                Err(StreamingError::Unreachable(Unreachable::new(&AnyError::error(why))))
            }
            Err(error) => Err(StreamingError::Network(NetworkError::new(&error))),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call(Kind::RaftTransferLeader, 0, &request, RPCTypes::TransferLeader, option.hard_ttl()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::stream;
    use openraft::{raft::AppendError, vote::RaftLeaderId as _};
    use rollcall_storage::LeaderId;

    #[tokio::test]
    async fn the_leader_receives_the_first_response_all_progress_and_conflicts() {
        let id = |index| LogId::new(LeaderId::new(1, 1).to_committed(), index);
        let conflict: AppendResult<TypeConfig> = Err(AppendError::Conflict { log_id: id(2), hint: None });
        let sent = [Ok(None), Ok(None), Ok(Some(id(1))), Ok(Some(id(1))), Ok(Some(id(2))), conflict.clone()];
        let responses = omit_repeated_matches(stream::iter(sent.map(Ok)).boxed());
        let received: Vec<_> = responses.map(Result::unwrap).collect().await;
        assert_eq!(received, [Ok(None), Ok(Some(id(1))), Ok(Some(id(2))), conflict]);
    }
}
