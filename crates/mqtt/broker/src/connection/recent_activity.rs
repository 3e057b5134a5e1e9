//! Collects the connects, publishes and closes that fleets need. Without a fleet, each hook is one atomic access.

use crate::connection::{Connection, last_publish::QuietPeriod};
use parking_lot::Mutex;
use rollcall_contracts::{Account, HttpPublisher, LeaseGate};
use rollcall_types::{BootTime, ClientId, DisconnectReason};
use std::{
    collections::{BTreeMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

/// Further closes are not recorded while this many are unreported.
const UNREPORTED_CLOSES_MAX: usize = 1 << 20;

/// What has happened since the watcher last took the changes.
#[derive(Debug, Default)]
pub struct ActivityChanges {
    /// The clients that connected, disconnected or sent an awaited publish.
    pub clients: HashSet<ClientId>,
    pub closed: Vec<ClosedConnection>,
    /// The last HTTP publish under each client id.
    pub http_publishes: BTreeMap<ClientId, (Arc<Account>, BootTime)>,
}

#[derive(Debug)]
pub struct ClosedConnection {
    pub client_id: ClientId,
    pub account: Arc<Account>,
    pub quiet: QuietPeriod,
    pub at: BootTime,
    pub reason: DisconnectReason,
    /// Drop it once the close is reported. A drain waits for that.
    pub unreported: TaskTrackerToken,
}

#[derive(Debug, Default)]
pub(crate) struct RecentActivity {
    is_enabled: AtomicBool,
    enabled_at: AtomicU64,
    changes: Mutex<ActivityChanges>,
    unreported: TaskTracker,
    /// Counts the logins that were rejected for lack of capacity.
    rejected_logins: AtomicU64,
}

impl RecentActivity {
    pub(crate) fn enable(&self, now: BootTime) {
        self.enabled_at.store(now.0, Ordering::Relaxed);
        self.is_enabled.store(true, Ordering::SeqCst);
    }

    pub(crate) fn disable(&self) {
        self.is_enabled.store(false, Ordering::SeqCst);
        drop(self.take());
    }

    fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Acquire)
    }

    pub(crate) fn take(&self) -> ActivityChanges {
        std::mem::take(&mut *self.changes.lock())
    }

    pub(super) fn mark_changed(&self, client_id: &ClientId) {
        if self.is_enabled() {
            self.changes.lock().clients.insert(client_id.clone());
        }
    }

    pub(super) fn record_connect(&self, connection: &Connection) {
        if self.is_enabled() {
            connection.last_publish.record_connect(connection.now());
            self.mark_changed(&connection.client_id);
        }
    }

    pub(crate) fn record_publish(&self, connection: &Connection) {
        if self.is_enabled() && connection.last_publish.record_publish(crate::batch::now(&*connection.lease)) {
            self.mark_changed(&connection.client_id);
        }
    }

    /// A connection counts as publishing from the start of a wait until its end.
    pub(crate) fn record_waiting(&self, connection: &Connection, is_waiting: bool) {
        if connection.has_waiting_publish.load(Ordering::Relaxed) != is_waiting {
            self.record_publish(connection);
            connection.has_waiting_publish.store(is_waiting, Ordering::Release);
        }
    }

    pub(crate) fn record_http_publish(&self, from: &HttpPublisher, clock: &dyn LeaseGate) {
        if self.is_enabled() {
            let publish = (Arc::clone(&from.account), clock.now());
            self.changes.lock().http_publishes.insert(from.client_id.clone(), publish);
        }
    }

    /// Ignores a connection without a lease: the node has not read its packets, and caused its end.
    pub(crate) fn record_close(&self, connection: &Connection, reason: DisconnectReason) {
        if self.is_enabled() && connection.has_lease() && self.unreported.len() < UNREPORTED_CLOSES_MAX {
            let closed = ClosedConnection {
                client_id: connection.client_id.clone(),
                account: Arc::clone(&connection.account),
                quiet: self.quiet_period(connection, BootTime(0)),
                at: connection.now(),
                reason,
                unreported: self.unreported.token(),
            };
            self.changes.lock().closed.push(closed);
        }
    }

    pub(crate) fn record_rejected_login(&self) {
        self.rejected_logins.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn rejected_logins(&self) -> u64 {
        self.rejected_logins.load(Ordering::Relaxed)
    }

    pub(crate) async fn wait_until_closes_reported(&self) {
        if self.is_enabled() {
            self.unreported.close();
            self.unreported.wait().await;
        }
    }

    /// Unless the connection has published after `recent`, its next publish marks it as changed.
    pub(crate) fn quiet_period(&self, connection: &Connection, recent: BootTime) -> QuietPeriod {
        let epoch = connection.epoch;
        let enabled_at = BootTime(self.enabled_at.load(Ordering::Relaxed));
        if connection.has_waiting_publish.load(Ordering::Acquire) {
            return QuietPeriod { epoch, since: connection.now(), follows_publish: true };
        }
        let (at, is_publish) = connection.last_publish.read(recent.max(enabled_at));
        QuietPeriod { epoch, since: at.max(enabled_at), follows_publish: is_publish && at >= enabled_at }
    }
}
