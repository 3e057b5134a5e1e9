//! Runs batch, detail and list queries on one partition, each at one read point. A query is served by the local
//! replica, or forwarded once to a node that has a replica.
//!
//! `queries` merges the results of several partitions.
//!
//! A read point is a log index, confirmed by the leader, that covers all acknowledged writes. A claim is the replicated
//! record that a connection on one node (the claim's owner) holds a client id. Fencing a failed node ends its claims.

use crate::{
    config::{
        BATCH_IDS_MAX, CLIENT_SCAN_LIMIT, CLIENTS_PAGE_BYTES, CLIENTS_PER_PAGE_MAX, READ_ATTEMPT_TIMEOUT, RETRY_DELAY,
    },
    groups::Groups,
    payload,
    reads::{
        displaced::{self, DisplacedClaim},
        open_alerts,
        reader::Reader,
    },
    replica::{AppliedState, partition::Partition},
};
use bytes::Bytes;
use rollcall_contracts::StatusError;
use rollcall_presence::{
    ClaimHistory, ClientFilter, ClientPage, ClientPageLimits, ClientSearch, ClientSelection, ClientSummary,
    FoundClient, LastTransitions, Location, Offline, PageCursor, PartitionState, PendingWill, ReissuedWill, Status,
};
use rollcall_proto::Kind;
use rollcall_search::{Matches, Window};
use rollcall_types::{ClientId, Epoch, GroupId, LogIndex, NodeId, PartitionId};
use serde::{Deserialize, Serialize};
use std::{pin::pin, sync::Arc};
use tokio::time::Instant;

/// A query for one partition. It is sent to peers, so variants and fields may only be appended.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum PartitionQuery {
    /// The online status of each of these clients.
    Statuses(Vec<ClientId>),
    /// The record of one client.
    Facts(ClientId),
    /// Requests the next page of at most `limit` clients that match the filter.
    Page { filter: ClientFilter, from: Option<PageCursor>, limit: u32 },
    /// The pending will of one client.
    Will(ClientId),
    /// The record of one client, and how its most recently closed connection ended.
    Client(ClientId),
    /// The last connect or disconnect of the selected clients. Since format version 8.
    LastTransitions(ClientSelection),
    /// The location of each of these clients. Since format version 8.
    Locations(Vec<ClientId>),
    /// The nodes that may assume an outdated location of the client. Since format version 8.
    Observers(ClientId),
    /// The step of a search that starts after this client id. Since format version 8.
    Search(Box<(ClientSearch, Window)>, Option<ClientId>),
    /// The wills that were reissued after the claim with this epoch. Since format version 8.
    ReissuedWills(ClientId, Epoch),
    /// The epochs of the client's last claim and of the one before it. Since format version 9.
    Epochs(ClientId),
    /// The raise events of the selected clients' open alerts. Since format version 9.
    OpenAlerts(ClientSelection),
    /// The published wills of those selected clients that are still offline. Since format version 11.
    LastWills(ClientSelection),
}

/// A partition's response to a query.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct PartitionResponse {
    /// The replica's applied index at the time of the read.
    pub(crate) index: LogIndex,
    pub(crate) result: PartitionQueryResult,
}

/// The result of each kind of [`PartitionQuery`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum PartitionQueryResult {
    Statuses(Vec<BatchStatusEntry>),
    Facts(Option<ClientSummary>),
    Page(ClientPage),
    Will(Option<PendingWill>),
    Client(Option<(ClientSummary, Option<Offline>)>),
    LastTransitions(LastTransitions),
    Locations(Vec<Location>),
    Observers(Option<ClaimHistory>),
    /// The matches of one step, and the client id after which the next step starts.
    Found(Matches<FoundClient>, Option<ClientId>),
    ReissuedWills(Option<Vec<ReissuedWill>>),
    Epochs(Option<(Epoch, Option<Epoch>)>),
}

impl PartitionQueryResult {
    /// Returns the nodes of all clients that the result reports as online. The query fails if one of those nodes is
    /// suspected to have failed.
    fn nodes_of_online_clients(&self) -> impl Iterator<Item = NodeId> + '_ {
        let mut statuses: &[BatchStatusEntry] = &[];
        let mut summaries: &[ClientSummary] = &[];
        match self {
            Self::Statuses(batch) => statuses = batch,
            Self::Facts(Some(summary)) | Self::Client(Some((summary, _))) => summaries = std::slice::from_ref(summary),
            Self::Page(page) => summaries = &page.clients,
            Self::Facts(None) | Self::Client(None) => {}
            Self::Will(_) | Self::LastTransitions(_) | Self::ReissuedWills(_) | Self::Epochs(_) => {}
            // The matches of a search are added below.
            Self::Found(..) => {}
            // These results are used only to route messages. Routing may use a suspected node until that node is
            // fenced, so their nodes are left out.
            Self::Locations(_) | Self::Observers(_) => {}
        }

        // `node` is `None` for an offline client.
        let status_nodes = statuses.iter().filter_map(|status| status.node);
        let summary_nodes = summaries.iter().chain(self.found_clients()).filter_map(|summary| summary.node);
        status_nodes.chain(summary_nodes)
    }

    fn found_clients(&self) -> Vec<&ClientSummary> {
        match self {
            PartitionQueryResult::Found(found, _) => found.rows().map(|row| &row.summary).collect(),
            _ => Vec::new(),
        }
    }
}

/// The status of one client in a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct BatchStatusEntry {
    pub(crate) online: bool,
    pub(crate) epoch: Option<Epoch>,
    pub(crate) node: Option<NodeId>,
}

/// The delay before a local read is retried after it failed because no quorum responded or the node that owns a claim
/// is unresponsive.
const LOCAL_READ_RETRY_DELAY: std::time::Duration = std::time::Duration::from_millis(100);

/// Runs queries on single partitions.
#[derive(Clone)]
pub(crate) struct PresenceReads {
    pub(crate) groups: Arc<Groups>,
    pub(crate) reader: Arc<Reader>,
}

impl PresenceReads {
    /// Runs a query on the local replica, or on a peer if this node has no readable replica. Retries until the
    /// configured `status_deadline` has passed, and then fails with `NoQuorum`.
    pub(crate) async fn query(
        &self,
        partition: PartitionId,
        query: PartitionQuery,
    ) -> Result<PartitionResponse, StatusError> {
        let deadline = Instant::now() + self.groups.config().status_deadline;

        while self.groups.readable_replica_of(partition).is_some() {
            match tokio::time::timeout_at(deadline, self.query_local(partition, &query)).await {
                // Retry, because a quorum may respond soon, or the unresponsive node that owns a claim may turn out to
                // be alive.
                Ok(Err(StatusError::NoQuorum)) if Instant::now() + LOCAL_READ_RETRY_DELAY < deadline => {
                    tokio::time::sleep(LOCAL_READ_RETRY_DELAY).await
                }
                Ok(result) => return result,
                Err(_elapsed) => return Err(StatusError::NoQuorum),
            }
        }

        self.query_remote(partition, &query, deadline).await
    }

    /// Forwards a query to a node that has a replica, and retries until the deadline. Fails with `NoQuorum` at the
    /// deadline, and with `NotReady` if the query cannot be encoded.
    async fn query_remote(
        &self,
        partition: PartitionId,
        query: &PartitionQuery,
        deadline: Instant,
    ) -> Result<PartitionResponse, StatusError> {
        let group = GroupId::partition(partition);
        let request = Bytes::from(payload::encode(query).map_err(|_| StatusError::NotReady)?);

        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Err(StatusError::NoQuorum);
            }

            if let Some(target) = self.groups.request_target(group) {
                // An attempt gets half of the remaining time, so that another node can be tried if this one is dead. It
                // gets at least `READ_ATTEMPT_TIMEOUT`, unless that would pass the deadline.
                let timeout = READ_ATTEMPT_TIMEOUT.max(remaining / 2).min(remaining);
                let unordered_lane = 0;
                let call = self.groups.mesh().call(
                    target,
                    Kind::PresenceRead as u32,
                    group.0,
                    unordered_lane,
                    request.clone(),
                    timeout,
                );
                if let Ok(reply) = call.await
                    && let Ok(response) = payload::decode(&reply)
                {
                    self.groups.set_leader_hint(group, Some(target));
                    return Ok(response);
                }

                // Forget the node that failed, so that `request_target` picks another replica.
                self.groups.set_leader_hint(group, None);
            }

            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Runs a query on the local replica, after the replica has applied a read point taken after this call.
    /// `NoQuorum` stands for every temporary reason why the result could be wrong, so the caller may retry.
    async fn query_local(
        &self,
        partition: PartitionId,
        query: &PartitionQuery,
    ) -> Result<PartitionResponse, StatusError> {
        // This future resolves once the leader has issued a read point and the local replica has applied it.
        let mut pending_read_point = pin!(self.reader.read_point(partition));
        let mut speculative_response = None;
        let read_index = tokio::select! {
            biased;
            read_index = &mut pending_read_point => read_index?,
            // A large batch of status lookups takes about as long as the round trip for the read point, so run the
            // lookups speculatively during that wait. Yield once before that, so that the queries for other partitions
            // can request their read points first.
            () = tokio::task::yield_now(), if matches!(query, PartitionQuery::Statuses(_)) => {
                let hosted = self.groups.readable_replica_of(partition);
                speculative_response = hosted.map(|hosted| query_replica(&hosted.replica().read(), query));
                pending_read_point.await?
            }
        };

        let hosted = self.groups.readable_replica_of(partition).ok_or(StatusError::NoQuorum)?;
        let (response, displaced) = {
            let applied = hosted.replica().read();
            let presence = &applied.state.presence;
            if applied.index() < read_index {
                // The replica was closed and reopened in the meantime, and is back at the index of its snapshot.
                return Err(StatusError::NoQuorum);
            }

            // The speculative lookup is valid only if no entry has been applied since.
            let response = match speculative_response {
                Some(response) if response.index == applied.index() => response,
                _ => query_replica(&applied, query),
            };

            // A client's node may have failed without being fenced yet. The client must not be reported as online.
            let is_suspected = |node: NodeId| self.groups.liveness().is_suspected_in(node, presence);
            if response.result.nodes_of_online_clients().any(is_suspected) {
                return Err(StatusError::NoQuorum);
            }

            let displaced = self.unconfirmed_displaced(partition, presence, query, &response.result);
            (response, displaced)
        };

        // After a takeover or kick, the previous owner may still serve a client that the response reports as offline.
        if !displaced.is_empty() && !displaced::confirm_with_owners(&self.groups, partition, &displaced).await {
            return Err(StatusError::NoQuorum);
        }

        Ok(response)
    }

    /// For the clients that the result reports as offline, returns the claims that a takeover or kick ended and whose
    /// owning node has not confirmed that yet.
    fn unconfirmed_displaced(
        &self,
        partition: PartitionId,
        state: &PartitionState,
        query: &PartitionQuery,
        result: &PartitionQueryResult,
    ) -> Vec<DisplacedClaim> {
        let mut unconfirmed = Vec::new();
        for client_id in offline_clients(query, result) {
            for claim in state.revoked_claims(client_id.as_str()) {
                if !self.groups.confirmed_claim_ends().is_confirmed(partition, claim.epoch) {
                    unconfirmed.push((client_id.clone(), claim));
                }
            }
        }

        unconfirmed
    }

    /// Serves a peer's query from the local replica. The query is never forwarded, which prevents loops.
    pub(crate) async fn handle_peer_request(&self, partition: PartitionId, request: &[u8]) -> Result<Bytes, String> {
        let query: PartitionQuery = payload::decode(request).map_err(|error| error.to_string())?;
        if let PartitionQuery::Statuses(ids) | PartitionQuery::Locations(ids) = &query
            && ids.len() > BATCH_IDS_MAX
        {
            return Err(format!("more than {BATCH_IDS_MAX} client ids in one query"));
        }
        if self.groups.readable_replica_of(partition).is_none() {
            return Err(format!("partition {partition} has no readable replica on this node"));
        }

        let response = self.query_local(partition, &query).await.map_err(|error| error.to_string())?;
        payload::encode(&response).map(Bytes::from).map_err(|error| error.to_string())
    }
}

/// Returns the clients that the result reports as offline.
fn offline_clients<'a>(query: &'a PartitionQuery, result: &'a PartitionQueryResult) -> Vec<&'a ClientId> {
    match result {
        PartitionQueryResult::Statuses(statuses) => {
            // A status has no client id. It belongs to the id at the same position in the query.
            let PartitionQuery::Statuses(ids) = query else { return Vec::new() };
            ids.iter().zip(statuses).filter(|(_, status)| !status.online).map(|(id, _)| id).collect()
        }
        PartitionQueryResult::Facts(Some(summary)) | PartitionQueryResult::Client(Some((summary, _))) => {
            if summary.online() { Vec::new() } else { vec![&summary.client_id] }
        }
        PartitionQueryResult::Found(found, _) => {
            found.rows().filter(|row| !row.summary.online()).map(|row| &row.summary.client_id).collect()
        }
        PartitionQueryResult::Page(page) => {
            page.clients.iter().filter(|summary| !summary.online()).map(|summary| &summary.client_id).collect()
        }
        _ => Vec::new(),
    }
}

/// Runs a query on the replica's current state, without a read point.
fn query_replica(applied: &AppliedState<Partition>, query: &PartitionQuery) -> PartitionResponse {
    PartitionResponse { index: applied.index(), result: query_state(&applied.state, query) }
}

/// Runs a query on a partition's state. The caller is responsible for the state being recent enough.
pub(crate) fn query_state(partition: &Partition, query: &PartitionQuery) -> PartitionQueryResult {
    let state = &partition.presence;
    match query {
        PartitionQuery::Statuses(ids) => {
            let to_entry = |Status { online, epoch, node }| BatchStatusEntry { online, epoch, node };
            PartitionQueryResult::Statuses(state.statuses(ids).into_iter().map(to_entry).collect())
        }
        PartitionQuery::Facts(id) => PartitionQueryResult::Facts(state.clients().summary(id)),
        PartitionQuery::Client(id) => PartitionQueryResult::Client(
            state.clients().summary(id).map(|summary| (summary, state.clients().last_disconnect(id))),
        ),
        PartitionQuery::LastTransitions(selection) => {
            PartitionQueryResult::LastTransitions(state.clients().last_transitions(selection))
        }
        PartitionQuery::LastWills(selection) => {
            PartitionQueryResult::LastTransitions(state.clients().last_wills(selection))
        }
        // The events that raised the open alerts are returned in the same form as connects and disconnects.
        PartitionQuery::OpenAlerts(selection) => {
            PartitionQueryResult::LastTransitions(open_alerts::page(partition, selection))
        }
        PartitionQuery::Locations(ids) => PartitionQueryResult::Locations(state.locations(ids)),
        PartitionQuery::Observers(id) => PartitionQueryResult::Observers(state.observers_of(id)),
        PartitionQuery::Search(search, after) => {
            let (search, window) = &**search;
            let (found, resume_after) = state.clients().search(search, window, after.as_ref());
            PartitionQueryResult::Found(found, resume_after)
        }
        PartitionQuery::ReissuedWills(id, claim_epoch) => {
            PartitionQueryResult::ReissuedWills(state.reissued_wills(id, *claim_epoch))
        }
        PartitionQuery::Epochs(id) => {
            PartitionQueryResult::Epochs(state.record(id.as_str()).map(|record| (record.epoch(), record.prev_epoch())))
        }
        PartitionQuery::Will(id) => PartitionQueryResult::Will(state.will_of(id.as_str())),
        PartitionQuery::Page { filter, from, limit } => {
            let clients = usize::try_from(*limit).unwrap_or(usize::MAX).clamp(1, CLIENTS_PER_PAGE_MAX);
            let limits = ClientPageLimits { clients, bytes: CLIENTS_PAGE_BYTES, records_scanned: CLIENT_SCAN_LIMIT };
            PartitionQueryResult::Page(state.clients().page(filter, from.as_ref(), limits))
        }
    }
}
