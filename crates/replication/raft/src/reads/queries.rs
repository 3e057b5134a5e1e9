//! Splits batch and list queries by partition, runs the parts concurrently, and merges the results. A query returns
//! either a complete result or an error.
//!
//! Each kind of `PartitionQuery` has one kind of result. A result of another kind is reported as `NoQuorum`.
//! A partition's feed is the ordered stream of its connects and disconnects. A node may read a filtered feed, which
//! omits the entries that the node does not need.

use crate::{
    config::{BATCH_IDS_MAX, CLIENTS_PER_PAGE_MAX, OFFLOAD_THRESHOLD, UNAVAILABLE_RETRY_DELAY},
    groups::Groups,
    reads::{
        presence_reads::{PartitionQuery, PartitionQueryResult, PartitionResponse, PresenceReads},
        reader::Reader,
        resync_page::ResyncPage,
        waiters::Waiters,
    },
};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::try_join_all;
use rollcall_contracts::{
    ClientListQuery, ClientsPage, KnownClient, ListedClient, OnlineStatus, PresenceQueries, PresenceQueryResult,
    StatusError,
};
use rollcall_inbox::ResyncKind;
use rollcall_presence::{
    ClientFilter, ClientPage, ClientSearch, ClientSelection, ClientSummary, FoundClient, LastTransitions, Offline,
    PendingWill,
};
use rollcall_search::{Ranking, SearchPage, Window};
use rollcall_types::{ClientId, NodeId, NodeName, PartitionId, partition_of};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;

/// The minimum number of clients requested from each partition, unless the whole page is smaller. Smaller requests
/// would not be cheaper.
const PAGE_SHARE_MIN: usize = 64;

type QueriesByPartition = BTreeMap<PartitionId, PartitionQuery>;

/// Implements [`PresenceQueries`] over the groups.
pub struct Queries {
    groups: Arc<Groups>,
    reader: Arc<Reader>,
    reads: PresenceReads,
    waiters: Arc<Waiters>,
    stop: CancellationToken,
}

impl Queries {
    pub(crate) fn new(groups: Arc<Groups>, reader: Arc<Reader>, stop: CancellationToken) -> Self {
        let reads = PresenceReads { groups: Arc::clone(&groups), reader: Arc::clone(&reader) };
        let waiters = Arc::new(Waiters::new(Arc::clone(&groups)));
        Queries { groups, reader, reads, waiters, stop }
    }

    /// Returns the registry of queries that wait for a client's status to change. Feed entries wake those queries.
    pub(crate) fn waiters(&self) -> &Arc<Waiters> {
        &self.waiters
    }

    pub(crate) async fn handle_peer_request(&self, partition: PartitionId, request: &[u8]) -> Result<Bytes, String> {
        self.reads.handle_peer_request(partition, request).await
    }

    fn to_known_client(&self, facts: ClientSummary, last_disconnect: Option<Offline>) -> KnownClient {
        let node = facts.node.and_then(|node| self.groups.name_of(node));
        KnownClient { facts, node, last_disconnect }
    }

    fn node_named(&self, name: &NodeName) -> Option<NodeId> {
        self.groups.topology().names.iter().find(|(_, known)| *known == name).map(|(node, _)| *node)
    }

    /// Returns the last connect or disconnect of some clients of one partition.
    pub async fn last_transitions(
        &self,
        partition: PartitionId,
        selection: ClientSelection,
    ) -> Result<LastTransitions, StatusError> {
        self.query_transitions(partition, PartitionQuery::LastTransitions(selection)).await
    }

    /// Reads what a resync repeats for some clients of one partition.
    pub async fn resync_page(
        &self,
        partition: PartitionId,
        kind: ResyncKind,
        selection: ClientSelection,
    ) -> Result<ResyncPage, StatusError> {
        let query = match kind {
            ResyncKind::Statuses => Some(PartitionQuery::LastTransitions(selection.clone())),
            ResyncKind::Alerts => Some(PartitionQuery::OpenAlerts(selection.clone())),
            ResyncKind::Wills => Some(PartitionQuery::LastWills(selection.clone())),
            ResyncKind::GapNotice => None,
        };

        let found = match query {
            Some(query) => self.query_transitions(partition, query).await?,
            None => LastTransitions { clients: Vec::new(), is_complete: true, feed_end: None },
        };

        Ok(ResyncPage { kind, selection, found })
    }

    async fn query_transitions(
        &self,
        partition: PartitionId,
        query: PartitionQuery,
    ) -> Result<LastTransitions, StatusError> {
        match self.reads.query(partition, query).await?.result {
            PartitionQueryResult::LastTransitions(found) => Ok(found),
            _ => Err(StatusError::NoQuorum),
        }
    }

    /// Returns a page of clients, merged from all partitions. This method does not check whether queries are allowed,
    /// so it also works while the node waits for a backup to be restored.
    pub async fn stored_clients(&self, query: ClientListQuery) -> Result<ClientsPage, StatusError> {
        let limit = query.limit.clamp(1, CLIENTS_PER_PAGE_MAX);
        let node = match &query.node {
            Some(name) => match self.node_named(name) {
                Some(node) => Some(node),
                // An unknown node has no clients.
                None => return Ok(ClientsPage::default()),
            },
            None => None,
        };
        let filter = ClientFilter {
            prefix: query.prefix,
            node,
            username: query.username,
            online: query.online,
            since: query.since,
        };

        // The ids of one page are spread over all partitions, so each partition is queried for a fraction of the page.
        let partition_count = self.groups.topology().partitions;
        let limit_per_partition = u32::try_from(share_of_page(limit, usize::from(partition_count))).unwrap_or(u32::MAX);
        let page_query = PartitionQuery::Page { filter, from: query.from, limit: limit_per_partition };
        let queries = (0..partition_count).map(|number| (PartitionId(number), page_query.clone())).collect();
        let responses = offload(query_all_in_tasks(self.reads.clone(), queries)).await?;

        let mut parts = Vec::with_capacity(responses.len());
        let mut read_indexes = BTreeMap::new();
        for (partition, PartitionResponse { index, result }) in responses {
            let PartitionQueryResult::Page(part) = result else { return Err(StatusError::NoQuorum) };
            read_indexes.insert(partition, index);
            parts.push(part);
        }
        let page = ClientPage::merged(parts, limit);

        // Each client is listed with the log index at which its partition was read.
        let to_listed = |summary: ClientSummary| {
            let partition = self.groups.partition_of(&summary.client_id);
            let last_disconnect = summary.offline();
            let index = *read_indexes.get(&partition).ok_or(StatusError::NoQuorum)?;
            Ok(ListedClient { index, partition, client: self.to_known_client(summary, last_disconnect) })
        };
        let clients = page.clients.into_iter().map(to_listed).collect::<Result<_, StatusError>>()?;

        Ok(ClientsPage { clients, next: page.next })
    }
}

/// Returns how many clients to request from each partition for a page of `limit` clients. The hash distributes ids
/// evenly, so the mean plus five standard deviations is almost always enough. Otherwise the page is shorter, and the
/// next page continues from its end.
fn share_of_page(limit: usize, partitions: usize) -> usize {
    let mean = limit.div_ceil(partitions.max(1));
    (mean + 5 * mean.isqrt()).max(PAGE_SHARE_MIN).min(limit)
}

/// Queries all partitions concurrently, and fails on the first error.
async fn query_all(
    reads: PresenceReads,
    queries: QueriesByPartition,
) -> Result<BTreeMap<PartitionId, PartitionResponse>, StatusError> {
    let reads = &reads;
    let in_flight = queries.into_iter().map(|(partition, query)| async move {
        let response = reads.query(partition, query).await?;
        Ok::<_, StatusError>((partition, response))
    });

    let responses = try_join_all(in_flight).await?;
    Ok(responses.into_iter().collect())
}

/// Queries all partitions, and fails on the first error. Each partition gets its own task, so that expensive queries
/// can run in parallel. A task that panics or is cancelled is reported as `NotReady`.
async fn query_all_in_tasks(
    reads: PresenceReads,
    queries: QueriesByPartition,
) -> Result<BTreeMap<PartitionId, PartitionResponse>, StatusError> {
    let mut tasks = JoinSet::new();
    for (partition, query) in queries {
        let reads = reads.clone();
        tasks.spawn(async move { (partition, reads.query(partition, query).await) });
    }

    let mut responses = BTreeMap::new();
    while let Some(joined) = tasks.join_next().await {
        let (partition, response) = joined.map_err(|_| StatusError::NotReady)?;
        responses.insert(partition, response?);
    }

    Ok(responses)
}

/// Runs the future in a separate task, so that the caller is woken only once, for the result. The caller may run on
/// another thread, which is expensive to wake. The task is aborted if the caller stops waiting.
async fn offload<T: Send + 'static>(
    future: impl Future<Output = Result<T, StatusError>> + Send + 'static,
) -> Result<T, StatusError> {
    // Dropping a `JoinSet` aborts its tasks.
    let mut task = JoinSet::new();
    task.spawn(future);

    // A task that panics or is cancelled is reported as `NotReady`.
    match task.join_next().await {
        Some(Ok(result)) => result,
        Some(Err(_)) | None => Err(StatusError::NotReady),
    }
}

/// Merges the partitions' results into the order of the original batch. Each partition's results must be in request
/// order. `partition_of_each_id` has one element for each client id of the batch.
/// Returns `None` if a result is missing.
fn merge_in_request_order(
    partition_of_each_id: &[PartitionId],
    responses: BTreeMap<PartitionId, PartitionResponse>,
    name_of: impl Fn(NodeId) -> Option<NodeName>,
) -> Option<Vec<OnlineStatus>> {
    // A vector indexed by partition number avoids a map lookup for each client id.
    let slot_count = responses.last_key_value().map_or(0, |(highest, _)| usize::from(highest.0) + 1);
    let mut by_partition = Vec::new();
    by_partition.resize_with(slot_count, || None);
    for (partition, PartitionResponse { index, result }) in responses {
        let PartitionQueryResult::Statuses(statuses) = result else { return None };
        by_partition[usize::from(partition.0)] = Some((index, statuses.into_iter()));
    }

    // Each client id takes the next unused status of its partition.
    let mut ordered = Vec::with_capacity(partition_of_each_id.len());
    for partition in partition_of_each_id {
        let (read_index, statuses) = by_partition.get_mut(usize::from(partition.0))?.as_mut()?;
        let status = statuses.next()?;
        ordered.push(OnlineStatus {
            online: status.online,
            partition: *partition,
            index: *read_index,
            epoch: status.epoch,
            node: status.node.and_then(&name_of),
        });
    }
    Some(ordered)
}

#[async_trait]
impl PresenceQueries for Queries {
    async fn statuses(&self, client_ids: Vec<ClientId>) -> Result<Vec<OnlineStatus>, StatusError> {
        self.groups.check_queries_allowed()?;
        // `StatusError` has no variant for a batch that is too large, so it is reported as `Busy`.
        if client_ids.len() > BATCH_IDS_MAX {
            return Err(StatusError::Busy);
        }

        // Split the batch into one query for each partition that has any of the ids. `ids_by_partition` is indexed by
        // partition number.
        let partition_count = self.groups.topology().partitions;
        let partition_of_each_id: Vec<_> =
            client_ids.iter().map(|id| partition_of(id.as_str(), partition_count)).collect();
        let mut ids_by_partition = vec![Vec::new(); usize::from(partition_count)];
        for (partition, client_id) in partition_of_each_id.iter().zip(client_ids) {
            ids_by_partition.get_mut(usize::from(partition.0)).ok_or(StatusError::NotReady)?.push(client_id);
        }
        let queries = (0..)
            .map(PartitionId)
            .zip(ids_by_partition)
            .filter(|(_, ids)| !ids.is_empty())
            .map(|(partition, ids)| (partition, PartitionQuery::Statuses(ids)))
            .collect();

        let is_large = partition_of_each_id.len() >= OFFLOAD_THRESHOLD;
        let all_queries = query_all(self.reads.clone(), queries);
        let responses = if is_large { offload(all_queries).await? } else { all_queries.await? };

        let topology = self.groups.topology();
        merge_in_request_order(&partition_of_each_id, responses, |node| topology.names.get(&node).cloned())
            .ok_or(StatusError::NoQuorum)
    }

    async fn presence(&self, client_id: ClientId) -> Result<PresenceQueryResult, StatusError> {
        self.groups.check_queries_allowed()?;
        let partition = self.groups.partition_of(&client_id);
        let response = self.reads.query(partition, PartitionQuery::Client(client_id)).await?;
        let PartitionQueryResult::Client(client) = response.result else { return Err(StatusError::NoQuorum) };
        let client = client.map(|(summary, last_disconnect)| self.to_known_client(summary, last_disconnect));

        let lease_ms = self.groups.cluster().replica().read().state.granted_lease_ms();
        Ok(PresenceQueryResult { partition, index: response.index, lease_ms, client })
    }

    async fn will(&self, client_id: ClientId) -> Result<Option<PendingWill>, StatusError> {
        self.groups.check_queries_allowed()?;
        let partition = self.groups.partition_of(&client_id);
        let response = self.reads.query(partition, PartitionQuery::Will(client_id)).await?;
        let PartitionQueryResult::Will(will) = response.result else { return Err(StatusError::NoQuorum) };
        Ok(will)
    }

    async fn clients(&self, query: ClientListQuery) -> Result<ClientsPage, StatusError> {
        self.groups.check_queries_allowed()?;
        self.stored_clients(query).await
    }

    async fn search_clients(
        &self,
        search: ClientSearch,
        window: Window,
    ) -> Result<SearchPage<FoundClient>, StatusError> {
        self.groups.check_queries_allowed()?;

        // `window` selects the rows of the requested page. `ranking` keeps the best rows so far, and narrows the window
        // so that later scans omit the rows that cannot be on the page.
        let mut ranking = Ranking::new(window);
        let partition_count = self.groups.topology().partitions;

        // Each query scans a part of one partition, and returns the client id after which the scan continues. The
        // queries run one at a time, so that a search never occupies more than one thread of the cluster.
        for partition in 0..partition_count {
            let mut after = None;
            loop {
                let query = PartitionQuery::Search(Box::new((search.clone(), ranking.window().clone())), after);
                let response = self.reads.query(PartitionId(partition), query).await?;
                let PartitionQueryResult::Found(found, resume_after) = response.result else {
                    return Err(StatusError::NoQuorum);
                };

                ranking.merge(found);
                after = resume_after;

                if after.is_none() {
                    break;
                }

                tokio::task::yield_now().await;
            }
        }

        Ok(ranking.into_page())
    }

    /// Returns the client's status as soon as it matches `online`. At the timeout, returns the last status or error.
    async fn wait_for_status(
        &self,
        client_id: ClientId,
        online: bool,
        timeout: Duration,
    ) -> Result<OnlineStatus, StatusError> {
        self.groups.check_queries_allowed()?;
        let deadline = Instant::now() + timeout;

        // Register before the first read, so that no later change is missed. Feed entries wake this query, and a
        // filtered feed could omit this client, so the guard makes this node read the feed unfiltered.
        let mut registration = self.waiters.register(&client_id);
        let _unfiltered_feed_guard = self.groups.feed_demands.unfiltered(self.groups.partition_of(&client_id));

        loop {
            // An error is returned only from a read that starts at or after the deadline. A status that does not match
            // is returned from any read that ends at or after the deadline.
            let is_last_attempt = Instant::now() >= deadline;
            let result = self.reader.status(client_id.clone()).await;
            let next_read_at = match &result {
                Ok(status) if status.online == online || Instant::now() >= deadline => return result,
                // The status does not match yet. Read it again when it changes, or at the deadline.
                Ok(_) => deadline,
                Err(_) if is_last_attempt => return result,
                // Retry after the error, because a leader election may finish before the deadline.
                Err(_) => deadline.min(Instant::now() + UNAVAILABLE_RETRY_DELAY),
            };

            tokio::select! {
                biased;
                () = self.stop.cancelled() => return Err(StatusError::NotReady),
                // A change of the status ends the wait early.
                _ = tokio::time::timeout_at(next_read_at, registration.changed()) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::reads::presence_reads::BatchStatusEntry;
    use rollcall_types::{Epoch, LogIndex};

    fn seen(index: u64, epochs: &[u64]) -> PartitionResponse {
        let status =
            |epoch: &u64| BatchStatusEntry { online: true, epoch: Some(Epoch(*epoch)), node: Some(NodeId(*epoch)) };
        PartitionResponse {
            index: LogIndex(index),
            result: PartitionQueryResult::Statuses(epochs.iter().map(status).collect()),
        }
    }

    #[test]
    fn batch_results_keep_request_order() {
        let partitions = [PartitionId(1), PartitionId(0), PartitionId(1), PartitionId(1)];
        let answers = || BTreeMap::from([(PartitionId(0), seen(7, &[10])), (PartitionId(1), seen(9, &[20, 21, 22]))]);
        let name = |node: NodeId| (node.0 != 21).then(|| NodeName(format!("n{}", node.0)));
        let ordered = merge_in_request_order(&partitions, answers(), name).unwrap();
        let actual: Vec<_> = ordered.iter().map(|a| (a.partition.0, a.index.0, a.epoch.unwrap().0)).collect();
        assert_eq!(actual, [(1, 9, 20), (0, 7, 10), (1, 9, 21), (1, 9, 22)]);
        assert_eq!(ordered[0].node, Some(NodeName("n20".into())));
        assert_eq!(ordered[2].node, None);
    }

    #[test]
    fn pages_are_full_though_no_partition_is_asked_for_a_whole_one() {
        let ids: Vec<String> = (0..50_000).map(|number| format!("VIN{number:07}")).collect();
        for (limit, partitions) in [(1000, 6), (1000, 16), (100, 6), (1000, 1)] {
            let share = share_of_page(limit, usize::from(partitions));
            for page in ids.chunks(limit) {
                let mut from = BTreeMap::<_, usize>::new();
                page.iter().for_each(|id| *from.entry(partition_of(id, partitions)).or_default() += 1);
                assert!(from.values().all(|count| *count <= share), "{limit} of {partitions}: {from:?}, not {share}");
            }
        }

        assert_eq!((share_of_page(1, 6), share_of_page(64, 6), share_of_page(1000, 1)), (1, 64, 1000));
        assert!(share_of_page(1000, 6) < 250);
    }

    #[test]
    fn a_batch_with_a_missing_result_fails() {
        let partitions = [PartitionId(0), PartitionId(1)];
        let name = |_| None;
        assert!(
            merge_in_request_order(&partitions, BTreeMap::from([(PartitionId(0), seen(7, &[10]))]), name).is_none()
        );
        let short = BTreeMap::from([(PartitionId(0), seen(7, &[10])), (PartitionId(1), seen(9, &[]))]);
        assert!(merge_in_request_order(&partitions, short, name).is_none());
    }
}
