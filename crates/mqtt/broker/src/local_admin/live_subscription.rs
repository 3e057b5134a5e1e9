//! Subscribes on behalf of an operator. The session has no claim and is not in the registry, so it is no client: it
//! causes no events, and status queries do not see it. It subscribes with QoS 0, so it never delays a publisher.

use crate::{
    client_session::ClientSession,
    connection::{Connection, ConnectionCommand, ConnectionParams, registry::Registry},
    metrics::Metrics,
    resources::Resources,
    retained::Retained,
    subscriptions::{SubscriptionLimits, Subscriptions},
};
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use rollcall_contracts::{Account, LeaseGate, LiveEvent, LiveStreamError, Role};
use rollcall_inbox::counted_bytes;
use rollcall_session::{AttachParams, Delivery, Outgoing, OutgoingPublish};
use rollcall_types::{ClientId, Epoch, Message, Protocol, QoS, Subscription};
use std::{
    future::poll_fn,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    task::JoinSet,
    time::{interval, timeout},
};

/// The name under which message traces show a delivery to an operator.
const CLIENT_ID: &str = "$operator";
const BUFFERED_MESSAGES_MAX: usize = 4096;
const BUFFERED_BYTES_MAX: u32 = 16 << 20;
/// How long a retained message waits for buffer space. Retained messages come in a burst, and waiting only slows the
/// reading of the store.
const RETAINED_WAIT_TIMEOUT: Duration = Duration::from_secs(2);
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(8);
const LEASE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

type Buffered = (LiveEvent<Message>, Option<OwnedSemaphorePermit>);

pub struct LiveSubscriptions {
    lease: Arc<dyn LeaseGate>,
    metrics: Arc<Metrics>,
    registry: Arc<Registry>,
    subscriptions: Arc<Subscriptions>,
    retained: Arc<Retained>,
}

/// Ends the session and removes its subscription when it is dropped.
struct OperatorSession {
    connection: Arc<Connection>,
    subscriptions: Arc<Subscriptions>,
}

/// Moves messages from the session to the stream's buffer.
struct Forwarder {
    qos: QoS,
    buffer: mpsc::Sender<Buffered>,
    free_bytes: Arc<Semaphore>,
    /// Messages that were dropped and not reported yet.
    dropped: u64,
}

impl LiveSubscriptions {
    pub(super) fn new(resources: &Resources, retained: &Arc<Retained>) -> Self {
        LiveSubscriptions {
            lease: resources.lease.clone(),
            metrics: resources.metrics.clone(),
            registry: resources.registry.clone(),
            subscriptions: resources.subscriptions.clone(),
            retained: retained.clone(),
        }
    }

    pub async fn start(
        &self,
        filter: String,
        qos: QoS,
    ) -> Result<BoxStream<'static, LiveEvent<Message>>, LiveStreamError> {
        let session = self.open_session().ok_or(LiveStreamError::Unavailable)?;
        let subscription = Subscription {
            filter,
            qos: QoS::AtMostOnce,
            no_local: false,
            retain_as_published: false,
            subscription_id: None,
            condition: None,
        };

        self.retained.hold_live_messages(&session.connection);
        let unlimited = SubscriptionLimits { per_client: 0, total: usize::MAX };
        self.subscriptions
            .add(&session.connection, &subscription, unlimited)
            .map_err(|_| LiveStreamError::Unavailable)?;

        if let Some(announced) = self.subscriptions.announce()
            && timeout(ANNOUNCE_TIMEOUT, announced).await != Ok(true)
        {
            return Err(LiveStreamError::Unavailable);
        }

        self.retained.send_for_filter(&session.connection, subscription.filter, subscription.qos, None);
        self.retained.release_live_messages(&session.connection);

        let (buffer, mut buffered) = mpsc::channel(BUFFERED_MESSAGES_MAX);
        let free_bytes = Arc::new(Semaphore::new(BUFFERED_BYTES_MAX as usize));
        let mut task = JoinSet::new();
        task.spawn(Forwarder { qos, buffer, free_bytes, dropped: 0 }.run(session));

        let events = stream::poll_fn(move |cx| {
            // The stream owns the task, so dropping the stream ends the subscription.
            let _task = &task;
            buffered.poll_recv(cx)
        });

        Ok(events.map(|(event, _bytes)| event).boxed())
    }

    fn open_session(&self) -> Option<OperatorSession> {
        let incarnation = self.lease.serving()?;
        let client_id = ClientId::new(CLIENT_ID).ok()?;
        let number = self.registry.next_number();
        let epoch = Epoch(0);
        let account = Account::new("", Role::Client);

        let session = ClientSession::new(self.registry.next_number(), client_id.clone(), Arc::from(""));
        let params = AttachParams {
            session_expiry_s: 0,
            receive_maximum: 1,
            inflight_limit: rollcall_session::InflightLimit::None,
            topic_alias_maximum: 0,
        };
        session.attach(number, epoch, params, self.lease.now());

        let params = ConnectionParams {
            number,
            client_id,
            epoch,
            incarnation,
            account: Arc::new(account),
            address: SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
            protocol: Protocol::V5,
            session: Arc::new(session),
            keep_alive_s: 0,
        };

        let connection = Arc::new(Connection::new(params, self.lease.clone(), self.metrics.clone()));
        Some(OperatorSession { connection, subscriptions: self.subscriptions.clone() })
    }
}

impl Drop for OperatorSession {
    fn drop(&mut self) {
        self.connection.session.end();
        self.subscriptions.remove_all(&self.connection.session);
    }
}

impl Forwarder {
    async fn run(mut self, session: OperatorSession) {
        let connection = &session.connection;
        let mut checks = interval(LEASE_CHECK_INTERVAL);
        let mut dropped_by_session = 0;
        while connection.lease_state() != rollcall_contracts::LeaseState::Ended {
            tokio::select! {
                _ = checks.tick() => {
                    let total = connection.session.dropped_count();
                    self.dropped += u64::from(total - std::mem::replace(&mut dropped_by_session, total));
                    self.report_drops();
                }
                command = poll_fn(|cx| connection.poll_next(cx, true)) => {
                    if let ConnectionCommand::Send(Outgoing::Publish(publish)) = command {
                        self.forward(publish).await;
                    }
                }
            }

            tokio::task::consume_budget().await;
        }

        drop(session);
        let _ = self.buffer.send((LiveEvent::Ended("this node has stopped serving clients".to_owned()), None)).await;
    }

    async fn forward(&mut self, publish: OutgoingPublish) {
        let Delivery { message, retain, .. } = &publish.delivery;
        let bytes = counted_bytes(message).min(BUFFERED_BYTES_MAX);
        let space = match *retain && self.dropped == 0 {
            true => {
                let space = async {
                    let bytes = self.free_bytes.clone().acquire_many_owned(bytes).await.ok()?;
                    Some((self.buffer.reserve().await.ok()?, bytes))
                };
                timeout(RETAINED_WAIT_TIMEOUT, space).await.ok().flatten()
            }
            false => self.buffer.try_reserve().ok().zip(self.free_bytes.clone().try_acquire_many_owned(bytes).ok()),
        };

        let Some((slot, bytes)) = space else {
            self.dropped += 1;
            return;
        };

        let mut shown = Message { qos: message.qos.min(self.qos), retain: *retain, ..Message::clone(message) };
        shown.properties.expiry_s = publish.expiry_s;
        slot.send((LiveEvent::Item(shown), Some(bytes)));
    }

    fn report_drops(&mut self) {
        if self.dropped > 0 && self.buffer.try_send((LiveEvent::Dropped(self.dropped), None)).is_ok() {
            self.dropped = 0;
        }
    }
}
