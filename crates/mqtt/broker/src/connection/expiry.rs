//! Tracks credentials that expire while their connection is open. The connection is then closed with
//! `authentication_expired`.
//!
//! One timer serves all connections, and connections without an expiry are not tracked. The wall-clock expiry is
//! converted to boot time once, so setting the clock back does not extend it.

use crate::connection::Connection;
use parking_lot::Mutex;
use rollcall_contracts::Account;
use rollcall_types::BootTime;
use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    sync::{Arc, Weak},
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tokio::sync::Notify;

/// Maximum duration of one sleep, because the boot clock advances during a suspend while a timer may not.
pub(crate) const SLEEP_MAX: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct CredentialExpiries {
    schedule: Mutex<ExpirySchedule>,
    /// Notified when a new expiry is earlier than all others.
    pub(crate) earliest_changed: Notify,
}

#[derive(Default)]
struct ExpirySchedule {
    /// Keyed by expiry time and connection number.
    by_time: BTreeMap<(BootTime, u64), Weak<Connection>>,
    by_connection: HashMap<u64, BootTime>,
}

impl fmt::Debug for CredentialExpiries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CredentialExpiries")
    }
}

impl CredentialExpiries {
    /// Sets or replaces the connection's expiry time from the account's credentials.
    pub(crate) fn track(&self, connection: &Arc<Connection>, account: &Account) {
        let Some(expires_at_ms) = account.expires_at_ms else { return self.untrack(connection) };
        let unix_now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let left_ms = expires_at_ms.saturating_sub(u64::try_from(unix_now.as_millis()).unwrap_or(u64::MAX));
        let expires_at = connection.now().plus_ms(left_ms);
        connection.mark_expiring();

        let mut schedule = self.schedule.lock();
        schedule.remove(connection.number);

        let is_earliest = schedule.by_time.first_key_value().is_none_or(|((first, _), _)| expires_at < *first);
        schedule.by_connection.insert(connection.number, expires_at);
        schedule.by_time.insert((expires_at, connection.number), Arc::downgrade(connection));
        drop(schedule);

        if is_earliest {
            self.earliest_changed.notify_one();
        }
    }

    /// Stops tracking a connection that has closed or whose credentials no longer expire.
    pub(crate) fn untrack(&self, connection: &Connection) {
        if connection.may_expire() {
            self.schedule.lock().remove(connection.number);
        }
    }

    /// Removes and returns the connections whose credentials have expired, and the time until the next expiry.
    pub(crate) fn take_expired(&self, now: BootTime) -> (Vec<Arc<Connection>>, Option<Duration>) {
        let mut schedule = self.schedule.lock();
        let mut expired = Vec::new();
        loop {
            let Some(first) = schedule.by_time.first_entry() else { return (expired, None) };
            let (at, number) = *first.key();
            if at > now {
                return (expired, Some(Duration::from_millis(at.since(now))));
            }

            expired.extend(first.remove().upgrade());
            schedule.by_connection.remove(&number);
        }
    }
}

impl ExpirySchedule {
    fn remove(&mut self, number: u64) {
        if let Some(at) = self.by_connection.remove(&number) {
            self.by_time.remove(&(at, number));
        }
    }
}
