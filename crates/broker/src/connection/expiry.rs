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
pub(crate) struct Expiries {
    watched: Mutex<Watched>,
    /// Notified when a new expiry is earlier than all others.
    pub(crate) sooner: Notify,
}

#[derive(Default)]
struct Watched {
    /// Keyed by expiry time and connection number.
    due: BTreeMap<(BootTime, u64), Weak<Connection>>,
    at: HashMap<u64, BootTime>,
}

impl fmt::Debug for Expiries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CredentialExpiries")
    }
}

impl Expiries {
    /// Sets or replaces the connection's expiry time from the account's credentials.
    pub(crate) fn watch(&self, connection: &Arc<Connection>, account: &Account) {
        let Some(expires_at_ms) = account.expires_at_ms else { return self.forget(connection) };
        let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let left_ms = expires_at_ms.saturating_sub(u64::try_from(unix.as_millis()).unwrap_or(u64::MAX));
        let at = connection.now().plus_ms(left_ms);
        connection.expires();
        let mut watched = self.watched.lock();
        watched.forget(connection.number);
        let is_first = watched.due.first_key_value().is_none_or(|((first, _), _)| at < *first);
        watched.at.insert(connection.number, at);
        watched.due.insert((at, connection.number), Arc::downgrade(connection));
        drop(watched);
        if is_first {
            self.sooner.notify_one();
        }
    }

    /// Stops tracking a connection that has closed or whose credentials no longer expire.
    pub(crate) fn forget(&self, connection: &Connection) {
        if connection.may_expire() {
            self.watched.lock().forget(connection.number);
        }
    }

    /// Removes and returns the connections whose credentials have expired, and the time until the next expiry.
    pub(crate) fn due(&self, now: BootTime) -> (Vec<Arc<Connection>>, Option<Duration>) {
        let mut watched = self.watched.lock();
        let mut due = Vec::new();
        loop {
            let Some(first) = watched.due.first_entry() else { return (due, None) };
            let (at, number) = *first.key();
            if at > now {
                return (due, Some(Duration::from_millis(at.since(now))));
            }
            due.extend(first.remove().upgrade());
            watched.at.remove(&number);
        }
    }
}

impl Watched {
    fn forget(&mut self, number: u64) {
        if let Some(at) = self.at.remove(&number) {
            self.due.remove(&(at, number));
        }
    }
}
