//! Closes connections after their QoS 2 handshakes, or after a timeout.

use crate::connection::Connection;
use rollcall_session::CloseReason;
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// Maximum wait for a client to finish its QoS 2 handshakes. It is long enough for a Raft election.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Connections that were asked to close. They can start no new handshakes, so dropping this value closes them at once.
pub(super) struct ClosingConnections {
    reason: CloseReason,
    by_deadline: VecDeque<(Instant, Arc<Connection>)>,
}

impl ClosingConnections {
    pub(super) fn new(reason: CloseReason) -> Self {
        ClosingConnections { reason, by_deadline: VecDeque::new() }
    }

    pub(super) fn push(&mut self, connection: Arc<Connection>) {
        connection.close_after_handshakes(self.reason);
        self.by_deadline.push_back((Instant::now() + HANDSHAKE_TIMEOUT, connection));
    }

    pub(super) fn force_overdue(&mut self) {
        while let Some((deadline, connection)) = self.by_deadline.front()
            && (connection.signals.is_closing() || *deadline <= Instant::now())
        {
            connection.request_close(self.reason);
            self.by_deadline.pop_front();
        }
    }

    /// Waits until each connection has finished its handshakes or timed out.
    pub(super) async fn wait(mut self) {
        while !self.by_deadline.is_empty() {
            sleep(CHECK_INTERVAL).await;
            self.force_overdue();
        }
    }
}

impl Drop for ClosingConnections {
    fn drop(&mut self) {
        for (_, connection) in &self.by_deadline {
            connection.request_close(self.reason);
        }
    }
}
