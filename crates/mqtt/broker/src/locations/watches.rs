//! Adds and removes this node's watches on one partition's clients.
//!
//! A cache entry exists only while its watch does: it is inserted after the watch is committed, and removed before the
//! watch's removal is proposed. Safety therefore does not depend on a clock.

use crate::{
    locations::{cache::LocationCache, lookups::LookupQueue},
    metrics::Metrics,
    resources::Resources,
};
use rollcall_contracts::{LeaseGate, PresenceStore};
use rollcall_presence::WatchChange;
use rollcall_types::{ClientId, PartitionId};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, sleep_until},
};

const QUEUED_CLIENTS_MAX: usize = 16_384;
const CLIENTS_PER_CHANGE_MAX: usize = 1_024;
/// Limits the rate of log entries, which compete with claims.
const CHANGE_INTERVAL: Duration = Duration::from_millis(50);
/// A watch ends after a whole interval without a message.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Watcher {
    partition: PartitionId,
    store: Arc<dyn PresenceStore>,
    lease: Arc<dyn LeaseGate>,
    cache: Arc<LocationCache>,
    lookups: Arc<LookupQueue>,
    busy_clients: mpsc::Receiver<ClientId>,
    /// Includes the clients whose last change failed.
    watched: BTreeSet<ClientId>,
    watches_max: usize,
}

impl Watcher {
    /// Also returns the queue of the clients to watch.
    pub(super) fn new(
        resources: &Resources,
        partition: PartitionId,
        cache: &Arc<LocationCache>,
        lookups: &Arc<LookupQueue>,
        watches_max: usize,
    ) -> (Self, mpsc::Sender<ClientId>) {
        let (sender, busy_clients) = mpsc::channel(QUEUED_CLIENTS_MAX);
        let watcher = Watcher {
            partition,
            store: resources.store.clone(),
            lease: resources.lease.clone(),
            cache: cache.clone(),
            lookups: lookups.clone(),
            busy_clients,
            watched: BTreeSet::new(),
            watches_max,
        };

        (watcher, sender)
    }

    pub(super) async fn run(mut self) {
        let mut next_sweep = Instant::now();
        loop {
            let before = self.watched.len();
            let mut busy = Vec::new();
            tokio::select! {
                biased;
                () = sleep_until(next_sweep), if before > 0 => {
                    self.sweep().await;
                    next_sweep = Instant::now() + SWEEP_INTERVAL;
                }
                received = self.busy_clients.recv_many(&mut busy, CLIENTS_PER_CHANGE_MAX) => {
                    if received == 0 {
                        return;
                    }

                    if before == 0 {
                        next_sweep = Instant::now() + SWEEP_INTERVAL;
                    }

                    self.watch(busy).await;
                }
            }

            Metrics::record_watches(before, self.watched.len());
            sleep(CHANGE_INTERVAL).await;
        }
    }

    async fn watch(&mut self, mut clients: Vec<ClientId>) {
        clients.truncate(self.watches_max.saturating_sub(self.watched.len()));
        let Some(incarnation) = self.lease.serving().filter(|_| !clients.is_empty()) else { return };

        self.watched.extend(clients.iter().cloned());
        if self.store.change_watches(self.partition, incarnation, WatchChange::Add(clients.clone())).await {
            for client_id in clients {
                self.cache.insert(client_id.clone(), incarnation);
                self.lookups.refresh(client_id).await;
            }
        }
    }

    /// Ends the unused watches. Reads the other locations again, because a disconnect is not reported to watchers.
    async fn sweep(&mut self) {
        let mut unused = Vec::new();
        for client_id in &self.watched {
            match self.cache.retain_if_used(client_id) {
                true => self.lookups.refresh(client_id.clone()).await,
                false => unused.push(client_id.clone()),
            }
        }

        let Some(incarnation) = self.lease.serving() else { return };
        for clients in unused.chunks(CLIENTS_PER_CHANGE_MAX) {
            if !self.store.change_watches(self.partition, incarnation, WatchChange::Remove(clients.to_vec())).await {
                return;
            }
            for client_id in clients {
                self.watched.remove(client_id);
            }
        }
    }
}
