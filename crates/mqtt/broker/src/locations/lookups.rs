//! Reads the locations of one partition's clients in batches. One read is in flight at a time, so a higher load makes
//! the batches larger and the publishers wait longer, but sends no more requests.

use crate::{locations::cache::LocationCache, metrics::Metrics, resources::Resources};
use parking_lot::Mutex;
use rollcall_contracts::{LeaseGate, PresenceStore, StatusError, mutants::Mutant};
use rollcall_presence::Location;
use rollcall_types::{ClientId, PartitionId};
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep},
};

const QUEUED_LOOKUPS_MAX: usize = 32_768;
const BATCH_LOOKUPS_MAX: usize = 4_096;
const BATCH_BYTES_MAX: usize = 256 << 10;
/// A read that the store rejects as overloaded is retried, because sending to all nodes would add to the load.
const BUSY_ATTEMPTS_MAX: usize = 250;
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(20);
/// After a failed read, messages do not wait for lookups until a read succeeds or this time has passed.
const BYPASS_PERIOD: Duration = Duration::from_secs(3);

/// A client is watched once this many messages have needed a lookup within one [`COUNTING_PERIOD`].
const WATCH_THRESHOLD: usize = 3;
const COUNTING_PERIOD: Duration = Duration::from_secs(10);
const COUNTED_CLIENTS_MAX: usize = 65_536;
/// Longer ids are never watched, which bounds the memory of the watches.
const WATCHED_ID_BYTES_MAX: usize = 256;

pub(super) struct LookupRequest {
    client_id: ClientId,
    /// Dropped if the read fails. `None` if no message waits for the result.
    reply: Option<oneshot::Sender<Location>>,
}

pub(super) struct LookupQueue {
    requests: mpsc::Sender<LookupRequest>,
    bypassed_until: Mutex<Option<Instant>>,
}

pub(super) struct PendingLookup {
    client_id: ClientId,
    result: oneshot::Receiver<Location>,
    /// Set if the queue was full.
    unsent: Option<(mpsc::Sender<LookupRequest>, LookupRequest)>,
}

impl LookupQueue {
    pub(super) fn new() -> (Arc<Self>, mpsc::Receiver<LookupRequest>) {
        let (requests, receiver) = mpsc::channel(QUEUED_LOOKUPS_MAX);
        (Arc::new(LookupQueue { requests, bypassed_until: Mutex::default() }), receiver)
    }

    /// Returns `None` while the partition does not respond.
    pub(super) fn submit(&self, client_id: ClientId) -> Option<PendingLookup> {
        let is_bypassed = self.bypassed_until.lock().is_some_and(|until| Instant::now() < until);
        if is_bypassed || (Mutant::QueuedLookupsSkipped.is_on() && self.requests.capacity() < QUEUED_LOOKUPS_MAX) {
            // The message does not wait, but a read is still queued, because its success ends the bypass.
            let _ = self.requests.try_send(LookupRequest { client_id, reply: None });
            Metrics::record_lookups("failed", 1);
            return None;
        }

        let (reply, result) = oneshot::channel();
        let sent = self.requests.try_send(LookupRequest { client_id: client_id.clone(), reply: Some(reply) });

        // If the queue is full, keep the request. `PendingLookup::finish` then waits for capacity.
        let unsent = sent.err().map(|rejected| (self.requests.clone(), rejected.into_inner()));
        Some(PendingLookup { client_id, result, unsent })
    }

    /// Queues a read that only updates the cache.
    pub(super) async fn refresh(&self, client_id: ClientId) {
        let _ = self.requests.send(LookupRequest { client_id, reply: None }).await;
    }
}

impl PendingLookup {
    pub(super) async fn finish(self) -> Option<(ClientId, Location)> {
        if let Some((requests, request)) = self.unsent {
            requests.send(request).await.ok()?;
        }
        Some((self.client_id, self.result.await.ok()?))
    }
}

pub(super) struct LookupWorker {
    partition: PartitionId,
    store: Arc<dyn PresenceStore>,
    lease: Arc<dyn LeaseGate>,
    cache: Arc<LocationCache>,
    queue: Arc<LookupQueue>,
    requests: mpsc::Receiver<LookupRequest>,
    /// Receives the clients that are worth a watch.
    busy_clients: mpsc::Sender<ClientId>,
    counts: HashMap<ClientId, usize>,
    counting_since: Option<Instant>,
}

impl LookupWorker {
    pub(super) fn new(
        resources: &Resources,
        partition: PartitionId,
        cache: &Arc<LocationCache>,
        (queue, requests): (&Arc<LookupQueue>, mpsc::Receiver<LookupRequest>),
        busy_clients: mpsc::Sender<ClientId>,
    ) -> Self {
        LookupWorker {
            partition,
            store: resources.store.clone(),
            lease: resources.lease.clone(),
            cache: cache.clone(),
            queue: queue.clone(),
            requests,
            busy_clients,
            counts: HashMap::new(),
            counting_since: None,
        }
    }

    pub(super) async fn run(mut self) {
        while let Some(first) = self.requests.recv().await {
            let mut bytes = first.client_id.as_str().len();
            let mut batch = vec![first];
            while batch.len() < BATCH_LOOKUPS_MAX
                && bytes < BATCH_BYTES_MAX
                && let Ok(next) = self.requests.try_recv()
            {
                bytes += next.client_id.as_str().len();
                batch.push(next);
            }

            let is_served = self.serve(&mut batch).await;
            *self.queue.bypassed_until.lock() = if is_served { None } else { Some(Instant::now() + BYPASS_PERIOD) };
            if !is_served {
                // Fail the queued lookups too, by dropping them. Otherwise each batch would wait for its own timeout.
                batch.extend(std::iter::from_fn(|| self.requests.try_recv().ok()).take(QUEUED_LOOKUPS_MAX));
                Metrics::record_lookups("failed", awaited_count(&batch));
            }
        }
    }

    /// Reads the locations of a batch of clients and replies to the requests. Returns false if the read failed.
    async fn serve(&mut self, batch: &mut [LookupRequest]) -> bool {
        if self.counting_since.is_none_or(|since| since.elapsed() >= COUNTING_PERIOD) {
            self.counts = HashMap::new();
            self.counting_since = Some(Instant::now());
        }

        // Group the requests by client, so that each client is read once.
        batch.sort_unstable_by(|one, other| one.client_id.cmp(&other.client_id));
        let incarnation = self.lease.serving().unwrap_or_default();
        let awaited = awaited_count(batch);
        let requests_by_client: Vec<_> = batch.chunk_by_mut(|one, other| one.client_id == other.client_id).collect();

        let mut ids = Vec::new();
        let mut versions = Vec::new();
        for requests in &requests_by_client {
            let client_id = &requests[0].client_id;
            if Mutant::LocationCachedWithoutWatch.is_on() {
                self.cache.insert(client_id.clone(), incarnation);
            }

            // Only a watched client has a cache version. The lookups of other clients count toward a watch.
            let version = self.cache.version(client_id, incarnation);
            if version.is_none() {
                self.count(client_id, awaited_count(requests));
            }

            ids.push(client_id.clone());
            versions.push(version);
        }

        let Some(locations) = self.read(&ids).await else { return false };
        Metrics::record_lookups("ok", awaited);
        for ((requests, version), location) in requests_by_client.into_iter().zip(versions).zip(locations) {
            if let Some(version) = version {
                self.cache.store(&requests[0].client_id, version, location);
            }
            for reply in requests.iter_mut().filter_map(|request| request.reply.take()) {
                let _ = reply.send(location);
            }
        }

        true
    }

    async fn read(&self, ids: &[ClientId]) -> Option<Vec<Location>> {
        for _ in 0..BUSY_ATTEMPTS_MAX {
            match self.store.locate(self.partition, ids.to_vec()).await {
                Err(StatusError::Busy) => sleep(BUSY_RETRY_DELAY).await,
                result => return result.ok().filter(|locations| locations.len() == ids.len()),
            }
        }
        None
    }

    /// Requests a watch when the client reaches the threshold. If that fails, the next period requests it again.
    fn count(&mut self, client_id: &ClientId, messages: usize) {
        if client_id.as_str().len() > WATCHED_ID_BYTES_MAX {
            return;
        }

        if self.counts.len() >= COUNTED_CLIENTS_MAX {
            self.counts.clear();
        }

        let count = self.counts.entry(client_id.clone()).or_default();
        if *count < WATCH_THRESHOLD && *count + messages >= WATCH_THRESHOLD {
            let _ = self.busy_clients.try_send(client_id.clone());
        }

        *count += messages;
    }
}

fn awaited_count(requests: &[LookupRequest]) -> usize {
    requests.iter().filter(|request| request.reply.is_some()).count()
}
