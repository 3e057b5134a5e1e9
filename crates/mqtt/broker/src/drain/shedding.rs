//! Disconnects some of a serving node's clients for a rebalance.

use super::{Drainer, closing::ClosingConnections};
use crate::{
    connection::{Connection, registry::Registry},
    resources::Resources,
    subscriptions::Subscriptions,
};
use rollcall_session::CloseReason;
use rollcall_types::{ClientId, Epoch};
use serde::{Deserialize, Serialize};
use std::{cmp::Reverse, sync::Arc};

/// A session that expires sooner may be gone before its client has reconnected.
const SESSION_EXPIRY_S_MIN: u32 = 60;

/// The result of [`Shedder::shed`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Shed {
    pub clients: Vec<(ClientId, Epoch)>,
    /// The number of clients that stay connected because they could miss messages.
    pub skipped: usize,
}

pub struct Shedder {
    registry: Arc<Registry>,
    subscriptions: Arc<Subscriptions>,
    drainer: Arc<Drainer>,
}

impl Shedder {
    pub(crate) fn new(resources: &Resources, drainer: &Arc<Drainer>) -> Self {
        Shedder {
            registry: resources.registry.clone(),
            subscriptions: resources.subscriptions.clone(),
            drainer: drainer.clone(),
        }
    }

    #[must_use]
    pub fn connections(&self) -> usize {
        self.registry.online_count()
    }

    /// Returns a number that separates the current connections from later ones.
    #[must_use]
    pub fn cutoff(&self) -> u64 {
        self.registry.next_number()
    }

    /// Disconnects up to `count` clients that connected before `cutoff`.
    pub async fn shed(
        &self,
        count: usize,
        cutoff: u64,
        include_clean_sessions: bool,
        server_reference: Option<Arc<str>>,
    ) -> Shed {
        let mut shed = Shed::default();
        if self.drainer.sockets.is_draining() {
            return shed;
        }

        *self.drainer.server_reference.lock() = server_reference;
        let mut candidates = self.registry.connections();
        candidates.retain(|connection| connection.number < cutoff && !connection.signals.is_closing());

        // The newest connections came from the node that was down, so a hashing load balancer sends them back to it.
        candidates.sort_unstable_by_key(|connection| Reverse(connection.number));

        let mut closing = ClosingConnections::new(CloseReason::Rebalanced);
        for connection in candidates {
            if shed.clients.len() == count {
                break;
            }

            if include_clean_sessions || self.keeps_messages(&connection) {
                shed.clients.push((connection.client_id.clone(), connection.epoch));
                closing.push(connection);
            } else {
                shed.skipped += 1;
            }
        }

        closing.wait().await;
        shed
    }

    fn keeps_messages(&self, connection: &Connection) -> bool {
        connection.with_session(|session| session.is_some_and(|session| session.expiry_s() >= SESSION_EXPIRY_S_MIN))
            || self.subscriptions.export(&connection.session).is_empty()
    }
}
