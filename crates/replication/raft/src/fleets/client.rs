//! Implements [`Fleets`] by combining the replies of all partitions.

use super::{
    definitions::CompiledDefinitions,
    outages::Outages,
    reads::FleetReader,
    roll_call,
    scans::Scanner,
    wire::{Query, Reply, Request},
    writes,
};
use crate::{
    backup::state_reads::GroupStateReader,
    clock::{boot_time, wall_clock},
    config::BATCH_BYTES_MAX,
    groups::Groups,
    opaque::Opaque,
    payload,
    reads::reader::Reader,
};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::{BoxFuture, try_join_all};
use rollcall_contracts::{FleetError, Fleets};
use rollcall_fleets::{
    Alert, AlertQuery, ClientFleets, DEVICES_PER_STEP, Definitions, DeviceQuery, FleetCommand, FleetCounts,
    FleetOutcome, FleetSummaries, FleetSummary, ListedDevice, Page, Retirement, RollCall, RollCallQuery, Selector,
};
use rollcall_types::{ClientId, GroupId, PartitionId};
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

/// A read starts no new attempt after this time. It outlasts an election.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const READ_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Maximum number of clients whose fleets one request reads at the same time.
const MEMBERSHIP_CONCURRENCY: usize = 64;

pub struct FleetClient {
    pub(super) groups: Opaque<Arc<Groups>>,
    pub(super) compiled: CompiledDefinitions,
    pub(super) outages: Outages,
    pub(super) reader: Opaque<FleetReader>,
    cluster: Opaque<Arc<GroupStateReader>>,
    stopping: AtomicBool,
}

impl FleetClient {
    pub(crate) fn new(groups: Arc<Groups>, reader: Arc<Reader>, cluster: Arc<GroupStateReader>) -> Self {
        FleetClient {
            reader: Opaque::new(FleetReader { groups: Arc::clone(&groups), reader, scanner: Scanner::default() }),
            groups: Opaque::new(groups),
            compiled: CompiledDefinitions::new(),
            outages: Outages::default(),
            cluster: Opaque::new(cluster),
            stopping: AtomicBool::new(false),
        }
    }

    /// Subscribes to the definitions in this node's replica of the cluster state.
    #[must_use]
    pub fn definitions(&self) -> watch::Receiver<Arc<Definitions>> {
        self.compiled.subscribe()
    }

    /// Commits a command on the partition's leader. After an error it may or may not have been applied.
    pub fn propose(&self, partition: PartitionId, command: FleetCommand) -> BoxFuture<'_, Result<(), FleetError>> {
        Box::pin(async move { writes::propose(&self.groups, partition, command).await.map(|_| ()) })
    }

    /// Returns the command that gives alerts their details.
    #[must_use]
    pub fn details_command(&self) -> FleetCommand {
        FleetCommand::EnableDetails { console_url: self.groups.config().console_url.as_str().into() }
    }

    /// Handles a peer's request locally. It is never forwarded, so it cannot loop between nodes.
    pub(crate) async fn handle_peer_request(&self, group: GroupId, request: &[u8]) -> Result<Bytes, String> {
        let partition = group.as_partition().ok_or("only a partition has fleets")?;
        let request: Request = payload::decode(request).map_err(|error| error.to_string())?;
        let reply = match request {
            Request::Read { revision, query } => self.reader.read_local(partition, revision, &query).await,
            Request::Propose(command) => writes::propose_local(&self.groups, partition, command).await,
            Request::IsSettled => Reply::Settled(!self.is_stopping() && self.outages.is_settled(group, boot_time())),
        };

        payload::encode(&reply).map(Bytes::from).map_err(|error| error.to_string())
    }

    /// Records that this process will accept no more clients.
    pub fn record_stopping(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    pub(super) fn current(&self) -> Arc<Definitions> {
        self.compiled.current(&self.groups)
    }

    pub(super) fn partitions(&self) -> Vec<PartitionId> {
        (0..self.groups.topology().partitions).map(PartitionId).collect()
    }

    /// Only traversals that start on one node in one millisecond get the same id, and they can share their scans.
    fn new_traversal_id(&self) -> u64 {
        wall_clock().0 ^ self.groups.me().0.reverse_bits()
    }

    /// Waits until this node has the definitions that any node has acknowledged.
    async fn catch_up(&self) -> Result<(), FleetError> {
        self.groups.check_queries_allowed()?;
        self.cluster.catch_up_with_cluster().await?;
        Ok(())
    }

    /// Returns a reply from each partition concerned, all under the same definitions. Without fleets, it returns none.
    async fn gather(&self, query: Query) -> Result<Vec<Reply>, FleetError> {
        let deadline = Instant::now() + READ_TIMEOUT;
        let partitions = match &query {
            Query::Client(client_id) => vec![self.groups.partition_of(client_id)],
            _ => self.partitions(),
        };

        loop {
            let definitions = self.current();
            if query.fleet().is_some_and(|fleet| definitions.fleet(fleet).is_none()) {
                return Err(FleetError::UnknownFleet);
            }

            if definitions.fleets.is_empty() {
                return Ok(Vec::new());
            }

            let read = |partition: PartitionId| self.reader.read(partition, definitions.revision, &query);
            let reads: Vec<_> = partitions.iter().copied().map(read).collect();
            let replies = try_join_all(reads).await;
            if replies.is_ok() || Instant::now() >= deadline {
                return replies;
            }

            sleep(READ_RETRY_DELAY).await;
        }
    }

    pub(super) async fn sum(&self, fleet: Option<String>) -> Result<FleetSummaries, FleetError> {
        let replies = self.gather(Query::Summaries(fleet)).await?;
        let mut parts =
            replies.into_iter().filter_map(|reply| if let Reply::Summaries(part) = reply { Some(part) } else { None });
        let first = parts.next().unwrap_or_default();
        parts.try_fold(first, |sum, part| sum.plus(&part)).ok_or(FleetError::Backfilling)
    }

    async fn read_client(&self, client_id: &ClientId) -> Result<ClientFleets, FleetError> {
        match self.gather(Query::Client(client_id.clone())).await?.pop() {
            Some(Reply::Client(found)) => Ok(found),
            _ => Ok(ClientFleets::default()),
        }
    }

    /// Boxed, so that the futures of a batch have a single lifetime.
    fn is_member<'a>(
        &'a self,
        fleets: &BTreeSet<String>,
        client_id: &'a ClientId,
        user: Option<&str>,
    ) -> BoxFuture<'a, Result<bool, FleetError>> {
        let definitions = self.current();
        let candidates: Vec<String> = definitions
            .fleets
            .iter()
            .filter(|fleet| fleets.contains(&fleet.name))
            .filter(|fleet| user.is_none() || fleet.selector.matches_client(client_id.as_str(), user))
            .map(|fleet| fleet.name.clone())
            .collect();

        Box::pin(async move {
            // Most events of a stream are about other fleets, and need no read.
            if candidates.is_empty() {
                return Ok(false);
            }
            let found = self.read_client(client_id).await?;
            Ok(found.fleets.iter().any(|name| candidates.contains(name)))
        })
    }

    async fn retire_in(&self, partition: PartitionId, fleet: &str, devices: &Retirement) -> Result<u64, FleetError> {
        let mut retired = 0;
        let mut after = None;
        let mut listed = Vec::new();
        if let Retirement::Listed(client_ids) = devices {
            listed.extend(client_ids.iter().filter(|id| self.groups.partition_of(id) == partition).cloned());
        }

        loop {
            let fleet = fleet.to_owned();
            let command = match devices {
                Retirement::Listed(_) if listed.is_empty() => return Ok(retired),
                Retirement::Listed(_) => FleetCommand::Retire { fleet, client_ids: take_batch(&mut listed) },
                Retirement::OfflineForMs(ms) => FleetCommand::RetireOffline { fleet, for_ms: *ms, after: after.take() },
            };

            if let FleetOutcome::Retired { count, next } = writes::propose(&self.groups, partition, command).await? {
                retired += count;
                after = next;
            }

            if after.is_none() && listed.is_empty() {
                return Ok(retired);
            }
        }
    }
}

fn take_batch(client_ids: &mut Vec<ClientId>) -> Vec<ClientId> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while batch.len() < DEVICES_PER_STEP
        && bytes < BATCH_BYTES_MAX
        && let Some(client_id) = client_ids.pop()
    {
        bytes += client_id.as_str().len();
        batch.push(client_id);
    }

    batch
}

#[async_trait]
impl Fleets for FleetClient {
    fn has_fleets(&self) -> bool {
        !self.current().fleets.is_empty()
    }

    async fn summaries(&self) -> Result<FleetSummaries, FleetError> {
        self.catch_up().await?;
        self.sum(None).await
    }

    async fn summary(&self, fleet: &str) -> Result<FleetSummary, FleetError> {
        self.catch_up().await?;
        self.sum(Some(fleet.to_owned())).await?.fleets.remove(fleet).ok_or(FleetError::UnknownFleet)
    }

    async fn count_union(&self, fleets: &BTreeSet<String>) -> Result<FleetCounts, FleetError> {
        self.catch_up().await?;

        let mut sum = FleetCounts::default();
        for reply in self.gather(Query::Union(fleets.clone())).await? {
            if let Reply::Union(part) = reply {
                sum.online += part.online;
                sum.offline += part.offline;
                sum.never_connected += part.never_connected;
            }
        }

        Ok(sum)
    }

    async fn devices(&self, query: DeviceQuery) -> Result<Page<ListedDevice>, FleetError> {
        self.catch_up().await?;
        let mut page = Page::<ListedDevice>::for_merging(query.after.as_ref(), query.limit, self.new_traversal_id());
        for reply in self.gather(Query::Devices(query)).await? {
            if let Reply::Devices(part) = reply {
                page.merge(part);
            }
        }

        Ok(page)
    }

    async fn roll_call(&self, query: RollCallQuery) -> Result<RollCall, FleetError> {
        self.catch_up().await?;

        let deadline = Instant::now() + READ_TIMEOUT;
        loop {
            let definitions = self.current();
            if query.fleet().is_some_and(|fleet| definitions.fleet(fleet).is_none()) {
                return Err(FleetError::UnknownFleet);
            }

            let found = roll_call::read(&self.reader, definitions.revision, &query).await;
            if found.is_ok() || Instant::now() >= deadline {
                return found;
            }

            sleep(READ_RETRY_DELAY).await;
        }
    }

    async fn users_with_devices(&self) -> Result<BTreeSet<String>, FleetError> {
        self.catch_up().await?;

        let deadline = Instant::now() + READ_TIMEOUT;
        loop {
            let found = roll_call::read_users(&self.reader).await;
            if found.is_ok() || Instant::now() >= deadline {
                return found;
            }

            sleep(READ_RETRY_DELAY).await;
        }
    }

    async fn alerts(&self, query: AlertQuery) -> Result<Page<Alert>, FleetError> {
        self.catch_up().await?;
        let mut page = Page::<Alert>::for_merging(query.after.as_ref(), query.limit, self.new_traversal_id());
        for reply in self.gather(Query::Alerts(query)).await? {
            if let Reply::Alerts(part) = reply {
                page.merge(part);
            }
        }

        Ok(page)
    }

    async fn of_client(&self, client_id: &ClientId) -> Result<ClientFleets, FleetError> {
        self.catch_up().await?;
        self.read_client(client_id).await
    }

    async fn are_members(
        &self,
        fleets: &BTreeSet<String>,
        clients: &[(&ClientId, Option<&str>)],
    ) -> Result<Vec<bool>, FleetError> {
        self.catch_up().await?;
        let mut results = Vec::with_capacity(clients.len());
        for chunk in clients.chunks(MEMBERSHIP_CONCURRENCY) {
            let reads: Vec<_> =
                chunk.iter().map(|&(client_id, user)| self.is_member(fleets, client_id, user)).collect();
            results.extend(try_join_all(reads).await?);
        }

        Ok(results)
    }

    async fn unmatched(&self, fleet: &str, selector: Option<Selector>) -> Result<Selector, FleetError> {
        self.catch_up().await?;

        let own = self.current().fleet(fleet).ok_or(FleetError::UnknownFleet)?.selector.clone();
        let mut rest = selector.unwrap_or(own);
        for reply in self.gather(Query::Unmatched(fleet.to_owned(), rest.clone())).await? {
            if let Reply::Unmatched(part) = reply {
                rest.client_ids.retain(|pattern| part.client_ids.contains(pattern));
                rest.users.retain(|pattern| part.users.contains(pattern));
                rest.properties.retain(|property| part.properties.contains(property));
            }
        }

        Ok(rest)
    }

    async fn retire(&self, fleet: &str, devices: Retirement) -> Result<u64, FleetError> {
        // No partition may still use an earlier selector.
        self.summary(fleet).await?;
        let retire = |partition: PartitionId| self.retire_in(partition, fleet, &devices);
        let changes: Vec<_> = self.partitions().into_iter().map(retire).collect();
        Ok(try_join_all(changes).await?.into_iter().sum())
    }

    async fn retire_client(&self, client_id: &ClientId) -> Result<(), FleetError> {
        self.propose(self.groups.partition_of(client_id), FleetCommand::RetireClient(client_id.clone())).await
    }

    async fn forget_client(&self, client_id: &ClientId) -> Result<(), FleetError> {
        self.propose(self.groups.partition_of(client_id), FleetCommand::ForgetClient(client_id.clone())).await
    }
}
