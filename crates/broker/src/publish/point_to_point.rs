//! Delivers a message on `{first}/p2p/{client id}` to that client, without a subscription. The sender looks up the
//! client's node in the presence store and sends the message directly there. Subscribers of the topic receive it as
//! usual.

use crate::{
    client_session::backpressure::Backpressure,
    connection::{Connection, registry::Registry},
    delivery::{
        LocalDelivery,
        republished::{Receiver, is_republished_id},
    },
    metrics::{DropReason, Metrics},
    resources::Resources,
};
use rollcall_contracts::{CallError, LeaseGate, OwnerLinks, PresenceStore, WillGuard};
use rollcall_session::{Delivery, PublishOutcome};
use rollcall_types::{ClientId, Epoch, Message};
use std::sync::Arc;

/// Number of recent point-to-point message ids that a connection remembers, to detect that another node has resent a
/// message after a lost response.
const DEDUPLICATION_WINDOW: usize = 64;

/// Sends a message to one client, on any node.
pub struct PointToPoint {
    metrics: Arc<Metrics>,
    store: Arc<dyn PresenceStore>,
    lease: Arc<dyn LeaseGate>,
    owners: Option<Arc<dyn OwnerLinks>>,
    registry: Arc<Registry>,
    delivery: Arc<LocalDelivery>,
}

impl PointToPoint {
    pub(crate) fn new(resources: &Resources, delivery: &Arc<LocalDelivery>) -> Arc<Self> {
        Arc::new(PointToPoint {
            metrics: resources.metrics.clone(),
            store: resources.store.clone(),
            lease: resources.lease.clone(),
            owners: resources.owners.clone(),
            registry: resources.registry.clone(),
            delivery: delivery.clone(),
        })
    }

    /// Sends the message to the client's connection. A client that is offline or disconnecting receives nothing. A
    /// congested client on this node is recorded in `slow`.
    pub(super) async fn send_to_client(
        &self,
        client: &str,
        message: &Arc<Message>,
        id: Option<u64>,
        will_guard: Option<Arc<dyn WillGuard>>,
        slow: &mut Backpressure,
    ) -> PublishOutcome {
        let Ok(client_id) = ClientId::new(client) else { return self.no_receiver() };
        let Ok(status) = self.store.status(client_id.clone()).await else { return self.unreachable() };
        let (true, Some(epoch)) = (status.online, status.epoch) else { return self.no_receiver() };
        let here = self.connection_of_epoch(&client_id, epoch);
        if let Some(connection) = here.filter(|connection| self.queue_once(connection, message, id, slow)) {
            return if wait_for_commit(&connection, message).await {
                PublishOutcome::Accepted { matched: true }
            } else {
                self.outcome_unknown()
            };
        }
        let (Some(node), Some(owners)) = (status.node, self.owners.as_ref()) else { return self.no_receiver() };
        if let Some(guard) = will_guard {
            // The status has the node's name, but the guard needs its id.
            let Ok(found) = self.store.locate(status.partition, vec![client_id.clone()]).await else {
                return self.unreachable();
            };
            let nodes = Vec::from_iter(found.first().and_then(|location| location.node));
            if let Some(flushed) = guard.wait_for(&message.topic, nodes)
                && !flushed.await
            {
                return self.unreachable();
            }
        }
        match owners.deliver_to_owner(&node, &client_id, epoch, message.clone(), id).await {
            Ok(true) => PublishOutcome::Accepted { matched: true },
            Ok(false) => self.no_receiver(),
            Err(error) => {
                tracing::debug!(node = %node.0, %error, "a point-to-point message did not reach the client's node");
                if !matches!(error, CallError::Unknown(_)) {
                    return self.unreachable();
                }
                match self.store.status(client_id).await {
                    // The target connection ended in the meantime.
                    Ok(now) if (now.online, now.epoch) != (true, Some(epoch)) => self.no_receiver(),
                    Ok(_) | Err(_) => self.outcome_unknown(),
                }
            }
        }
    }

    /// Queues the message for the local connection with this epoch, and returns true on success. A message whose
    /// `number` was already seen is not queued again.
    pub async fn deliver_locally(
        &self,
        client_id: &ClientId,
        epoch: Epoch,
        message: &Arc<Message>,
        number: Option<u64>,
    ) -> bool {
        let Some(connection) = self.connection_of_epoch(client_id, epoch) else { return false };
        self.queue_once(&connection, message, number, &mut Backpressure::default())
            && wait_for_commit(&connection, message).await
    }

    fn queue_once(
        &self,
        connection: &Connection,
        message: &Arc<Message>,
        number: Option<u64>,
        slow: &mut Backpressure,
    ) -> bool {
        let mut take = || self.queue_to(connection, message, slow);
        let Some(number) = number else { return take() };
        if is_republished_id(number) {
            return self.delivery.republished.lock().deliver_once(number, Receiver::Connection(connection.epoch), take);
        }
        // The lock is held until the message is queued, because a duplicate may arrive concurrently.
        let mut taken = connection.recent_message_ids.lock();
        let taken = taken.get_or_insert_default();
        if taken.contains(&number) {
            return true;
        }
        let is_taken = take();
        if is_taken {
            taken.truncate(DEDUPLICATION_WINDOW - 1);
            taken.push_front(number);
        }
        is_taken
    }

    fn connection_of_epoch(&self, client_id: &ClientId, epoch: Epoch) -> Option<Arc<Connection>> {
        self.registry.connection_of(client_id).filter(|connection| connection.epoch == epoch)
    }

    fn queue_to(&self, connection: &Connection, message: &Arc<Message>, slow: &mut Backpressure) -> bool {
        let now = self.lease.now();
        self.delivery.charge_and_enqueue(
            &connection.session,
            Delivery::new(message.clone(), message.qos, now),
            now,
            slow,
        )
    }

    fn no_receiver(&self) -> PublishOutcome {
        self.metrics.record_dropped(DropReason::NoReceiver);
        PublishOutcome::NoReceiver
    }

    fn unreachable(&self) -> PublishOutcome {
        self.metrics.record_dropped(DropReason::NoReceiver);
        PublishOutcome::Unavailable { may_have_happened: false }
    }

    /// Returns the outcome for a message that the client may or may not have received.
    fn outcome_unknown(&self) -> PublishOutcome {
        self.metrics.record_dropped(DropReason::NoReceiver);
        PublishOutcome::Failed
    }
}

/// Waits for the commit if the message went to the connection's inbox. Returns false if the commit failed.
async fn wait_for_commit(connection: &Connection, message: &Message) -> bool {
    match connection.session.reads_from_inbox(message.qos).then(|| connection.wait_committed()).flatten() {
        Some(committed) => committed.await,
        None => true,
    }
}
