//! Finds out which disconnected clients have reconnected. It uses status queries, which nodes of any release answer.

use super::pacing::Window;
use futures_util::future::join_all;
use rollcall_contracts::PresenceStore;
use rollcall_types::{ClientId, Epoch};
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};

/// Status queries per refresh. More clients are checked in turn.
const QUERIES_MAX: usize = 1024;
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);

struct PendingClient {
    client_id: ClientId,
    epoch: Epoch,
    disconnected_at: Instant,
}

/// Paces a drain or a rebalance by the clients that have reconnected.
pub struct ReconnectTracker {
    store: Arc<dyn PresenceStore>,
    reconnect_timeout: Duration,
    pending: VecDeque<PendingClient>,
    window: Window,
    reconnected: usize,
}

impl ReconnectTracker {
    #[must_use]
    pub fn new(store: Arc<dyn PresenceStore>, reconnect_timeout: Duration) -> Self {
        ReconnectTracker {
            store,
            reconnect_timeout,
            pending: VecDeque::new(),
            window: Window::default(),
            reconnected: 0,
        }
    }

    /// Adds a client whose connection with this epoch is closing.
    pub fn track(&mut self, client_id: ClientId, epoch: Epoch) {
        self.pending.push_back(PendingClient { client_id, epoch, disconnected_at: Instant::now() });
    }

    /// Returns how many more clients may be disconnected now.
    pub fn available(&mut self) -> usize {
        self.window.size(Instant::now()).saturating_sub(self.pending.len())
    }

    /// Returns the number of clients that have neither reconnected nor timed out.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.pending.len()
    }

    #[must_use]
    pub fn reconnected(&self) -> usize {
        self.reconnected
    }

    /// Removes the clients that have a newer claim or have timed out.
    pub async fn refresh(&mut self) {
        let batch: Vec<_> = self.pending.drain(..self.pending.len().min(QUERIES_MAX)).collect();
        let queries = batch.iter().map(|client| timeout(QUERY_TIMEOUT, self.store.status(client.client_id.clone())));
        let statuses = join_all(queries).await;
        let now = Instant::now();
        for (client, status) in batch.into_iter().zip(statuses) {
            if matches!(status, Ok(Ok(status)) if status.epoch > Some(client.epoch)) {
                self.window.record_reconnect(client.disconnected_at, now);
                self.reconnected += 1;
            } else if now - client.disconnected_at < self.reconnect_timeout {
                self.pending.push_back(client);
            }
        }
    }
}
