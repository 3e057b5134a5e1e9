//! The connection registry. It has one entry per client id on this node, with the connection that holds the claim, its
//! session and the queue of waiting CONNECTs.
//!
//! A *claim* gives a client id to one connection. Each new claim has a higher *epoch*, and ends the earlier ones.
//!
//! No code in this module blocks, calls other components or wakes a task while it holds a lock.

use crate::{
    client_session::ClientSession,
    connection::{Connection, recent_activity::RecentActivity, reply_listeners::ReplyListeners},
};
use parking_lot::Mutex;
use rollcall_types::{ClientId, Epoch};
use std::hash::BuildHasher as _;
use std::{
    collections::{HashMap, VecDeque, hash_map::RandomState},
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};
use tokio::sync::oneshot;

/// Number of separately locked maps that the client ids are distributed over.
const SHARDS: usize = 32;

/// Maps each client id to its connection, session and waiting CONNECTs.
#[derive(Debug)]
pub(crate) struct Registry {
    shards: Vec<Mutex<HashMap<ClientId, Slot>>>,
    hasher: RandomState,
    online: AtomicUsize,
    next_number: AtomicU64,
    /// Collects the connects, publishes and closes for the monitoring of fleets (named groups of devices).
    pub(crate) activity: RecentActivity,
    pub(crate) reply_listeners: ReplyListeners,
}

#[derive(Debug, Default)]
struct Slot {
    connection: Option<Arc<Connection>>,
    session: Option<Arc<ClientSession>>,
    connect_queue: Option<Box<ConnectQueue>>,
}

/// Too many CONNECTs are queued for one client id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ConnectQueueFull;

/// The result of looking up the connection of an ended claim.
#[derive(Debug)]
pub(crate) enum EndedClaimLookup {
    /// This local connection holds the claim or an earlier one.
    Found(Arc<Connection>),
    /// The claim's end was recorded because its CONNECT may still be in progress. That CONNECT will fail when it
    /// registers its connection.
    Recorded,
    /// This node has no connection or CONNECT for the claim.
    NotFound,
}

impl Slot {
    fn is_empty(&self) -> bool {
        self.connection.is_none() && self.session.is_none() && self.connect_queue.is_none()
    }
}

impl Registry {
    pub(crate) fn new() -> Self {
        Registry {
            shards: (0..SHARDS).map(|_| Mutex::default()).collect(),
            hasher: RandomState::new(),
            online: AtomicUsize::new(0),
            next_number: AtomicU64::new(0),
            activity: RecentActivity::default(),
            reply_listeners: ReplyListeners::default(),
        }
    }

    /// Returns a unique number for a connection or session.
    pub(crate) fn next_number(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::Relaxed)
    }

    fn shard(&self, client_id: &ClientId) -> &Mutex<HashMap<ClientId, Slot>> {
        let hash = usize::try_from(self.hasher.hash_one(client_id) % SHARDS as u64).unwrap_or(0);
        &self.shards[hash]
    }

    /// Returns the number of client ids that have a connection on this node.
    pub(crate) fn online_count(&self) -> usize {
        self.online.load(Ordering::SeqCst)
    }

    /// Acquires the lock that serializes the CONNECTs of one client id. Dropping the future cancels the wait.
    pub(crate) async fn acquire_connect_lock(
        self: &Arc<Self>,
        client_id: &ClientId,
        waiters_max: usize,
    ) -> Result<ConnectLock, ConnectQueueFull> {
        loop {
            let lock_receiver = {
                let mut shard = self.shard(client_id).lock();
                let slot = shard.entry(client_id.clone()).or_default();

                // The queue exists exactly while a CONNECT holds the lock, so creating it takes the lock.
                match &mut slot.connect_queue {
                    None => {
                        slot.connect_queue = Some(Box::default());
                        return Ok(ConnectLock::new(self.clone(), client_id.clone()));
                    }
                    Some(queue) => {
                        queue.waiting.retain(|sender| !sender.is_closed());
                        if queue.waiting.len() >= waiters_max {
                            return Err(ConnectQueueFull);
                        }

                        let (sender, lock_receiver) = oneshot::channel();
                        queue.waiting.push_back(sender);
                        lock_receiver
                    }
                }
            };

            if let Ok(lock) = lock_receiver.await {
                return Ok(lock);
            }
            // The sender is never dropped without sending the lock. If it were, the loop would queue again.
        }
    }

    /// Passes the connect lock to the next waiting CONNECT, or removes the queue if it is empty.
    pub(crate) fn release_connect_lock(self: &Arc<Self>, client_id: &ClientId) {
        let next_waiter = {
            let mut shard = self.shard(client_id).lock();
            let Some(slot) = shard.get_mut(client_id) else { return };
            let Some(queue) = &mut slot.connect_queue else { return };

            // The recorded epoch concerned only the CONNECT that has held the lock until now.
            queue.ended_epoch = None;

            let next_waiter = queue.waiting.pop_front();
            if next_waiter.is_none() {
                slot.connect_queue = None;
                if slot.is_empty() {
                    shard.remove(client_id);
                }
            }

            next_waiter
        };

        if let Some(next_waiter) = next_waiter {
            // If the receiver is gone, the error contains the lock, and dropping it passes the lock to the next waiter.
            drop(next_waiter.send(ConnectLock::new(self.clone(), client_id.clone())));
        }
    }

    /// Registers a connection and returns the one that it replaces. The limit on connected client ids does not apply to
    /// a takeover.
    pub(crate) fn register(
        &self,
        connection: &Arc<Connection>,
        connections_max: usize,
    ) -> Result<Option<Arc<Connection>>, RegisterError> {
        let mut shard = self.shard(&connection.client_id).lock();
        let slot = shard.entry(connection.client_id.clone()).or_default();

        // While this CONNECT waited, its claim may have ended, or a later claim may have been registered.
        let ended_epoch = slot.connect_queue.as_ref().and_then(|queue| queue.ended_epoch);
        let has_ended = ended_epoch.is_some_and(|ended| ended >= connection.epoch);
        let is_superseded = slot.connection.as_ref().is_some_and(|current| current.epoch >= connection.epoch);
        if has_ended || is_superseded {
            return Err(RegisterError::AlreadyEnded);
        }

        // A takeover on this node leaves the number of connections unchanged.
        if slot.connection.is_none() {
            let increment_below_max = |online: usize| if online < connections_max { Some(online + 1) } else { None };
            self.online
                .try_update(Ordering::SeqCst, Ordering::SeqCst, increment_below_max)
                .map_err(|_| RegisterError::LimitReached)?;
        }

        self.activity.record_connect(connection);
        Ok(slot.connection.replace(connection.clone()))
    }

    /// Removes the connection from the registry, unless a newer connection has replaced it.
    pub(crate) fn unregister(&self, connection: &Arc<Connection>) {
        let mut shard = self.shard(&connection.client_id).lock();
        let Some(slot) = shard.get_mut(&connection.client_id) else { return };
        if slot.connection.as_ref().is_some_and(|present| present.epoch == connection.epoch) {
            slot.connection = None;
            self.online.fetch_sub(1, Ordering::SeqCst);
            // Tell the monitoring of fleets that the state of this client has changed.
            self.activity.mark_changed(&connection.client_id);
            if slot.is_empty() {
                shard.remove(&connection.client_id);
            }
        }
    }

    pub(crate) fn session(&self, client_id: &ClientId) -> Option<Arc<ClientSession>> {
        self.shard(client_id).lock().get(client_id)?.session.clone()
    }

    /// Stores a session under its client id and returns the session that it replaces.
    pub(crate) fn put_session(&self, session: &Arc<ClientSession>) -> Option<Arc<ClientSession>> {
        let mut shard = self.shard(&session.client_id).lock();
        shard.entry(session.client_id.clone()).or_default().session.replace(session.clone())
    }

    /// Removes the session from the registry, unless another session has replaced it.
    pub(crate) fn remove_session(&self, session: &ClientSession) {
        let mut shard = self.shard(&session.client_id).lock();
        let Some(slot) = shard.get_mut(&session.client_id) else { return };
        if slot.session.as_ref().is_some_and(|present| present.number == session.number) {
            slot.session = None;
            if slot.is_empty() {
                shard.remove(&session.client_id);
            }
        }
    }

    /// Called when the claim of this epoch, and every earlier one, has ended. Returns `Found` with the local connection
    /// that holds one of these claims. Otherwise returns `Recorded` if a CONNECT in progress may hold one.
    pub(crate) fn record_claim_end(&self, client_id: &ClientId, epoch: Epoch) -> EndedClaimLookup {
        let mut shard = self.shard(client_id).lock();
        let Some(slot) = shard.get_mut(client_id) else { return EndedClaimLookup::NotFound };
        let ended_connection = slot.connection.as_ref().filter(|connection| connection.epoch <= epoch);

        // If no registered connection holds exactly this claim, it may belong to the CONNECT in progress. Record the
        // epoch, so that this CONNECT fails when it registers.
        let is_claim_registered = ended_connection.is_some_and(|connection| connection.epoch == epoch);
        if !is_claim_registered && let Some(queue) = &mut slot.connect_queue {
            queue.ended_epoch = queue.ended_epoch.max(Some(epoch));

            // If a connection with an earlier epoch is still registered, it has ended too, and is returned below.
            if ended_connection.is_none() {
                return EndedClaimLookup::Recorded;
            }
        }

        match ended_connection {
            Some(connection) => EndedClaimLookup::Found(connection.clone()),
            None => EndedClaimLookup::NotFound,
        }
    }

    /// Returns the epoch of the client's connection, and whether a CONNECT is in progress.
    pub(crate) fn slot_status(&self, client_id: &ClientId) -> (Option<Epoch>, bool) {
        let shard = self.shard(client_id).lock();
        match shard.get(client_id) {
            None => (None, false),
            Some(slot) => (slot.connection.as_ref().map(|present| present.epoch), slot.connect_queue.is_some()),
        }
    }

    pub(crate) fn connection_of(&self, client_id: &ClientId) -> Option<Arc<Connection>> {
        self.shard(client_id).lock().get(client_id).and_then(|slot| slot.connection.clone())
    }

    /// Returns the client ids that have a connection or a CONNECT in progress.
    pub(crate) fn active_client_ids(&self) -> Vec<ClientId> {
        let is_active = |slot: &Slot| slot.connection.is_some() || slot.connect_queue.is_some();
        let mut all = Vec::with_capacity(self.online_count());
        for shard in &self.shards {
            all.extend(shard.lock().iter().filter(|(_, slot)| is_active(slot)).map(|(id, _)| id.clone()));
        }
        all
    }

    pub(crate) fn shard_count(&self) -> usize {
        self.shards.len()
    }

    /// Returns the connections of one shard. A caller that visits all connections can yield between shards.
    pub(crate) fn connections_in(&self, shard: usize) -> Vec<Arc<Connection>> {
        self.shards[shard].lock().values().filter_map(|slot| slot.connection.clone()).collect()
    }

    /// Returns a snapshot of all registered connections.
    pub(crate) fn connections(&self) -> Vec<Arc<Connection>> {
        let mut all = Vec::with_capacity(self.online_count());
        for shard in &self.shards {
            all.extend(shard.lock().values().filter_map(|slot| slot.connection.clone()));
        }
        all
    }
}

/// The exclusive right to claim one client id on this node. Dropping it passes the lock to the next waiting CONNECT.
#[derive(Debug)]
pub(crate) struct ConnectLock {
    registry: Arc<Registry>,
    client_id: ClientId,
}

/// The state of a client id while a CONNECT is in progress.
#[derive(Debug, Default)]
pub(crate) struct ConnectQueue {
    /// The waiting CONNECTs in arrival order. A cancelled waiter drops the lock, which passes it to the next one.
    pub(crate) waiting: VecDeque<oneshot::Sender<ConnectLock>>,
    /// The highest epoch that ended while the current CONNECT was in progress.
    pub(crate) ended_epoch: Option<Epoch>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RegisterError {
    /// The connection's claim ended before it was registered.
    AlreadyEnded,
    /// This node's connection limit is reached.
    LimitReached,
}

impl ConnectLock {
    pub(crate) fn new(registry: Arc<Registry>, client_id: ClientId) -> Self {
        ConnectLock { registry, client_id }
    }

    /// Registers the connection, subject to the connection limit, and returns the one that it replaces.
    pub(crate) fn register(
        &self,
        connection: &Arc<Connection>,
        connections_max: usize,
    ) -> Result<Option<Arc<Connection>>, RegisterError> {
        self.registry.register(connection, connections_max)
    }
}

impl Drop for ConnectLock {
    fn drop(&mut self) {
        self.registry.release_connect_lock(&self.client_id);
    }
}
