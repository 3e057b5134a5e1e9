//! The logins that a refresh would not find among the connections: those in flight, and those of offline sessions.

use crate::connection::Connection;
use parking_lot::Mutex;
use rollcall_contracts::{Account, AccountOrigin};
use rollcall_types::{BootTime, ClientId, Epoch};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

/// Beyond this number, the logins of the sessions that expire first are dropped.
const OFFLINE_LOGINS_MAX: usize = 100_000;

#[derive(Default)]
pub(crate) struct Logins {
    has_backend: bool,
    in_flight: Mutex<TaskTracker>,
    /// Held while a refresh waits, so that the next one also waits for the logins before it.
    barrier: tokio::sync::Mutex<()>,
    offline: Mutex<OfflineLogins>,
}

#[derive(Default)]
struct OfflineLogins {
    by_client: BTreeMap<ClientId, (Epoch, BootTime, Arc<Account>)>,
    by_expiry: BTreeSet<(BootTime, ClientId)>,
}

impl Logins {
    pub(super) fn new(has_backend: bool) -> Self {
        Logins { has_backend, ..Logins::default() }
    }

    /// The caller keeps the token from before the authentication until the connection is registered.
    pub(crate) fn begin(&self) -> Option<TaskTrackerToken> {
        self.has_backend.then(|| self.in_flight.lock().token())
    }

    /// Waits for the logins that began before the call. The connect deadline bounds them.
    pub(super) async fn wait_for_earlier(&self) {
        let _turn = self.barrier.lock().await;
        let earlier = std::mem::take(&mut *self.in_flight.lock());
        earlier.close();
        earlier.wait().await;
    }

    /// Keeps the credentials of a closing connection, if a refresh of its inbox needs them. They are never stored.
    pub(crate) fn keep_offline(&self, connection: &Connection) {
        if connection.account.origin != AccountOrigin::Service || !connection.session.has_inbox() {
            return;
        }

        let Some(expiry_s) = connection.with_session(|session| session.map(|session| session.expiry_s())) else {
            return;
        };

        let client_id = &connection.client_id;
        let now = connection.now();
        let expiry = now.plus_ms(u64::from(expiry_s) * 1000);
        let mut offline = self.offline.lock();
        if offline.by_client.get(client_id).is_some_and(|(epoch, ..)| *epoch > connection.epoch) {
            return;
        }

        let login = (connection.epoch, expiry, connection.account.clone());
        if let Some((_, previous, _)) = offline.by_client.insert(client_id.clone(), login) {
            offline.by_expiry.remove(&(previous, client_id.clone()));
        }

        offline.by_expiry.insert((expiry, client_id.clone()));
        while (offline.by_expiry.len() > OFFLINE_LOGINS_MAX
            || offline.by_expiry.first().is_some_and(|(at, _)| *at <= now))
            && let Some((_, dropped)) = offline.by_expiry.pop_first()
        {
            offline.by_client.remove(&dropped);
        }
    }

    pub(super) fn find_offline(&self, client_id: &ClientId, epoch: Epoch) -> Option<Arc<Account>> {
        let offline = self.offline.lock();
        offline.by_client.get(client_id).filter(|(kept, ..)| *kept == epoch).map(|(.., account)| account.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn logins_are_tracked_only_with_a_backend() {
        for has_backend in [false, true] {
            let logins = Logins::new(has_backend);
            let _login = logins.begin();
            assert_eq!(logins.wait_for_earlier().now_or_never().is_none(), has_backend);
        }
    }
}
