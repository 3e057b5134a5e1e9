//! Splits batch and list queries by partition, runs the parts concurrently, and merges the results. A query returns
//! either a complete result or an error.

use crate::{
    config::{BATCH_IDS_MAX, CLIENTS_PER_PAGE_MAX, OFFLOAD_THRESHOLD, UNAVAILABLE_RETRY_DELAY},
    groups::Groups,
    reads::{
        presence_reads::{PartitionQuery, PartitionQueryResult, PartitionResponse, PresenceReads},
        reader::Reader,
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
        self.transitions(partition, PartitionQuery::LastTransitions(selection)).await
    }

    /// Returns the raise events of some clients' open alerts.
    pub async fn open_alerts(
        &self,
        partition: PartitionId,
        selection: ClientSelection,
    ) -> Result<LastTransitions, StatusError> {
        self.transitions(partition, PartitionQuery::OpenAlerts(selection)).await
    }

    async fn transitions(&self, partition: PartitionId, query: PartitionQuery) -> Result<LastTransitions, StatusError> {
        match self.reads.query(partition, query).await?.result {
            PartitionQueryResult::LastTransitions(found) => Ok(found),
            _ => Err(StatusError::NoQuorum),
        }
    }

    /// Returns a page of clients. It also works while the node waits for a backup to be restored.
    pub async fn stored_clients(&self, query: ClientListQuery) -> Result<ClientsPage, StatusError> {
        let limit = query.limit.clamp(1, CLIENTS_PER_PAGE_MAX);
        let node = match &query.node {
            // An unknown node has no clients.
            Some(name) => match self.node_named(name) {
                Some(node) => Some(node),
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
        let count = self.groups.topology().partitions;
        let share = share_of_page(limit, usize::from(count));
        let look = PartitionQuery::Page { filter, from: query.from, limit: u32::try_from(share).unwrap_or(u32::MAX) };
        let partitions = (0..count).map(PartitionId);
        let looks = partitions.map(|partition| (partition, look.clone())).collect();
        let seen = offload(query_all_in_tasks(self.reads.clone(), looks)).await?;
        let mut parts = Vec::with_capacity(seen.len());
        let mut read_at = BTreeMap::new();
        for (partition, PartitionResponse { index, result }) in seen {
            let PartitionQueryResult::Page(part) = result else { return Err(StatusError::NoQuorum) };
            read_at.insert(partition, index);
            parts.push(part);
        }
        let page = ClientPage::merged(parts, limit);
        let listed = |facts: ClientSummary| {
            let partition = self.groups.partition_of(&facts.client_id);
            let last_end = facts.offline();
            Some(ListedClient {
                index: *read_at.get(&partition)?,
                partition,
                client: self.to_known_client(facts, last_end),
            })
        };
        let clients = page.clients.into_iter().map(listed).collect::<Option<_>>().ok_or(StatusError::NoQuorum)?;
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
    looks: QueriesByPartition,
) -> Result<BTreeMap<PartitionId, PartitionResponse>, StatusError> {
    let reads = &reads;
    let ask = |(partition, look)| async move { Ok((partition, reads.query(partition, look).await?)) };
    Ok(try_join_all(looks.into_iter().map(ask)).await?.into_iter().collect())
}

/// Like [`query_all`], but with one task per partition, for queries that take longer than the network round trip.
async fn query_all_in_tasks(
    reads: PresenceReads,
    looks: QueriesByPartition,
) -> Result<BTreeMap<PartitionId, PartitionResponse>, StatusError> {
    let mut asking = JoinSet::new();
    for (partition, look) in looks {
        let reads = reads.clone();
        asking.spawn(async move { (partition, reads.query(partition, look).await) });
    }
    let mut seen = BTreeMap::new();
    while let Some(ended) = asking.join_next().await {
        let (partition, answer) = ended.map_err(|_| StatusError::NotReady)?;
        seen.insert(partition, answer?);
    }
    Ok(seen)
}

/// Runs the future in a separate task, which is aborted if the caller stops waiting. The caller is then woken only
/// once, at the end. That matters because the caller may run on its own thread, which is expensive to wake.
async fn offload<T: Send + 'static>(
    all: impl Future<Output = Result<T, StatusError>> + Send + 'static,
) -> Result<T, StatusError> {
    let mut waiting = JoinSet::new();
    waiting.spawn(all);
    waiting.join_next().await.and_then(Result::ok).ok_or(StatusError::NotReady)?
}

/// Merges the partitions' results into the order of the original batch. Each partition's results must be in request
/// order. Returns `None` if a result is missing.
fn merge_in_request_order(
    partitions: &[PartitionId],
    seen: BTreeMap<PartitionId, PartitionResponse>,
    name_of: impl Fn(NodeId) -> Option<NodeName>,
) -> Option<Vec<OnlineStatus>> {
    // A vector indexed by partition number avoids a map lookup for each client id.
    let mut answers = Vec::new();
    answers.resize_with(seen.last_key_value().map_or(0, |(last, _)| usize::from(last.0) + 1), || None);
    for (partition, PartitionResponse { index, result }) in seen {
        let PartitionQueryResult::Statuses(statuses) = result else { return None };
        answers[usize::from(partition.0)] = Some((index, statuses.into_iter()));
    }
    let mut ordered = Vec::with_capacity(partitions.len());
    for partition in partitions {
        let (index, statuses) = answers.get_mut(usize::from(partition.0))?.as_mut()?;
        let status = statuses.next()?;
        ordered.push(OnlineStatus {
            online: status.online,
            partition: *partition,
            index: *index,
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
        if client_ids.len() > BATCH_IDS_MAX {
            return Err(StatusError::Busy);
        }
        let count = self.groups.topology().partitions;
        let partitions: Vec<PartitionId> = client_ids.iter().map(|id| partition_of(id.as_str(), count)).collect();
        let mut ids = vec![Vec::new(); usize::from(count)];
        for (partition, client_id) in partitions.iter().zip(client_ids) {
            ids.get_mut(usize::from(partition.0)).ok_or(StatusError::NotReady)?.push(client_id);
        }
        let asked = (0..).map(PartitionId).zip(ids).filter(|(_, ids)| !ids.is_empty());
        let looks = asked.map(|(partition, ids)| (partition, PartitionQuery::Statuses(ids))).collect();
        let many = partitions.len() >= OFFLOAD_THRESHOLD;
        let all = query_all(self.reads.clone(), looks);
        let seen = if many { offload(all).await? } else { all.await? };
        let topology = self.groups.topology();
        merge_in_request_order(&partitions, seen, |node| topology.names.get(&node).cloned())
            .ok_or(StatusError::NoQuorum)
    }

    async fn presence(&self, client_id: ClientId) -> Result<PresenceQueryResult, StatusError> {
        self.groups.check_queries_allowed()?;
        let partition = self.groups.partition_of(&client_id);
        let seen = self.reads.query(partition, PartitionQuery::Client(client_id)).await?;
        let PartitionQueryResult::Client(client) = seen.result else { return Err(StatusError::NoQuorum) };
        let client = client.map(|(facts, last_end)| self.to_known_client(facts, last_end));
        let lease_ms = self.groups.cluster().replica().read().state.granted_lease_ms();
        Ok(PresenceQueryResult { partition, index: seen.index, lease_ms, client })
    }

    async fn will(&self, client_id: ClientId) -> Result<Option<PendingWill>, StatusError> {
        self.groups.check_queries_allowed()?;
        let partition = self.groups.partition_of(&client_id);
        let seen = self.reads.query(partition, PartitionQuery::Will(client_id)).await?;
        let PartitionQueryResult::Will(will) = seen.result else { return Err(StatusError::NoQuorum) };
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
        let mut ranking = Ranking::new(window);
        let count = self.groups.topology().partitions;
        // One step at a time, so that a search never occupies more than one thread of the cluster.
        for partition in 0..count {
            let mut after = None;
            loop {
                let step = PartitionQuery::Search(Box::new((search.clone(), ranking.window().clone())), after);
                let response = self.reads.query(PartitionId(partition), step).await?;
                let PartitionQueryResult::Found(found, resume) = response.result else {
                    return Err(StatusError::NoQuorum);
                };
                ranking.merge(found);
                after = resume;
                if after.is_none() {
                    break;
                }
                tokio::task::yield_now().await;
            }
        }
        Ok(ranking.into_page())
    }

    async fn wait_for_status(
        &self,
        client_id: ClientId,
        online: bool,
        within: Duration,
    ) -> Result<OnlineStatus, StatusError> {
        self.groups.check_queries_allowed()?;
        let until = Instant::now() + within;
        // Register before the first read, so that no later change is missed.
        let mut waiting = self.waiters.register(&client_id);
        let _unfiltered = self.groups.feed_demands.unfiltered(self.groups.partition_of(&client_id));
        loop {
            let is_last = Instant::now() >= until;
            let answer = self.reader.status(client_id.clone()).await;
            let again = match &answer {
                Ok(known) if known.online == online || Instant::now() >= until => return answer,
                Ok(_) => until,
                // Retry after the error, because a leader election may finish before the deadline.
                Err(_) if !is_last => until.min(Instant::now() + UNAVAILABLE_RETRY_DELAY),
                Err(_) => return answer,
            };
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return Err(StatusError::NotReady),
                // After a wake-up or a timeout, the next read takes a new read point.
                _ = tokio::time::timeout_at(again, waiting.changed()) => {}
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
