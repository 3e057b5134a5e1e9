//! Reads inboxes from the local replica while it is in sync, and from the leader otherwise.
//!
//! An attachment links a client's connection to its inbox. It has changed if the inbox received messages or the
//! connection was detached. A read point is a log index, confirmed by the leader, that covers all acknowledged writes.

use crate::{
    config::READ_ATTEMPT_TIMEOUT,
    groups::{Groups, hosted::HostedInboxes, inbox_proposer::LeaderCallError},
    inboxes::{
        leader_search::call_leader,
        limits::{
            CHANGE_POLL_TIMEOUT, INBOX_READ_TIMEOUT, LAG_ENTRIES_MAX, LOCAL_APPLY_TIMEOUT, REQUESTS_PER_READ_MAX,
        },
        pages,
    },
    payload,
    reads::read_point::{self, ReadPointResult, ReadPoints},
};
use bytes::Bytes;
use rollcall_contracts::FetchedPage;
use rollcall_inbox::{ChangedAttachments, InboxQueryResponse, InboxReadRequest, Query};
use rollcall_proto::Kind;
use rollcall_types::{GroupId, InboxGroup, LogIndex, NodeId, formats};
use serde::{Deserialize, Serialize};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, timeout, timeout_at};

/// A read request to an inbox group's leader.
#[derive(Serialize, Deserialize)]
enum LeaderRequest {
    Read { at_least: LogIndex, asks: Vec<InboxReadRequest> },
    Changed { after: LogIndex, long_poll: bool },
    Query(Query),
}

#[derive(Serialize, Deserialize)]
enum LeaderResponse {
    Read(Vec<FetchedPage>),
    Changed(ChangedAttachments),
    Query(LogIndex, InboxQueryResponse),
}

/// Reads from one inbox group. The async methods return `None` if no replica responds in time.
pub(crate) struct InboxGroupReader {
    groups: Arc<Groups>,
    read_points: Arc<ReadPoints>,
    group: InboxGroup,
    /// The last log index up to which the leader has reported changes. Later reads must include it, so that a reader
    /// woken by a change finds its messages.
    last_notified_index: AtomicU64,
    /// True if the last read of the local log failed. Readers retry often, so only the first failure is logged.
    is_failing: AtomicBool,
}

impl InboxGroupReader {
    pub(crate) fn new(groups: Arc<Groups>, read_points: Arc<ReadPoints>, group: InboxGroup) -> Self {
        InboxGroupReader {
            groups,
            read_points,
            group,
            last_notified_index: AtomicU64::new(0),
            is_failing: AtomicBool::new(false),
        }
    }

    /// Reads a page for each request, from a replica that has applied at least the log index `at_least`. A limit on
    /// count, size or time can leave the last requests without a page.
    pub(crate) async fn read(
        &self,
        at_least: LogIndex,
        mut requests: Vec<InboxReadRequest>,
    ) -> Option<Vec<FetchedPage>> {
        let at_least = at_least.max(LogIndex(self.last_notified_index.load(Ordering::SeqCst)));
        requests.truncate(REQUESTS_PER_READ_MAX);

        if let Some(hosted) = self.local_replica_at(at_least).await
            && let Ok(Some(pages)) = timeout(READ_ATTEMPT_TIMEOUT, self.read_local_pages(&hosted, &requests)).await
        {
            return Some(pages);
        }

        // The local replica is missing, behind or failing, so read from the leader.
        let LeaderResponse::Read(pages) =
            self.send_to_leader(&LeaderRequest::Read { at_least, asks: requests }).await?
        else {
            return None;
        };

        Some(pages)
    }

    /// Waits for changes after the log index `after` that affect the inboxes attached to this node's connections.
    /// If nothing changes for a while, the result lists no attachments.
    pub(crate) async fn wait_for_changes(&self, after: LogIndex) -> Option<ChangedAttachments> {
        let Some(hosted) = self.local_replica_at(after).await else {
            let long_poll = true;
            return self.changes_from_leader(after, long_poll).await;
        };

        let local = wait_for_local_changes(&hosted, self.groups.me(), after, CHANGE_POLL_TIMEOUT).await;
        if has_changes(&local) {
            return Some(local);
        }

        // The local replica saw no change. The group may be idle, or the replica may be cut off from the leader. Keep
        // waiting locally, query the leader too, and use the first response.
        let after = local.through;
        let long_poll = false;
        tokio::select! {
            biased;
            changed = wait_for_local_changes(&hosted, self.groups.me(), after, INBOX_READ_TIMEOUT) => Some(changed),
            Some(changed) = self.changes_from_leader(after, long_poll) => Some(changed),
        }
    }

    /// Requests the changes after the log index `after` from the leader. With `long_poll`, the leader waits for a
    /// change before it responds.
    async fn changes_from_leader(&self, after: LogIndex, long_poll: bool) -> Option<ChangedAttachments> {
        let LeaderResponse::Changed(changed) =
            self.send_to_leader(&LeaderRequest::Changed { after, long_poll }).await?
        else {
            return None;
        };
        self.last_notified_index.fetch_max(changed.through.0, Ordering::SeqCst);
        Some(changed)
    }

    /// Runs a linearizable query on the leader. Returns the log index at which the query ran, and its response.
    pub(crate) async fn query(&self, query: Query) -> Option<(LogIndex, InboxQueryResponse)> {
        let LeaderResponse::Query(index, response) = self.send_to_leader(&LeaderRequest::Query(query)).await? else {
            return None;
        };
        Some((index, response))
    }

    /// Runs a query on the local replica without a read point, so the result may be slightly stale. Returns `None` if
    /// there is no replica, or if it is a follower that is not in sync.
    pub(crate) fn peek(&self, query: &Query) -> Option<InboxQueryResponse> {
        let hosted = self.groups.readable_inbox_replica(self.group)?;
        let is_in_sync = hosted.handle().apply_lag().is_some_and(|lag| lag <= LAG_ENTRIES_MAX);
        let now = hosted.replica().now();
        if !is_in_sync && !hosted.handle().is_leader() {
            return None;
        }

        Some(hosted.replica().read().state.state.execute_query(query, now))
    }

    /// Returns the local replica if it is in sync and has applied `index`, or applies it after a short wait.
    async fn local_replica_at(&self, index: LogIndex) -> Option<Arc<HostedInboxes>> {
        let hosted = self.groups.readable_inbox_replica(self.group)?;
        let entries_until_index = index.0.saturating_sub(hosted.replica().position().index);

        // `apply_lag` counts the committed entries that the replica has not applied. It is unknown until a leader has
        // reported a commit index. While it is unknown, only the distance to `index` decides.
        let apply_lag = hosted.handle().apply_lag().unwrap_or(0);
        if entries_until_index > LAG_ENTRIES_MAX || apply_lag > LAG_ENTRIES_MAX {
            return None;
        }

        if entries_until_index > 0 {
            wait_until_applied(&hosted, index, LOCAL_APPLY_TIMEOUT).await.ok()?;
        }
        Some(hosted)
    }

    /// Reads the pages from the local replica. Returns `None` on failure, and logs only the first of consecutive
    /// failures.
    async fn read_local_pages(
        &self,
        hosted: &HostedInboxes,
        requests: &[InboxReadRequest],
    ) -> Option<Vec<FetchedPage>> {
        let pages = pages::read(hosted, requests).await;

        let was_failing = self.is_failing.swap(pages.is_err(), Ordering::Relaxed);
        if !was_failing && let Err(error) = &pages {
            tracing::warn!(group = %hosted.handle().id(), %error, "cannot read an inbox from the local replica");
        }
        pages.ok()
    }

    /// Sends a request to the group's leader, which may be this node. Retries until the time limit, then returns
    /// `None`.
    async fn send_to_leader(&self, request: &LeaderRequest) -> Option<LeaderResponse> {
        let time_limit = request.long_poll_timeout() + INBOX_READ_TIMEOUT;
        let send_to = |target| async move {
            if target == self.groups.me() {
                let caller = target; // this node serves its own request
                return self.respond_as_leader(caller, request).await;
            }

            let encoded = payload::encode_as(formats::INBOXES, request).map_err(|_| LeaderCallError::Unavailable)?;
            let group = GroupId::inbox_group(self.group).0;
            let unordered_lane = 0;
            let reply = self
                .groups
                .mesh()
                .call(target, Kind::InboxRead as u32, group, unordered_lane, encoded.into(), time_limit)
                .await;
            let reply = reply.map_err(|_| LeaderCallError::Unavailable)?;
            payload::decode_up_to(formats::INBOXES, &reply).unwrap_or(Err(LeaderCallError::Unavailable))
        };

        // The future is boxed so that it does not enlarge the futures of local reads.
        let call = Box::pin(call_leader(&self.groups, self.group, request.long_poll_timeout(), send_to));
        timeout(time_limit, call).await.ok()
    }

    /// Handles a peer's read request locally. The request is never forwarded, so it cannot loop between nodes.
    pub(crate) async fn handle_peer_request(&self, from: NodeId, request: &[u8]) -> Result<Bytes, String> {
        let decoded = payload::decode_up_to(formats::INBOXES, request).map_err(|e| e.to_string())?;
        let reply = self.respond_as_leader(from, &decoded).await;
        payload::encode_as(formats::INBOXES, &reply).map(Bytes::from).map_err(|e| e.to_string())
    }

    /// Serves a request from the node `caller`, which may be this node. Fails if this node does not lead the group.
    async fn respond_as_leader(
        &self,
        caller: NodeId,
        request: &LeaderRequest,
    ) -> Result<LeaderResponse, LeaderCallError> {
        let hosted = self.groups.inbox_replica(self.group).ok_or(LeaderCallError::Unavailable)?;
        LeaderCallError::require_leader(hosted.handle())?;
        match request {
            LeaderRequest::Read { at_least, asks: requests } => {
                wait_until_applied(&hosted, *at_least, READ_ATTEMPT_TIMEOUT).await?;
                let requests = requests.get(..REQUESTS_PER_READ_MAX).unwrap_or(requests);
                let pages = self.read_local_pages(&hosted, requests).await;
                pages.map(LeaderResponse::Read).ok_or(LeaderCallError::Unavailable)
            }
            LeaderRequest::Changed { after, .. } => {
                wait_until_applied(&hosted, *after, READ_ATTEMPT_TIMEOUT).await?;
                Ok(LeaderResponse::Changed(
                    wait_for_local_changes(&hosted, caller, *after, request.long_poll_timeout()).await,
                ))
            }
            LeaderRequest::Query(query) => {
                // A query is linearizable, so it first waits for a read point. The request does not include the
                // caller's Raft term (`saved_term`), so the caller does not count towards the read point's quorum.
                let point_queries = [read_point::ReadPointQuery { group: hosted.handle().id(), saved_term: None }];
                let [ReadPointResult::Point { index, .. }] =
                    self.read_points.resolve(caller, &point_queries, READ_ATTEMPT_TIMEOUT).await[..]
                else {
                    return Err(LeaderCallError::Unavailable);
                };

                wait_until_applied(&hosted, LogIndex(index), READ_ATTEMPT_TIMEOUT).await?;
                let now = hosted.replica().now();
                let applied = hosted.replica().read();
                Ok(LeaderResponse::Query(applied.index(), applied.state.state.execute_query(query, now)))
            }
        }
    }
}

impl LeaderRequest {
    /// Returns how long the leader may hold back its response while it waits for a change.
    fn long_poll_timeout(&self) -> Duration {
        if matches!(self, LeaderRequest::Changed { long_poll: true, .. }) {
            CHANGE_POLL_TIMEOUT
        } else {
            Duration::ZERO
        }
    }
}

async fn wait_until_applied(
    hosted: &HostedInboxes,
    index: LogIndex,
    time_limit: Duration,
) -> Result<(), LeaderCallError> {
    match timeout(time_limit, hosted.replica().watch().wait_for(|position| position.index >= index.0)).await {
        Ok(Ok(_)) => Ok(()),
        _ => Err(LeaderCallError::Unavailable),
    }
}

/// Waits for the first changes after index `after` that affect the connections of `node`. Returns no changes on
/// timeout.
async fn wait_for_local_changes(
    hosted: &HostedInboxes,
    node: NodeId,
    mut after: LogIndex,
    poll_timeout: Duration,
) -> ChangedAttachments {
    let deadline = Instant::now() + poll_timeout;
    let mut applied_position = hosted.replica().watch();
    loop {
        let mut changed = hosted.replica().read().state.state.changes_after(node, after);

        // The state machine does not see Raft's internal entries, so `changed.through` can be lower than `after`. The
        // index that the caller resumes from must never go back.
        after = after.max(changed.through);
        changed.through = after;
        if has_changes(&changed) || Instant::now() >= deadline {
            return changed;
        }

        let has_timed_out = timeout_at(deadline, applied_position.changed()).await.is_err();
        if has_timed_out {
            return changed;
        }
    }
}

/// A result without a list of attachments counts as a change, because any attachment may have changed.
fn has_changes(changed: &ChangedAttachments) -> bool {
    changed.attachments.as_ref().is_none_or(|attachments| !attachments.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::PartitionId;

    #[test]
    fn read_request_and_reply_encoding_is_stable() {
        let questions = (
            LeaderRequest::Read { at_least: LogIndex(7), asks: Vec::new() },
            LeaderRequest::Changed { after: LogIndex(8), long_poll: true },
            LeaderRequest::Query(Query::FeedOffset(PartitionId(9))),
        );
        assert_eq!(postcard::to_vec(&questions).unwrap(), [0, 7, 0, 1, 8, 1, 2, 3, 9]);

        let replies = (
            LeaderResponse::Read(vec![None]),
            LeaderResponse::Changed(ChangedAttachments { through: LogIndex(8), attachments: None }),
            LeaderResponse::Query(LogIndex(9), InboxQueryResponse::FeedOffset(None)),
        );
        assert_eq!(postcard::to_vec(&replies).unwrap(), [0, 1, 0, 1, 8, 0, 2, 9, 2, 0]);
    }
}
