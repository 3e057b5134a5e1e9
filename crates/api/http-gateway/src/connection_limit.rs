//! Limits the connections of one port. A full port evicts the connection that has been idle the longest.

use crate::call_limit::with_reserve;
use parking_lot::Mutex;
use rollcall_quota::{FileBudget, FileCharge, SocketKind};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    ops::Bound,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::Notify;

/// How long a client of a full port has to send its first byte.
const SILENT_GRACE: Duration = Duration::from_millis(50);
/// How long a client of a full port has to send a request. Without it, active clients would evict each other.
const REQUEST_GRACE: Duration = Duration::from_millis(500);
const EVICTION_RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// Device calls cannot hold this fraction of a port's connections, except for their reserve.
const UNHELD_DIVISOR: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Silent,
    /// In the TLS handshake or the head of the first request.
    Starting,
    KeepAlive,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Shortage {
    /// The listener has stopped accepting. New connections can wait in the backlog.
    Slots,
    /// An accepted socket exceeds the budget, so it cannot wait.
    Files,
}

impl Phase {
    /// The newest connection gets the longer grace, because there may be no client waiting behind it.
    fn grace(self, shortage: Shortage, is_newest: bool) -> Duration {
        match (self, shortage) {
            (Phase::Silent | Phase::KeepAlive, Shortage::Files) => Duration::ZERO,
            (Phase::Silent, Shortage::Slots) if !is_newest => SILENT_GRACE,
            (Phase::Starting, _) | (_, Shortage::Slots) => REQUEST_GRACE,
        }
    }
}

/// Shared by the workers of a port.
pub(crate) struct ConnectionLimit {
    files: Arc<FileBudget>,
    kind: SocketKind,
    /// The number of connections at which the listener stops accepting.
    slots: usize,
    state: Mutex<State>,
}

/// When a connection became idle, and its id.
type IdleKey = (Instant, u64);

#[derive(Default)]
struct State {
    open: usize,
    /// The connections that wait for a device call.
    held: usize,
    last_id: u64,
    /// Has every idle connection. Requests leave their entry outdated, and an eviction corrects those that it meets.
    idle: BTreeMap<IdleKey, Arc<Eviction>>,
}

#[derive(Default)]
struct Eviction {
    requested: Notify,
    cause: Mutex<Option<Shortage>>,
    /// Never locked before the port's state.
    activity: Mutex<Activity>,
}

#[derive(Default)]
struct Activity {
    /// Since when the connection has been idle. `None` while it is busy.
    idle: Option<(Instant, Phase)>,
    /// The time in its [`IdleKey`], if it has an entry.
    listed_at: Option<Instant>,
}

impl State {
    /// Asks the longest-idle connection to close. Returns false if none may be evicted.
    fn evict(&mut self, shortage: Shortage) -> bool {
        let now = Instant::now();
        let last_id = self.last_id;
        let mut after = Bound::<IdleKey>::Unbounded;
        let must_stay = |(listed_at, id): IdleKey, activity: &Activity| {
            activity
                .idle
                .is_some_and(|(since, phase)| since == listed_at && since + phase.grace(shortage, id == last_id) > now)
        };

        loop {
            // Later entries are of connections that became idle during this search.
            let mut entries = self.idle.range((after, Bound::Unbounded)).take_while(|(key, _)| key.0 <= now);
            let found = entries.find(|(key, eviction)| !must_stay(**key, &eviction.activity.lock()));
            let Some((key, eviction)) = found.map(|(key, eviction)| (*key, Arc::clone(eviction))) else { return false };
            after = Bound::Excluded(key);
            self.idle.remove(&key);

            let mut activity = eviction.activity.lock();
            activity.listed_at = None;

            let Some((since, _)) = activity.idle else { continue };
            if since == key.0 && !must_stay(key, &activity) {
                *eviction.cause.lock() = Some(shortage);
                eviction.requested.notify_one();
                return true;
            }

            activity.listed_at = Some(since);
            self.idle.insert((since, key.1), Arc::clone(&eviction));
        }
    }
}

impl ConnectionLimit {
    pub(crate) fn new(files: Arc<FileBudget>, kind: SocketKind, slots: usize) -> Self {
        ConnectionLimit { files, kind, slots, state: Mutex::default() }
    }

    /// Counts a new connection. Returns `None` if no file is free and no connection may be evicted.
    pub(crate) fn admit(self: &Arc<Self>) -> Option<Rc<Connection>> {
        let mut state = self.state.lock();
        let charge = match self.files.try_charge(self.kind) {
            Some(charge) => charge,
            None if state.evict(Shortage::Files) => self.files.charge(self.kind),
            None => return None,
        };

        state.open += 1;
        state.last_id += 1;

        let connection = Connection {
            limit: Arc::clone(self),
            id: state.last_id,
            phase: Cell::new(Phase::Silent),
            idle_since: Cell::new(Instant::now()),
            busy_guards: Cell::new(0),
            eviction: Arc::default(),
            has_progressed: Cell::new(false),
            is_input_closed: Cell::new(false),
            input_closed: Notify::new(),
            charge: RefCell::new(Some(charge)),
        };

        drop(state);
        connection.mark_idle();
        Some(Rc::new(connection))
    }
}

/// One connection, counted until it is released or dropped.
pub(crate) struct Connection {
    limit: Arc<ConnectionLimit>,
    id: u64,
    phase: Cell<Phase>,
    idle_since: Cell<Instant>,
    busy_guards: Cell<usize>,
    eviction: Arc<Eviction>,
    has_progressed: Cell<bool>,
    is_input_closed: Cell<bool>,
    input_closed: Notify,
    /// `None` once the connection is released.
    charge: RefCell<Option<FileCharge>>,
}

/// Protects a connection from eviction until it is dropped.
pub(crate) struct BusyGuard(Rc<Connection>);

/// Counts a connection as held by a device call until it is dropped.
pub(crate) struct Hold(Arc<ConnectionLimit>);

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.state.lock().held -= 1;
    }
}

impl Connection {
    /// Returns `None` if calls would leave too few of the port's connections for status queries and probes.
    pub(crate) fn try_hold(&self, may_use_reserve: bool) -> Option<Hold> {
        let ConnectionLimit { files, kind, slots, state } = &*self.limit;
        let mut state = state.lock();
        let reserve = files.listener_max(*kind, true);
        let capacity = state.open.max(reserve).saturating_add(files.available()).min(*slots);
        if state.held >= with_reserve(capacity - capacity / UNHELD_DIVISOR, may_use_reserve) {
            return None;
        }

        state.held += 1;
        Some(Hold(Arc::clone(&self.limit)))
    }

    pub(crate) fn record_progress(&self) {
        self.has_progressed.set(true);
    }

    /// Returns true if the server has tried to read or has begun a request since the last call, or has read everything.
    pub(crate) fn take_progress(&self) -> bool {
        self.has_progressed.take() || self.is_input_closed.get()
    }

    pub(crate) fn close_input(&self) {
        self.is_input_closed.set(true);
        self.input_closed.notify_waiters();
    }

    /// Completes when the client has closed at least its side of the connection.
    pub(crate) async fn input_closed(&self) {
        if !self.is_input_closed.get() {
            self.input_closed.notified().await;
        }
    }

    /// Only the first byte counts, so that a client cannot avoid eviction by sending slowly.
    pub(crate) fn record_input(&self) {
        if self.phase.get() == Phase::Silent {
            self.phase.set(Phase::Starting);
            self.mark_idle();
        }
    }

    pub(crate) fn mark_busy(self: &Rc<Self>) -> BusyGuard {
        self.record_progress();
        self.phase.set(Phase::KeepAlive);
        if self.busy_guards.replace(self.busy_guards.get() + 1) == 0 {
            self.eviction.activity.lock().idle = None;
        }
        BusyGuard(Rc::clone(self))
    }

    /// Completes when the caller must close the connection.
    pub(crate) async fn evicted(&self) {
        loop {
            self.eviction.requested.notified().await;
            let mut state = self.limit.state.lock();
            if self.busy_guards.get() == 0 && self.eviction.activity.lock().listed_at.is_none() {
                return;
            }

            // The client became active after it was chosen.
            let cause = self.eviction.cause.lock().take();
            if let Some(shortage) = cause {
                state.evict(shortage);
            }
        }
    }

    /// Returns true if the connection lost its file before its first byte. Its request may be on the way.
    pub(crate) fn needs_rejection(&self) -> bool {
        self.phase.get() == Phase::Silent && *self.eviction.cause.lock() == Some(Shortage::Files)
    }

    /// Frees the slot and the file. An HTTP/2 response task can hold the connection long after its socket has closed.
    pub(crate) fn release(&self) {
        self.close_input();
        if self.charge.take().is_some() {
            let mut state = self.limit.state.lock();
            state.open -= 1;
            if let Some(listed_at) = self.eviction.activity.lock().listed_at.take() {
                state.idle.remove(&(listed_at, self.id));
            }
        }
    }

    /// If this connection took the listener's last slot, frees one for the next client. Never completes.
    pub(crate) async fn free_a_slot(&self) {
        while self.evict_if_in_last_slot() {
            tokio::time::sleep(EVICTION_RETRY_INTERVAL).await;
        }
        std::future::pending::<()>().await;
    }

    fn evict_if_in_last_slot(&self) -> bool {
        let mut state = self.limit.state.lock();
        let is_in_last_slot = state.last_id == self.id && state.open >= self.limit.slots;
        if is_in_last_slot {
            state.evict(Shortage::Slots);
        }
        is_in_last_slot
    }

    fn mark_idle(&self) {
        if self.charge.borrow().is_none() {
            return;
        }

        let since = self.idle_since.get();
        let mut activity = self.eviction.activity.lock();
        activity.idle = Some((since, self.phase.get()));
        if activity.listed_at.is_none() {
            activity.listed_at = Some(since);
            drop(activity);
            self.limit.state.lock().idle.insert((since, self.id), Arc::clone(&self.eviction));
        }
    }
}

impl Drop for BusyGuard {
    fn drop(&mut self) {
        let connection = &self.0;
        if connection.busy_guards.replace(connection.busy_guards.get() - 1) == 1 {
            connection.idle_since.set(Instant::now());
            connection.mark_idle();
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    /// Returns a port that has no free file, and its connections.
    fn full_port() -> (Arc<ConnectionLimit>, [Rc<Connection>; 2]) {
        let limit = Arc::new(ConnectionLimit::new(Arc::new(FileBudget::new(8)), SocketKind::Http, 100));
        let connections = [limit.admit().unwrap(), limit.admit().unwrap()];
        (limit, connections)
    }

    fn evicted(connections: &[Rc<Connection>; 2]) -> [bool; 2] {
        connections.each_ref().map(|connection| connection.evicted().now_or_never().is_some())
    }

    #[test]
    fn the_longest_idle_connection_is_evicted() {
        let (limit, connections) = full_port();
        drop(connections[0].mark_busy());
        assert!(limit.admit().is_some());
        assert_eq!(evicted(&connections), [false, true]);
    }

    #[test]
    fn a_connection_that_was_busy_during_an_eviction_can_be_evicted_later() {
        let (limit, connections) = full_port();
        let [_first, second] = connections.each_ref().map(Connection::mark_busy);
        assert!(limit.admit().is_none());
        drop(second);
        drop(connections[1].mark_busy());
        assert!(limit.admit().is_some());
        assert_eq!(evicted(&connections), [false, true]);
    }

    #[test]
    fn a_new_connection_is_rejected_while_all_others_are_busy() {
        let (limit, connections) = full_port();
        let _requests = connections.each_ref().map(Connection::mark_busy);
        drop(connections[0].mark_busy());
        assert!(limit.admit().is_none());
    }

    #[test]
    fn a_request_that_arrives_during_an_eviction_passes_it_to_the_next_connection() {
        let (limit, connections) = full_port();
        let _new = limit.admit().unwrap();
        let _request = connections[0].mark_busy();
        assert_eq!(evicted(&connections), [false, true]);
    }

    #[test]
    fn a_silent_connection_that_loses_its_file_is_rejected() {
        let (limit, connections) = full_port();
        let _new = limit.admit().unwrap();
        assert_eq!(evicted(&connections), [true, false]);
        assert!(connections[0].needs_rejection() && !connections[1].needs_rejection());
    }

    #[test]
    fn the_newest_connection_has_time_for_its_request() {
        assert_eq!(Phase::Silent.grace(Shortage::Slots, true), REQUEST_GRACE);
        assert_eq!(Phase::Silent.grace(Shortage::Slots, false), SILENT_GRACE);
    }

    #[test]
    fn a_response_that_outlives_its_socket_holds_no_slot_or_file() {
        let (limit, connections) = full_port();
        let responses = connections.each_ref().map(Connection::mark_busy);
        connections[0].release();
        assert!(limit.admit().is_some());
        drop(responses);
        assert_eq!(limit.state.lock().open, 1);
        assert_eq!(limit.state.lock().idle.len(), 1);
    }
}
