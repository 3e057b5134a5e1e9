//! Implements [`DeviceIdentities`] on top of the Raft groups.

use super::{
    reads::{IdentityQuery, IdentityReader, IdentityReply},
    writes::IdentityWriter,
};
use crate::{config::BATCH_BYTES_MAX, groups::Groups, payload, reads::reader::Reader};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rollcall_contracts::{ClientIdUsage, DeviceIdentities, IdentitiesUnavailable};
use rollcall_identities::{Identity, IdentityChange, IdentityOutcome, IdentityPage, IdentityPageQuery, SearchText};
use rollcall_inbox::Fill;
use rollcall_proto::Kind;
use rollcall_types::{ClientId, Epoch, GroupId, PartitionId};
use std::{collections::BTreeMap, sync::Arc};
use tokio::{
    sync::Mutex,
    time::{Instant, timeout},
};

/// The maximum number of changes in one log entry. Each may end a claim, and all of them delay the next entry.
const CHANGES_PER_ENTRY_MAX: usize = 1000;
/// The maximum number of partitions that one call changes concurrently.
const PARTITION_CONCURRENCY: usize = 8;

/// A change with its position in the caller's list.
type NumberedChange = (usize, (ClientId, IdentityChange));

/// When the last count of a partition's identities began, and its result.
type LastCount = Mutex<Option<(Instant, u64)>>;

#[derive(Clone, Copy)]
enum Mode {
    Commit,
    Preview,
}

pub struct IdentityClient {
    groups: Arc<Groups>,
    reader: IdentityReader,
    writer: IdentityWriter,
    counts: parking_lot::Mutex<BTreeMap<PartitionId, Arc<LastCount>>>,
}

impl IdentityClient {
    pub(crate) fn new(groups: Arc<Groups>, reader: Arc<Reader>) -> Self {
        let reader = IdentityReader { groups: Arc::clone(&groups), reader };
        IdentityClient {
            reader,
            writer: IdentityWriter { groups: Arc::clone(&groups) },
            groups,
            counts: Default::default(),
        }
    }

    /// Returns the size and the limit of the identities in each partition that this node leads.
    #[must_use]
    pub fn fill_of_led_partitions(&self) -> Vec<(PartitionId, Fill)> {
        let partitions = self.groups.hosted_partitions();
        let limit = self.writer.bytes_max();

        let led = partitions.iter().filter(|(_, hosted)| hosted.handle().is_leader());
        led.map(|(partition, hosted)| {
            let used = hosted.replica().read().state.identities.bytes();
            (*partition, Fill { used, limit })
        })
        .collect()
    }

    /// Handles a peer's request locally. It is never forwarded, so it cannot loop between nodes.
    pub(crate) async fn handle_peer_request(&self, kind: Kind, group: u32, request: &[u8]) -> Result<Bytes, String> {
        let partition = GroupId(group).as_partition().ok_or("only a partition has device identities")?;
        let reply = if kind == Kind::IdentityRead {
            let query = payload::decode(request).map_err(|error| error.to_string())?;
            let reply = self.reader.read_local(partition, &query).await;
            payload::encode(&reply.ok_or("this node has no replica of the partition, or no read point")?)
        } else {
            let changes = payload::decode(request).map_err(|error| error.to_string())?;
            payload::encode(&self.writer.propose_local(partition, changes).await)
        };

        reply.map(Bytes::from).map_err(|error| error.to_string())
    }

    /// Callers share a read that began after they arrived, so a connect storm has one in flight per partition.
    async fn count(&self, partition: PartitionId) -> Result<u64, IdentitiesUnavailable> {
        let arrived = Instant::now();
        let last = Arc::clone(self.counts.lock().entry(partition).or_default());
        let mut last = last.lock().await;
        if let Some((_, count)) = last.filter(|(began, _)| *began > arrived) {
            return Ok(count);
        }

        let began = Instant::now();
        let count = self.page(partition, IdentityPageQuery::default()).await?.total;
        *last = Some((began, count));
        Ok(count)
    }

    /// Spares the logins of a fleet without identities one request each.
    async fn get_without_replica(&self, client_id: &ClientId) -> Result<Option<Identity>, IdentitiesUnavailable> {
        let count = timeout(self.groups.config().claim_deadline, self.count(self.groups.partition_of(client_id)));
        if count.await.map_err(|_| IdentitiesUnavailable)?? == 0 { Ok(None) } else { self.get(client_id).await }
    }

    async fn run(
        &self,
        changes: Vec<(ClientId, IdentityChange)>,
        mode: Mode,
    ) -> Result<Vec<IdentityOutcome>, IdentitiesUnavailable> {
        let mut by_partition = BTreeMap::<PartitionId, Vec<NumberedChange>>::new();
        for (position, change) in changes.into_iter().enumerate() {
            by_partition.entry(self.groups.partition_of(&change.0)).or_default().push((position, change));
        }

        let runs = stream::iter(by_partition).map(|(partition, changes)| self.run_partition(partition, changes, mode));
        let mut outcomes = runs.buffer_unordered(PARTITION_CONCURRENCY).try_concat().await?;
        outcomes.sort_unstable_by_key(|(position, _)| *position);
        Ok(outcomes.into_iter().map(|(_, outcome)| outcome).collect())
    }

    /// Sends one partition's changes in order, in batches of a bounded size.
    async fn run_partition(
        &self,
        partition: PartitionId,
        changes: Vec<NumberedChange>,
        mode: Mode,
    ) -> Result<Vec<(usize, IdentityOutcome)>, IdentitiesUnavailable> {
        let mut changes = changes.into_iter().peekable();
        let mut outcomes = Vec::new();
        while changes.peek().is_some() {
            let mut positions = Vec::new();
            let mut batch = Vec::new();
            let mut bytes = 0;
            while batch.len() < CHANGES_PER_ENTRY_MAX
                && bytes < BATCH_BYTES_MAX
                && let Some((position, change)) = changes.next()
            {
                bytes += postcard::serialized_size(&change).unwrap_or(BATCH_BYTES_MAX);
                positions.push(position);
                batch.push(change);
            }

            let of_batch = match mode {
                Mode::Commit => self.writer.propose(partition, batch).await?,
                Mode::Preview => match self.reader.read(partition, &IdentityQuery::Preview(batch)).await {
                    Some(IdentityReply::Preview(previewed)) => previewed,
                    _ => return Err(IdentitiesUnavailable),
                },
            };
            outcomes.extend(positions.into_iter().zip(of_batch));
        }

        Ok(outcomes)
    }
}

#[async_trait]
impl DeviceIdentities for IdentityClient {
    fn partitions(&self) -> u16 {
        self.groups.topology().partitions
    }

    async fn get(&self, client_id: &ClientId) -> Result<Option<Identity>, IdentitiesUnavailable> {
        match self.reader.read(self.groups.partition_of(client_id), &IdentityQuery::One(client_id.clone())).await {
            Some(IdentityReply::One(identity)) => Ok(identity),
            _ => Err(IdentitiesUnavailable),
        }
    }

    async fn usage(&self, client_id: &ClientId) -> Result<ClientIdUsage, IdentitiesUnavailable> {
        let partition = self.groups.partition_of(client_id);
        match self.reader.read(partition, &IdentityQuery::Usage(client_id.clone())).await {
            Some(IdentityReply::Usage(identity, holder)) => Ok(ClientIdUsage { identity, holder }),
            _ => Err(IdentitiesUnavailable),
        }
    }

    async fn get_before_claim(&self, client_id: &ClientId) -> Result<Option<Identity>, IdentitiesUnavailable> {
        let hosted = self.groups.readable_replica_of(self.groups.partition_of(client_id));
        match hosted.map(|hosted| hosted.replica().read().state.identities.get(client_id).cloned()) {
            None => self.get_without_replica(client_id).await,
            Some(Some(identity)) if !identity.enabled => self.get(client_id).await,
            Some(identity) => Ok(identity),
        }
    }

    async fn get_after_claim(
        &self,
        client_id: &ClientId,
        claim: Epoch,
    ) -> Result<Option<Identity>, IdentitiesUnavailable> {
        match self.reader.read_after_claim(client_id, claim).await {
            Some(IdentityReply::One(identity)) => Ok(identity),
            _ => self.get(client_id).await,
        }
    }

    async fn page(
        &self,
        partition: PartitionId,
        query: IdentityPageQuery,
    ) -> Result<IdentityPage, IdentitiesUnavailable> {
        match self.reader.read(partition, &IdentityQuery::Page(query)).await {
            Some(IdentityReply::Page(page)) => Ok(page),
            _ => Err(IdentitiesUnavailable),
        }
    }

    async fn search(
        &self,
        partition: PartitionId,
        mut query: IdentityPageQuery,
        text: &SearchText,
    ) -> Result<IdentityPage, IdentitiesUnavailable> {
        let mut identities = Vec::new();
        loop {
            let step = IdentityQuery::Search(query.clone(), text.clone());
            let Some(IdentityReply::Search(page, last)) = self.reader.read(partition, &step).await else {
                return Err(IdentitiesUnavailable);
            };

            query.limit -= u32::try_from(page.identities.len()).unwrap_or(u32::MAX).min(query.limit);
            identities.extend(page.identities);

            let Some(last) = last else { return Ok(IdentityPage { identities, ..page }) };
            query.after = last.as_str().to_owned();
            tokio::task::yield_now().await;
        }
    }

    async fn change(
        &self,
        changes: Vec<(ClientId, IdentityChange)>,
    ) -> Result<Vec<IdentityOutcome>, IdentitiesUnavailable> {
        self.run(changes, Mode::Commit).await
    }

    async fn preview(
        &self,
        changes: Vec<(ClientId, IdentityChange)>,
    ) -> Result<Vec<IdentityOutcome>, IdentitiesUnavailable> {
        self.run(changes, Mode::Preview).await
    }
}
