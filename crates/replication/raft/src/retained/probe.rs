//! Finds the partitions that have retained messages for a wildcard filter, so that a subscription reads only those.
//!
//! The filters that wait on this node form one batch. It goes in parallel to one replica of each partition, in one call
//! per node. A filter that arrives later joins the next batch, because it needs a later read point. Nothing is retried:
//! a partition that does not respond counts as a match, and the caller reads it in the usual way.

use crate::{
    config::READ_ATTEMPT_TIMEOUT,
    groups::{Groups, hosted::HostedPartition},
    payload,
    reads::reader::Reader,
};
use bytes::Bytes;
use futures_util::future::join_all;
use rollcall_proto::Kind;
use rollcall_retained::PageLimits;
use rollcall_types::{GroupId, NodeId, PartitionId, check_topic_filter};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

/// The maximum number of filters in a batch, and in the queue for the next one.
const FILTERS_MAX: usize = 256;
/// Longer filters are not probed. This bounds the size of a request.
const FILTER_BYTES_MAX: usize = 1024;
/// A scan that reaches one of these limits counts as a match.
const SCAN_LIMITS: PageLimits = PageLimits { messages: 1, bytes: usize::MAX, keys_scanned: 64 };
/// Longer than the peer's wait for read points, so that one partition without a quorum does not fail the others.
const CALL_TIMEOUT: Duration = READ_ATTEMPT_TIMEOUT.saturating_add(Duration::from_millis(100));

#[derive(Serialize, Deserialize)]
struct ProbeRequest {
    partitions: Vec<PartitionId>,
    filters: Vec<String>,
}

/// The indexes of the filters that may match in one partition, or `None` if it could not be read.
type Matches = Option<Vec<usize>>;

struct QueuedProbe {
    filter: String,
    reply: oneshot::Sender<Vec<PartitionId>>,
}

/// The filters that wait for the next batch.
pub(crate) struct ProbeQueue(mpsc::Sender<QueuedProbe>);

impl ProbeQueue {
    /// Returns the partitions that may have a match, in order, or `None` if the filter cannot be queued.
    pub(crate) async fn probe(&self, filter: &str) -> Option<Vec<PartitionId>> {
        if filter.len() > FILTER_BYTES_MAX {
            return None;
        }
        let (reply, partitions) = oneshot::channel();
        self.0.try_send(QueuedProbe { filter: filter.to_owned(), reply }).ok()?;
        partitions.await.ok()
    }
}

#[derive(Clone)]
pub(crate) struct Prober {
    pub(crate) groups: Arc<Groups>,
    pub(crate) reader: Arc<Reader>,
}

impl Prober {
    /// Returns a queue and the future that serves it.
    pub(crate) fn open(self) -> (ProbeQueue, impl Future<Output = ()> + Send) {
        let (sender, mut queue) = mpsc::channel(FILTERS_MAX);
        let run = async move {
            let mut batch = Vec::new();
            while queue.recv_many(&mut batch, FILTERS_MAX).await > 0 {
                self.serve_batch(std::mem::take(&mut batch)).await;
            }
        };

        (ProbeQueue(sender), run)
    }

    async fn serve_batch(&self, batch: Vec<QueuedProbe>) {
        let (filters, replies): (Vec<_>, Vec<_>) = batch.into_iter().map(|probe| (probe.filter, probe.reply)).unzip();
        let calls = self
            .partitions_by_target()
            .into_iter()
            .map(|(target, partitions)| self.probe_node(target, ProbeRequest { partitions, filters: filters.clone() }));

        let matches_by_partition: BTreeMap<PartitionId, Matches> =
            join_all(calls).await.into_iter().flatten().collect();
        for (filter_index, reply) in replies.into_iter().enumerate() {
            // A partition that could not be read is a candidate for every filter.
            let candidates = matches_by_partition.iter().filter(|(_, matches)| {
                matches.as_ref().is_none_or(|filter_indexes| filter_indexes.contains(&filter_index))
            });
            // The caller may have timed out.
            let _ = reply.send(candidates.map(|(partition, _)| *partition).collect());
        }
    }

    /// Assigns every partition to a node. One without a known replica goes to this node, where its read fails.
    fn partitions_by_target(&self) -> BTreeMap<NodeId, Vec<PartitionId>> {
        let mut targets = BTreeMap::<NodeId, Vec<PartitionId>>::new();
        for partition in (0..self.groups.topology().partitions).map(PartitionId) {
            let peer = match self.groups.readable_replica_of(partition) {
                Some(_) => None,
                None => self.groups.request_target(GroupId::partition(partition)),
            };
            targets.entry(peer.unwrap_or(self.groups.me())).or_default().push(partition);
        }

        targets
    }

    async fn probe_node(&self, target: NodeId, request: ProbeRequest) -> Vec<(PartitionId, Matches)> {
        if target == self.groups.me() {
            let results = self.probe_locally(&request).await;
            return request.partitions.into_iter().zip(results).collect();
        }

        // If the call fails, no partition was read. Their leader hints are cleared, so that another node can be chosen.
        let partition_count = request.partitions.len();
        let results = self.call(target, &request).await.filter(|results| results.len() == partition_count);
        let results = results.unwrap_or_else(|| vec![None; partition_count]);
        for (partition, _) in request.partitions.iter().zip(&results).filter(|(_, matches)| matches.is_none()) {
            self.groups.set_leader_hint(GroupId::partition(*partition), None);
        }

        request.partitions.into_iter().zip(results).collect()
    }

    async fn call(&self, target: NodeId, request: &ProbeRequest) -> Option<Vec<Matches>> {
        let request = Bytes::from(payload::encode(request).ok()?);
        let reply = self.groups.mesh().call(target, Kind::RetainedRead as u32, 0, 0, request, CALL_TIMEOUT).await;
        payload::decode(&reply.ok()?).ok()
    }

    async fn probe_locally(&self, request: &ProbeRequest) -> Vec<Matches> {
        join_all(request.partitions.iter().map(|partition| self.probe_replica(*partition, &request.filters))).await
    }

    async fn probe_replica(&self, partition: PartitionId, filters: &[String]) -> Matches {
        let is_caught_up = timeout(READ_ATTEMPT_TIMEOUT, self.reader.catch_up(partition)).await.ok()?;
        if !is_caught_up {
            return None;
        }

        let hosted = self.groups.readable_replica_of(partition)?;
        let matching = filters.iter().enumerate().filter(|(_, filter)| may_match(&hosted, filter));
        Some(matching.map(|(index, _)| index).collect())
    }

    /// Returns true if the local replica is current without a request, and has no match.
    pub(crate) fn has_no_match_now(&self, partition: PartitionId, filter: &str) -> bool {
        self.reader.current_replica(partition).is_some_and(|hosted| !may_match(&hosted, filter))
    }

    /// Handles a peer's batch with the local replicas. The request is never forwarded.
    pub(crate) async fn handle_peer_request(&self, request: &[u8]) -> Result<Bytes, String> {
        let request: ProbeRequest = payload::decode(request).map_err(|e| e.to_string())?;
        let filters = request.filters.len();
        let partitions = request.partitions.len();
        if filters > FILTERS_MAX || partitions > usize::from(self.groups.topology().partitions) {
            return Err(format!("a probe of {filters} filters in {partitions} partitions is too large"));
        }

        for filter in &request.filters {
            check_topic_filter(filter).map_err(|e| e.to_string())?;
        }

        payload::encode(&self.probe_locally(&request).await).map(Bytes::from).map_err(|e| e.to_string())
    }
}

fn may_match(hosted: &HostedPartition, filter: &str) -> bool {
    let now = hosted.replica().now();
    let page = hosted.replica().read().state.retained.matching(filter, None, now, SCAN_LIMITS);
    !page.messages.is_empty() || page.next.is_some()
}
