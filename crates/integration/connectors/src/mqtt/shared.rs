//! A connection that a source and sinks use at the same time. A task reads, writes and pings, and queues each incoming
//! packet for its consumer.

use super::{
    codec::{self, Delivery, Incoming, Limits, Outgoing},
    connection::{Connection, Peer},
    reason,
};
use bytes::BytesMut;
use parking_lot::Mutex;
use rollcall_mqtt_codec::{Ack, PINGREQ, ack};
use rollcall_resources::integration::ConnectorError;
use std::{
    collections::{BTreeMap, HashSet, VecDeque},
    convert::Infallible,
    hash::BuildHasher as _,
    mem,
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{Mutex as AsyncMutex, MutexGuard as AsyncMutexGuard, Notify},
    task::JoinSet,
    time::{Instant, sleep_until, timeout_at},
};

/// How much is read while the source takes no messages. Some brokers disconnect a client whose socket stays full.
const READ_AHEAD_BYTES_MAX: usize = 8 * 1024 * 1024;
/// How long a source with a full queue may delay the responses that a sink waits for.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long other incoming data may extend the wait for a response that can be queued behind it.
const WAIT_EXTENSION_MAX: Duration = Duration::from_secs(600);
/// The packet ids up to this one are for SUBSCRIBE and UNSUBSCRIBE.
pub(super) const SUBSCRIBE_ID_MAX: u16 = 1_000;
const RETAINED_TOPICS_MAX: usize = 1 << 20;

/// Why a connection has ended.
#[derive(Clone)]
pub(super) struct Failure {
    pub(super) error: ConnectorError,
    /// Set if the broker closed the connection: its reason code, or "unspecified error" if it sent none.
    pub(super) code: Option<u8>,
}

impl From<ConnectorError> for Failure {
    fn from(error: ConnectorError) -> Self {
        Failure { error, code: None }
    }
}

impl From<Failure> for ConnectorError {
    fn from(failure: Failure) -> Self {
        failure.error
    }
}

/// The messages that wait for the source.
#[derive(Default)]
pub(super) struct Deliveries {
    queue: VecDeque<Delivery>,
    bytes: usize,
    full_since: Option<Instant>,
    /// A QoS 1 message was discarded without PUBACK. The broker sends it again only on a new connection.
    pub(super) needs_redelivery: bool,
    /// The number of discarded messages, by QoS.
    pub(super) discarded: [u64; 2],
}

impl Deliveries {
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn take(&mut self, count_max: usize, bytes_max: usize) -> Vec<Delivery> {
        let mut taken = Vec::new();
        let before = self.bytes;
        while taken.len() < count_max
            && before - self.bytes < bytes_max
            && let Some(delivery) = self.queue.pop_front()
        {
            self.bytes -= size(&delivery);
            taken.push(delivery);
        }

        self.full_since = (self.bytes >= READ_AHEAD_BYTES_MAX).then(Instant::now);
        taken
    }

    fn push(&mut self, delivery: Delivery) {
        if self.needs_redelivery || self.is_stalled() {
            self.needs_redelivery |= delivery.acknowledgement.is_some();
            self.discarded[usize::from(delivery.acknowledgement.is_some())] += 1;
            return;
        }

        self.bytes += size(&delivery);
        self.queue.push_back(delivery);
        self.full_since = (self.bytes >= READ_AHEAD_BYTES_MAX).then(Instant::now);
    }

    fn is_stalled(&self) -> bool {
        self.full_since.is_some_and(|since| since.elapsed() >= STALL_TIMEOUT)
    }
}

fn size(Delivery { record, .. }: &Delivery) -> usize {
    let properties = &record.properties;
    let user = properties.user.iter().flat_map(|(name, value)| [name, value]);
    let texts = user.chain(&properties.content_type).chain(&properties.response_topic).chain([&record.topic]);
    let binary = record.payload.len() + properties.correlation_data.as_ref().map_or(0, Vec::len);
    size_of::<Delivery>() + binary + texts.map(|text| size_of::<String>() + text.len()).sum::<usize>()
}

/// The hashes of the topics whose retained message has passed through the connection, in either direction.
#[derive(Default)]
pub(super) struct RetainedTopics(HashSet<u64>);

impl RetainedTopics {
    pub(super) fn insert(&mut self, topic: &str) {
        if self.0.len() < RETAINED_TOPICS_MAX {
            let hash = self.0.hasher().hash_one(topic);
            self.0.insert(hash);
        }
    }

    pub(super) fn contains(&self, topic: &str) -> bool {
        self.0.contains(&self.0.hasher().hash_one(topic))
    }
}

#[derive(Default)]
pub(super) struct State {
    pub(super) output: BytesMut,
    pub(super) deliveries: Deliveries,
    /// Reason codes by packet id. An UNSUBACK has 0.
    pub(super) subacks: BTreeMap<u16, u8>,
    pub(super) retained: RetainedTopics,
    pub(super) pings_answered: u64,
    pings_sent: u64,
    /// Packet ids and reason codes.
    pubacks: Vec<(u16, u8)>,
    unacknowledged: HashSet<u16>,
    last_id: u16,
    is_flushed: bool,
    /// When the broker last sent anything but a PINGRESP or PUBREL.
    active_at: Option<Instant>,
    /// Set while a sink has its turn. It applies to every wait, because all packets are queued behind the upload.
    upload_timeout: Option<Duration>,
    failure: Option<Failure>,
}

impl State {
    /// Returns the value of `pings_answered` from which this ping is answered.
    pub(super) fn ping(&mut self) -> u64 {
        self.output.extend_from_slice(&PINGREQ);
        self.pings_sent += 1;
        self.pings_sent
    }

    fn dispatch(&mut self, packet: Incoming, peer: &Peer) -> Result<(), Failure> {
        match packet {
            Incoming::PingResp => {
                self.pings_answered = self.pings_sent.min(self.pings_answered + 1);
                return Ok(());
            }
            Incoming::Publish(delivery) => {
                if delivery.record.retain {
                    self.retained.insert(&delivery.record.topic);
                }
                self.deliveries.push(*delivery);
            }
            Incoming::PubAck { id, code } if self.unacknowledged.remove(&id) => self.pubacks.push((id, code)),
            Incoming::PubRel(id) => {
                self.output.extend_from_slice(&ack(Ack::Complete, id));
                // It extends no wait, so a broker that never reads these responses still times out.
                return Ok(());
            }
            Incoming::SubAck { id, code } => _ = self.subacks.insert(id, code),
            Incoming::UnsubAck(id) => _ = self.subacks.insert(id, 0),
            Incoming::Disconnect(code) => {
                let error = peer.error(format!("closed the connection: {}", reason::describe(code)));
                return Err(Failure { error, code: Some(code) });
            }
            Incoming::PubAck { .. } | Incoming::ConnAck { .. } => {
                return Err(peer.error("sent an unexpected packet").into());
            }
        }

        self.active_at = Some(Instant::now());
        Ok(())
    }
}

#[derive(Default)]
struct Channel {
    state: Mutex<State>,
    wake_task: Notify,
    wake_users: Notify,
}

impl Channel {
    async fn drive(&self, mut connection: Connection) -> Result<Infallible, Failure> {
        let mut ping_due = Instant::now() + connection.peer.ping_interval();
        let mut undecoded = 0;
        loop {
            let (may_read, wake_at) = {
                let mut state = self.state.lock();
                let now = Instant::now();
                state.failure.clone().map_or(Ok(()), Err)?;

                while let Some(packet) = connection.decode()? {
                    state.dispatch(packet, &connection.peer)?;
                }

                if mem::replace(&mut undecoded, connection.undecoded_bytes()) < connection.undecoded_bytes() {
                    state.active_at = Some(now);
                }

                if now >= ping_due {
                    state.ping();
                    ping_due = now + connection.peer.ping_interval();
                }

                connection.output.unsplit(mem::take(&mut state.output));
                state.is_flushed = connection.is_flushed();

                match state.deliveries.full_since {
                    Some(_) if state.upload_timeout.is_none() => (false, ping_due),
                    Some(since) if !state.deliveries.is_stalled() => (false, ping_due.min(since + STALL_TIMEOUT)),
                    _ => (true, ping_due),
                }
            };

            self.wake_users.notify_waiters();
            tokio::select! {
                biased;
                result = connection.transfer(may_read) => {
                    result.map_err(|error| Failure { error, code: Some(reason::FAILURE_MIN) })?;
                }
                () = self.wake_task.notified() => {}
                () = sleep_until(wake_at) => {}
            }
        }
    }

    fn fail(&self, failure: Failure) {
        self.state.lock().failure.get_or_insert(failure);
        self.wake_task.notify_one();
        self.wake_users.notify_waiters();
    }
}

/// Dropping it closes the connection.
pub(super) struct SharedConnection {
    pub(super) peer: Peer,
    /// Counts the connections of one client.
    pub(super) number: u64,
    channel: Arc<Channel>,
    turn: AsyncMutex<()>,
    _task: JoinSet<()>,
}

impl SharedConnection {
    pub(super) fn new(connection: Connection, number: u64) -> Self {
        let peer = connection.peer.clone();
        let channel = Arc::new(Channel::default());
        let mut task = JoinSet::new();
        let driven = channel.clone();
        task.spawn(async move {
            let Err(failure) = driven.drive(connection).await;
            driven.fail(failure);
        });

        SharedConnection { peer, number, channel, turn: AsyncMutex::new(()), _task: task }
    }

    pub(super) fn ensure_open(&self) -> Result<(), Failure> {
        self.channel.state.lock().failure.clone().map_or(Ok(()), Err)
    }

    pub(super) fn close(&self, cause: &str) {
        let error = ConnectorError::new(format!("reconnecting to {} because {cause}", self.peer.address));
        self.channel.fail(error.into());
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.channel.state.lock());
        self.channel.wake_task.notify_one();
        result
    }

    /// Waits for the condition, and returns false at the deadline.
    pub(super) async fn wait_until(
        &self,
        deadline: impl Fn(&State) -> Instant + Send,
        condition: impl Fn(&State) -> bool + Send,
    ) -> Result<bool, Failure> {
        loop {
            let changed = self.channel.wake_users.notified();
            let due = {
                let state = self.channel.state.lock();
                if condition(&state) {
                    return Ok(true);
                }
                state.failure.clone().map_or(Ok(()), Err)?;
                deadline(&state)
            };

            if Instant::now() >= due {
                return Ok(false);
            }

            let _ = timeout_at(due, changed).await;
        }
    }

    /// Waits for a response, and closes the connection if the broker stays silent.
    pub(super) async fn wait_for(
        &self,
        packet: &str,
        condition: impl Fn(&State) -> bool + Send,
    ) -> Result<(), Failure> {
        let began = Instant::now();
        let timeout = self.peer.timeout;
        let deadline = move |state: &State| {
            let silent_since = state.active_at.unwrap_or(began).clamp(began, began + WAIT_EXTENSION_MAX);
            let unread = state.deliveries.full_since.map_or(Duration::ZERO, |_| STALL_TIMEOUT);
            silent_since + unread + state.upload_timeout.unwrap_or(timeout)
        };

        if self.wait_until(deadline, condition).await? {
            return Ok(());
        }

        self.channel.fail(self.peer.timed_out(packet).into());
        self.ensure_open()
    }

    pub(super) async fn flush(&self) -> Result<(), Failure> {
        self.wait_for("response", |state| state.is_flushed && state.output.is_empty()).await
    }

    /// Waits until no other sink publishes.
    pub(super) async fn publisher(&self) -> Publisher<'_> {
        let publisher = Publisher { connection: self, _turn: self.turn.lock().await };
        publisher.set_timeout(self.peer.timeout);
        publisher
    }
}

/// One sink's turn on a connection.
pub(super) struct Publisher<'a> {
    pub(super) connection: &'a SharedConnection,
    _turn: AsyncMutexGuard<'a, ()>,
}

impl Publisher<'_> {
    pub(super) fn set_timeout(&self, timeout: Duration) {
        self.connection.update(|state| state.upload_timeout = Some(timeout));
    }

    /// Returns the packet id, or why the broker can never accept the message.
    pub(super) fn publish(&self, message: Outgoing, limits: Limits) -> Result<u16, String> {
        self.connection.update(|state| {
            let ids = (state.last_id.max(SUBSCRIBE_ID_MAX)..u16::MAX).chain(SUBSCRIBE_ID_MAX..u16::MAX);
            let id = ids.map(|id| id + 1).find(|id| !state.unacknowledged.contains(id)).unwrap_or(u16::MAX);
            codec::publish(self.connection.peer.version, message, id, limits, &mut state.output)?;
            state.last_id = id;
            state.unacknowledged.insert(id);
            Ok(id)
        })
    }

    /// Waits for at least one acknowledgement. Returns packet ids and reason codes.
    pub(super) async fn acknowledgements(&self) -> Result<Vec<(u16, u8)>, Failure> {
        if self.connection.peer.limits.supports_qos_1 {
            self.connection.wait_for("PUBACK", |state| !state.pubacks.is_empty()).await?;
            return Ok(mem::take(&mut self.connection.channel.state.lock().pubacks));
        }
        // At QoS 0, the response to a ping is the only sign that the broker has read the messages before it.
        self.ping().await?;
        Ok(self.connection.update(|state| state.unacknowledged.drain().map(|id| (id, 0)).collect()))
    }

    pub(super) async fn ping(&self) -> Result<(), Failure> {
        let ping = self.connection.update(State::ping);
        self.connection.wait_for("PINGRESP", move |state| state.pings_answered >= ping).await
    }
}

impl Drop for Publisher<'_> {
    fn drop(&mut self) {
        let is_settled = self.connection.update(|state| {
            state.upload_timeout = None;
            state.unacknowledged.is_empty() && state.pubacks.is_empty()
        });
        if !is_settled {
            self.connection.close("a sink stopped with messages in flight");
        }
    }
}
