//! Delivers a message on `{first}/p2p/{client id}` to that client, without a subscription. The sender looks up the
//! client's node in the presence store and sends the message directly there. If no connection takes it, it goes to
//! the client's persistent session. Subscribers of the topic receive it as usual.

use crate::{
    client_session::backpressure::Backpressure,
    connection::{Connection, registry::Registry},
    delivery::{
        LocalDelivery,
        republished::{Receiver, is_republished_id},
    },
    inboxes::Inboxes,
    metrics::{DropReason, Metrics},
    pause_timeout::remaining_after_pause,
    resources::Resources,
};
use rollcall_contracts::{CallError, LeaseGate, OwnerLinks, PresenceStore, WillGuard};
use rollcall_inbox::{DirectMessage, Operation, Outcome, is_will_id};
use rollcall_session::{Delivery, PublishOutcome};
use rollcall_types::{ClientId, Epoch, Message, QoS};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// How long a will is retried. This outlasts an election in the recipient's partition, and the default lease of its
/// node.
const WILL_TIMEOUT: Duration = Duration::from_secs(10);
const WILL_RETRY_DELAY: Duration = Duration::from_millis(250);
const UNREACHABLE: PublishOutcome = PublishOutcome::Unavailable { may_have_happened: false };

/// Sends a message to one client, on any node.
pub struct PointToPoint {
    metrics: Arc<Metrics>,
    store: Arc<dyn PresenceStore>,
    lease: Arc<dyn LeaseGate>,
    /// Sends requests to the node that holds a client's connection.
    owners: Option<Arc<dyn OwnerLinks>>,
    registry: Arc<Registry>,
    delivery: Arc<LocalDelivery>,
    inboxes: Arc<Inboxes>,
}

impl PointToPoint {
    pub(crate) fn new(resources: &Resources, delivery: &Arc<LocalDelivery>, inboxes: &Arc<Inboxes>) -> Arc<Self> {
        Arc::new(PointToPoint {
            metrics: resources.metrics.clone(),
            store: resources.store.clone(),
            lease: resources.lease.clone(),
            owners: resources.owners.clone(),
            registry: resources.registry.clone(),
            delivery: delivery.clone(),
            inboxes: inboxes.clone(),
        })
    }

    /// Sends the message to the client's connection or persistent session. A
    /// congested client on this node is recorded in `backpressure`.
    pub(super) async fn send_to_client(
        &self,
        client: &str,
        message: &Arc<Message>,
        dedup_id: Option<u64>,
        will_guard: Option<Arc<dyn WillGuard>>,
        backpressure: &mut Backpressure,
    ) -> PublishOutcome {
        let outcome = self.try_send(client, message, dedup_id, will_guard, backpressure).await;
        self.count_if_dropped(outcome)
    }

    /// Like [`Self::send_to_client`], but retries a QoS 1 or 2 will, which has no publisher to do that.
    pub(crate) async fn send_will(&self, client: &str, will: &Arc<Message>, id: u64) -> PublishOutcome {
        // Only a QoS 2 will has an id that is unique to it, which `is_will_id` recognizes. Other wills are not
        // deduplicated.
        let dedup_id = if is_will_id(id) { Some(id) } else { None };
        let mut backpressure = Backpressure::default();
        let deadline = Instant::now() + WILL_TIMEOUT;
        loop {
            let outcome = self.try_send(client, will, dedup_id, None, &mut backpressure).await;
            let has_failed = matches!(outcome, PublishOutcome::Failed | PublishOutcome::Unavailable { .. });

            // If this node was paused, the timeout counts from the end of the pause.
            let is_overdue = Instant::now() >= deadline && remaining_after_pause(&*self.lease, WILL_TIMEOUT).is_none();
            if !has_failed || will.qos == QoS::AtMostOnce || is_overdue {
                return self.count_if_dropped(outcome);
            }

            sleep(WILL_RETRY_DELAY).await;
        }
    }

    fn count_if_dropped(&self, outcome: PublishOutcome) -> PublishOutcome {
        if !matches!(outcome, PublishOutcome::Accepted { .. }) {
            self.metrics.record_dropped(DropReason::NoReceiver);
        }
        outcome
    }

    /// Makes one attempt to deliver the message. `will_guard` is set if the message could overtake the will of its
    /// publisher's previous connection.
    async fn try_send(
        &self,
        client: &str,
        message: &Arc<Message>,
        dedup_id: Option<u64>,
        will_guard: Option<Arc<dyn WillGuard>>,
        backpressure: &mut Backpressure,
    ) -> PublishOutcome {
        let Ok(client_id) = ClientId::new(client) else { return PublishOutcome::NoReceiver };

        match self.send_to_connection(client_id.clone(), message, dedup_id, will_guard, backpressure).await {
            PublishOutcome::NoReceiver if message.qos > QoS::AtMostOnce => {
                self.send_to_inbox(client_id, message, dedup_id).await
            }
            outcome => outcome,
        }
    }

    async fn send_to_inbox(
        &self,
        client_id: ClientId,
        message: &Arc<Message>,
        dedup_id: Option<u64>,
    ) -> PublishOutcome {
        let Some(log) = self.inboxes.log() else { return PublishOutcome::NoReceiver };
        let Some(incarnation) = self.lease.current() else { return UNREACHABLE };

        let direct = DirectMessage {
            message: message.clone(),
            qos: message.qos,
            retain: false,
            subscription_ids: Vec::new(),
            shared: None,
            id: dedup_id.unwrap_or(0),
        };

        // Epoch 0 selects whichever session the client has.
        match log.propose(log.group_of(&client_id), incarnation, Operation::Send(client_id, Epoch(0), direct)).await {
            Ok(Outcome::Queued(_)) => PublishOutcome::Accepted { matched: true },
            Ok(_) => PublishOutcome::NoReceiver,
            Err(_) => PublishOutcome::Failed,
        }
    }

    async fn send_to_connection(
        &self,
        client_id: ClientId,
        message: &Arc<Message>,
        dedup_id: Option<u64>,
        will_guard: Option<Arc<dyn WillGuard>>,
        backpressure: &mut Backpressure,
    ) -> PublishOutcome {
        let Ok(status) = self.store.status(client_id.clone()).await else { return UNREACHABLE };
        if !status.online {
            return PublishOutcome::NoReceiver;
        }
        let Some(epoch) = status.epoch else { return PublishOutcome::NoReceiver };

        // If the client is connected to this node, queue the message here.
        let local = self.connection_of_epoch(&client_id, epoch);
        if let Some(connection) = local
            && self.queue_once(&connection, message, dedup_id, backpressure)
        {
            return if wait_for_commit(&connection, message).await {
                PublishOutcome::Accepted { matched: true }
            } else {
                PublishOutcome::Failed
            };
        }

        // The connection is not on this node, or it did not accept the message. Send the message to the node that the
        // status names, once that node has delivered the publisher's previous will.
        let (Some(node), Some(owners)) = (status.node, self.owners.as_ref()) else { return PublishOutcome::NoReceiver };
        if let Some(guard) = will_guard {
            // The status has the node's name, but the guard needs its id.
            let Ok(locations) = self.store.locate(status.partition, vec![client_id.clone()]).await else {
                return UNREACHABLE;
            };

            let nodes = Vec::from_iter(locations.first().and_then(|location| location.node));
            if let Some(wills_wait) = guard.wait_for(&message.topic, nodes)
                && !wills_wait.await
            {
                return UNREACHABLE;
            }
        }

        match owners.deliver_to_owner(&node, &client_id, epoch, message.clone(), dedup_id).await {
            Ok(true) => PublishOutcome::Accepted { matched: true },
            // The client's node responded, but did not queue the message.
            Ok(false) => PublishOutcome::NoReceiver,
            Err(error) => {
                tracing::debug!(node = %node.0, %error, "a point-to-point message did not reach the client's node");
                let may_have_arrived = matches!(error, CallError::Unknown(_));
                if !may_have_arrived {
                    return UNREACHABLE;
                }

                // `Failed` leads to a retry, which is useful only if the connection still exists.
                match self.store.status(client_id).await {
                    // The target connection ended in the meantime.
                    Ok(current) if !current.online || current.epoch != Some(epoch) => PublishOutcome::NoReceiver,
                    Ok(_) | Err(_) => PublishOutcome::Failed,
                }
            }
        }
    }

    /// Queues the message for the local connection with this epoch, and returns true on success. A message whose
    /// `dedup_id` was already seen is not queued again.
    pub async fn deliver_locally(
        &self,
        client_id: &ClientId,
        epoch: Epoch,
        message: &Arc<Message>,
        dedup_id: Option<u64>,
    ) -> bool {
        let Some(connection) = self.connection_of_epoch(client_id, epoch) else { return false };
        self.queue_once(&connection, message, dedup_id, &mut Backpressure::default())
            && wait_for_commit(&connection, message).await
    }

    /// Queues the message unless its `dedup_id` was already seen, and returns false if queuing failed. Republished
    /// messages, wills and other messages each have their own set of recent ids.
    fn queue_once(
        &self,
        connection: &Connection,
        message: &Arc<Message>,
        dedup_id: Option<u64>,
        backpressure: &mut Backpressure,
    ) -> bool {
        let mut enqueue = || self.queue_to(connection, message, backpressure);
        let Some(dedup_id) = dedup_id else { return enqueue() };
        if is_republished_id(dedup_id) {
            return self
                .delivery
                .republished
                .lock()
                .deliver_once((dedup_id, Receiver::Connection(connection.epoch)), enqueue);
        }

        if is_will_id(dedup_id) {
            return self.delivery.recent_wills.lock().deliver_once((dedup_id, &connection.client_id), enqueue);
        }

        // The lock is held until the message is queued, because a duplicate may arrive concurrently.
        connection.recent_message_ids.lock().get_or_insert_default().deliver_once(dedup_id, enqueue)
    }

    fn connection_of_epoch(&self, client_id: &ClientId, epoch: Epoch) -> Option<Arc<Connection>> {
        self.registry.connection_of(client_id).filter(|connection| connection.epoch == epoch)
    }

    fn queue_to(&self, connection: &Connection, message: &Arc<Message>, backpressure: &mut Backpressure) -> bool {
        let now = self.lease.now();
        self.delivery.charge_and_enqueue(
            &connection.session,
            Delivery::new(message.clone(), message.qos, now),
            now,
            backpressure,
        )
    }
}

/// Waits for the commit if the message went to the connection's inbox. Returns false if the commit failed.
async fn wait_for_commit(connection: &Connection, message: &Message) -> bool {
    if !connection.session.reads_from_inbox(message.qos) {
        return true;
    }

    let Some(committed) = connection.wait_committed() else { return true };
    committed.await
}
