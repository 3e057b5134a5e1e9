//! Sends retained messages to new subscriptions, one page at a time per client and several clients concurrently.
//!
//! If a client's queue is full or a partition does not respond, the next client is served in its place. A retry reads
//! the store again, so a client never receives an older message of a topic after a newer one. Newly published (live)
//! messages are held back behind the retained ones for at most [`HOLD_BACK_TIMEOUT`].

use crate::{
    client_session::{SessionClosed, retained_order::RetainedOfferResult, unsent_retained::PendingRead},
    conditions::if_complete,
    connection::Connection,
    metrics::DropReason,
    order_timeouts::OrderWait,
    retained::{Retained, candidates::Candidates, in_flight::LIVE_DELIVERY_WINDOW},
};
use rollcall_contracts::{MessageFields, RetainedPage, RetainedPosition};
use rollcall_routing::ConditionCheck as _;
use rollcall_session::Delivery;
use rollcall_types::{BootTime, Message, QoS};
use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    future::pending,
    num::NonZeroU32,
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::OwnedSemaphorePermit,
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};

/// Maximum number of pages that are read concurrently.
pub(super) const READ_CONCURRENCY: usize = 64;
/// Maximum number of subscriptions per connection that wait for their retained messages. Further requests are dropped
/// and counted.
const REQUESTS_PER_CONNECTION_MAX: usize = 16_384;
/// Maximum time that newly published messages are held back so that a session's retained messages arrive first,
/// measured from its SUBSCRIBE.
const HOLD_BACK_TIMEOUT: Duration = Duration::from_millis(1000);
/// Maximum number of sessions that hold back newly published messages until their retained messages are sent. Above it,
/// the longest-waiting session stops holding them back.
const HELD_BACK_SESSIONS_MAX: usize = 262_144;
const PAGE_READ_TIMEOUT: Duration = Duration::from_secs(1);
/// The delivery of a subscription's retained messages is abandoned if it does not advance for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a subscription waits for live messages that precede stored ones. It covers the fence of a failed node.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(10);
/// The time allowed between the commit of a retained message and its routing to subscribers. A message that was stored
/// up to this long before a subscription was made may still reach it through normal routing.
const ROUTING_ALLOWANCE: Duration = Duration::from_millis(20);
/// Initial delay before retained messages are read again after a failed read or a full client queue. It doubles until
/// the delivery advances.
const RETRY_DELAY: Duration = Duration::from_millis(20);
const RETRY_DELAY_MAX: Duration = Duration::from_millis(640);

pub(crate) enum SchedulerCommand {
    /// Sends the matching retained messages to a new subscription.
    RetainedRequest(Box<RetainedRequest>),
    /// Starts the timeout that limits how long a session holds back newly published messages behind its retained ones.
    HeldBack(Arc<Connection>),
}

/// A subscription that is waiting for its retained messages.
pub(crate) struct RetainedRequest {
    pub(super) connection: Arc<Connection>,
    pub(super) filter: String,
    qos: QoS,
    subscription_id: Option<NonZeroU32>,
    /// The position at which the next page starts.
    pub(super) next: RetainedPosition,
    candidates: Candidates,
    /// False until the request has its first turn.
    has_started: bool,
    /// The number of the SUBSCRIBE, after which live messages supersede retained ones.
    subscribe: u64,
    created_at: Instant,
    /// When this request started to wait for a retained message that may also reach the subscriber through normal
    /// routing.
    awaiting_live_since: Option<Instant>,
    /// When a stored message first had to wait for its predecessors.
    first_delayed_at: Option<Instant>,
    /// True if the latest page had to wait for an earlier message.
    is_delayed: bool,
    /// The last time at which the client was sent a message or an empty page was read. Initially the time of the
    /// SUBACK.
    last_progress_at: Instant,
    retry_delay: Duration,
    /// Delays the client's later requests.
    pending_read: Option<PendingRead>,
    _permit: OwnedSemaphorePermit,
}

/// The scheduler's next action after an attempt to read and queue one page.
enum PageOutcome {
    NextPage(Box<RetainedRequest>),
    RetryLater(Box<RetainedRequest>),
    /// The subscription is suspended. The request waits without blocking the connection's other requests.
    Paused(Box<RetainedRequest>),
    /// All messages were sent, or the request was cancelled or abandoned.
    Finished(Box<RetainedRequest>),
}

/// The active and the waiting requests for retained messages.
#[derive(Default)]
struct Scheduler {
    /// The requests that wait behind each connection's active request, by connection number.
    waiting_by_connection: HashMap<u64, VecDeque<Box<RetainedRequest>>>,
    ready: VecDeque<Box<RetainedRequest>>,
    held_back: VecDeque<(Instant, Arc<Connection>)>,
    reading: JoinSet<PageOutcome>,
    delayed: JoinSet<Box<RetainedRequest>>,
    paused: JoinSet<Box<RetainedRequest>>,
}

impl Retained {
    /// Sends retained messages to new subscriptions for as long as it is polled. Only the first call has any effect.
    pub async fn run(self: Arc<Self>) {
        let Some(mut commands) = self.command_receiver.lock().take() else { return };
        let mut scheduler = Scheduler::default();
        loop {
            // Start page reads up to the concurrency limit. A new request may first have to wait until the other nodes
            // have stored their retained messages.
            while scheduler.reading.len() < READ_CONCURRENCY
                && let Some(mut request) = scheduler.ready.pop_front()
            {
                match self.start_once(&mut request) {
                    Some(outdated_round) => scheduler.delayed.spawn(self.clone().flush_peers(outdated_round, request)),
                    None => scheduler.reading.spawn(self.clone().serve_page(request)),
                };
            }

            let release_at = scheduler.held_back.front().map(|(at, _)| *at);
            tokio::select! {
                command = commands.recv() => match command {
                    Some(SchedulerCommand::RetainedRequest(request)) => self.schedule_request(&mut scheduler, request),
                    Some(SchedulerCommand::HeldBack(connection)) => {
                        scheduler.held_back.push_back((Instant::now() + HOLD_BACK_TIMEOUT, connection));
                        if scheduler.held_back.len() > HELD_BACK_SESSIONS_MAX {
                            self.release_oldest_session(&mut scheduler, Duration::ZERO);
                        }
                    }
                    None => return,
                },
                Some(outcome) = scheduler.reading.join_next(), if !scheduler.reading.is_empty() => match outcome {
                    Ok(PageOutcome::NextPage(request)) => scheduler.ready.push_back(request),
                    Ok(PageOutcome::RetryLater(request)) => {
                        scheduler.delayed.spawn(self.clone().back_off(request));
                    }
                    Ok(PageOutcome::Finished(request)) => self.finish_request(&mut scheduler, &request),
                    Ok(PageOutcome::Paused(mut request)) => {
                        drop(request.pending_read.take());
                        self.start_next_request(&mut scheduler, &request);
                        scheduler.paused.spawn(self.clone().wait_while_suspended(request));
                    }
                    Err(_panicked) => {}
                },
                Some(request) = scheduler.delayed.join_next(), if !scheduler.delayed.is_empty() => {
                    scheduler.ready.extend(request);
                }
                Some(resumed) = scheduler.paused.join_next(), if !scheduler.paused.is_empty() => {
                    if let Ok(mut request) = resumed {
                        self.hold_live_messages(&request.connection);
                        request.subscribe = request.connection.session.latest_subscribe();
                        self.schedule_request(&mut scheduler, request);
                    }
                }
                () = sleep_until_deadline(release_at) => self.release_oldest_session(&mut scheduler, HOLD_BACK_TIMEOUT),
            }
        }
    }

    fn schedule_request(&self, scheduler: &mut Scheduler, mut request: Box<RetainedRequest>) {
        request.has_started = false;

        // A connection has one active request at a time. It has an entry in this map while one is active, and its
        // further requests wait in that entry.
        match scheduler.waiting_by_connection.get_mut(&request.connection.number) {
            Some(queue) if queue.len() >= REQUESTS_PER_CONNECTION_MAX => {
                self.metrics.record_dropped(DropReason::RetainedUnavailable);
                self.release_live_messages(&request.connection);
            }
            Some(queue) => queue.push_back(request),
            None => {
                scheduler.waiting_by_connection.insert(request.connection.number, VecDeque::new());
                scheduler.ready.push_back(request);
            }
        }
    }

    fn finish_request(&self, scheduler: &mut Scheduler, served: &RetainedRequest) {
        if let Some(link) = &served.connection.session.inbox
            && served.qos > QoS::AtMostOnce
        {
            link.end_retained_copy(&served.filter);
        }
        self.start_next_request(scheduler, served);
    }

    /// Stops holding back newly published messages for the served request, and starts the connection's next request
    /// for retained messages.
    fn start_next_request(&self, scheduler: &mut Scheduler, served: &RetainedRequest) {
        served.connection.session.end_retained_read();
        self.release_live_messages(&served.connection);

        let number = served.connection.number;
        match scheduler.waiting_by_connection.get_mut(&number).and_then(VecDeque::pop_front) {
            Some(mut next) => {
                // Restart the stall timer, because waiting for the connection's previous request is not a stall. A slow
                // client that keeps reading thus gets all its retained messages.
                next.last_progress_at = next.last_progress_at.max(served.last_progress_at);
                scheduler.ready.push_back(next);
            }
            None => {
                scheduler.waiting_by_connection.remove(&number);
            }
        }
    }

    /// Removes the oldest session from the list of those that hold back newly published messages, and releases the
    /// messages if they were held for at least `held_min`.
    fn release_oldest_session(&self, scheduler: &mut Scheduler, held_min: Duration) {
        if let Some((_, connection)) = scheduler.held_back.pop_front() {
            self.release_overdue(&connection, held_min);
        }
    }

    /// Prepares a request's first turn, and does nothing on later ones. From now on, live messages supersede stored
    /// ones.
    ///
    /// Returns the argument for [`Self::flush_peers`] if messages that were delivered without their commit must reach
    /// the store before it is read.
    fn start_once(&self, request: &mut RetainedRequest) -> Option<u64> {
        if std::mem::replace(&mut request.has_started, true) {
            return None;
        }
        request.connection.session.begin_retained_read(request.subscribe);
        self.peer_flush.prepare(&request.filter)
    }

    async fn flush_peers(self: Arc<Self>, outdated: u64, mut request: Box<RetainedRequest>) -> Box<RetainedRequest> {
        self.peer_flush.wait(outdated).await;
        request.record_progress();
        request
    }

    async fn serve_page(self: Arc<Self>, mut request: Box<RetainedRequest>) -> PageOutcome {
        let Some(store) = self.store.as_ref() else { return PageOutcome::Finished(request) };
        if self.is_cancelled(&request) {
            return self.pause_or_finish(request);
        }
        if !self.has_queue_capacity(&request) {
            return self.retry_or_abandon(request);
        }
        request.connection.session.begin_retained_read(request.subscribe);

        // Advance to the next partition that may hold a matching message. If there is none, the request is complete.
        let RetainedRequest { candidates, filter, next, .. } = &mut *request;
        if !candidates.seek(&**store, filter, next).await {
            return PageOutcome::Finished(request);
        }
        match timeout(PAGE_READ_TIMEOUT, store.matching(&request.filter, request.next.clone())).await {
            Ok(Ok(page)) => self.queue_page(page, request).await,
            Ok(Err(error)) => {
                tracing::debug!(%error, "cannot read retained messages; will retry");
                self.retry_or_abandon(request)
            }
            Err(_elapsed) => self.retry_or_abandon(request),
        }
    }

    async fn queue_page(&self, page: RetainedPage, mut request: Box<RetainedRequest>) -> PageOutcome {
        // Pair each message with its age. The page lists the ages of recently stored messages only, by index.
        let mut recent = page.recent.into_iter().peekable();
        let mut messages = Vec::with_capacity(page.messages.len());
        for (index, message) in page.messages.into_iter().enumerate() {
            let age = recent.next_if(|(recent_index, _)| *recent_index == index).map(|(_, age)| age);
            messages.push((Arc::new(message), age));
        }

        // Remove the messages that this subscription must not receive.
        messages
            .retain(|(message, _)| request.connection.passes_read_check(&message.topic, request.qos.min(message.qos)));

        if self.subscriptions.is_no_local(&request.connection.session, &request.filter) {
            // The client's own messages are not sent to it (MQTT-3.8.3-3), so no live copy supersedes them.
            messages.retain(|(message, _)| !request.connection.session.is_own_since(request.subscribe, message));
        }

        if let Some(condition) = self.subscriptions.condition_of(&request.connection.session, &request.filter) {
            for (message, age) in std::mem::take(&mut messages) {
                let passes = |fields: &MessageFields<'_>| if_complete(fields, fields.passes(&condition));
                // The store does not keep the publisher.
                if self.evaluator.run(&message, None, passes).await {
                    messages.push((message, age));
                }
                tokio::task::consume_budget().await;
            }
        }

        if messages.is_empty() {
            request.record_progress();
        }

        // Stop before the first message that would overtake an earlier one of its topic. A retry continues there.
        let first_delayed_index = self.first_delayed(&mut request, &messages).await;
        messages.truncate(first_delayed_index.unwrap_or(usize::MAX));

        // Queue the messages. Those for a persistent session's inbox are copied in runs, and the others one by one.
        let session = request.connection.session.clone();
        let granted_qos = request.qos;
        let uses_inbox = |message: &Message| session.reads_from_inbox(granted_qos.min(message.qos));
        let mut done_count = 0;
        while let Some((message, age)) = messages.get(done_count) {
            // The page may hold messages that were published after the subscription ended.
            if self.is_cancelled(&request) {
                request.advance_past(&messages[..done_count]);
                return self.pause_or_finish(request);
            }

            let inbox_run_len = messages[done_count..].iter().take_while(|(message, _)| uses_inbox(message)).count();
            let queued = match inbox_run_len {
                0 => self.queue_message(&mut request, message, *age).map(usize::from),
                _ => request.copy_to_inbox(&messages[done_count..done_count + inbox_run_len]).await,
            };

            match queued {
                // No message could be queued, so retry from here. Only a copy to the inbox is abandoned at this point
                // if it has stalled.
                Ok(0) => {
                    request.advance_past(&messages[..done_count]);
                    return if inbox_run_len > 0 {
                        self.retry_or_abandon(request)
                    } else {
                        PageOutcome::RetryLater(request)
                    };
                }
                Ok(queued_count) => {
                    request.record_progress();
                    done_count += queued_count;
                }
                Err(SessionClosed) => {
                    request.advance_past(&messages[..done_count]);
                    return self.pause_or_finish(request);
                }
            }
        }

        if first_delayed_index.is_some() {
            request.advance_past(&messages);
            return PageOutcome::RetryLater(request);
        }
        match page.next {
            Some(next) => {
                request.next = next;
                PageOutcome::NextPage(request)
            }
            None => PageOutcome::Finished(request),
        }
    }

    /// Returns the index of the first message that could overtake an earlier message of its topic.
    async fn first_delayed(
        &self,
        request: &mut RetainedRequest,
        messages: &[(Arc<Message>, Option<Duration>)],
    ) -> Option<usize> {
        let was_delayed = std::mem::take(&mut request.is_delayed);

        let session = &request.connection.session;

        // Only a recently stored message, which has an age, can have an earlier message in flight. A topic is
        // superseded if the client already gets a live message on it.
        let mut recent_topics = BTreeSet::new();
        for (message, age) in messages {
            if age.is_some() && !session.is_superseded(&message.topic) {
                recent_topics.insert(message.topic.as_str());
            }
        }

        if recent_topics.is_empty() {
            return None;
        }

        // Stop waiting for earlier messages after the timeout.
        if request.first_delayed_at.is_some_and(|at| at.elapsed() >= PREDECESSOR_TIMEOUT) {
            if was_delayed {
                OrderWait::RetainedPredecessors.record_timeout();
            }
            return None;
        }

        let mut delayed_topics = Box::pin(self.in_flight.delayed(recent_topics)).await;
        delayed_topics.retain(|topic| !session.is_superseded(topic));
        let index = messages.iter().position(|(message, _)| delayed_topics.contains(message.topic.as_str()))?;
        request.first_delayed_at.get_or_insert_with(Instant::now);
        request.is_delayed = true;
        Some(index)
    }

    /// Queues or skips one retained message. Returns false if the caller must retry, because the queue is full or the
    /// same message may still arrive through normal routing.
    fn queue_message(
        &self,
        request: &mut RetainedRequest,
        message: &Arc<Message>,
        age: Option<Duration>,
    ) -> Result<bool, SessionClosed> {
        if !self.has_queue_capacity(request) {
            return Ok(false);
        }

        // A recently stored message may also reach the client live, and must not be sent twice.
        if let Some(age) = age {
            if request.connection.session.is_superseded(&message.topic) {
                return Ok(true);
            }
            if request.should_await_live(age) {
                return Ok(false);
            }
        }

        let qos = request.qos.min(message.qos);
        let now = self.lease.now();

        // A QoS 0 message that exceeds the rate limit is dropped, which counts as handled.
        if !self.delivery.charge_delivery(qos) {
            return Ok(true);
        }

        let session = &request.connection.session;
        let mut delivery = Delivery {
            retain: true,
            subscription_ids: request.subscription_id.into_iter().collect(),
            ..Delivery::new(message.clone(), qos, now)
        };
        self.delivery.large_messages.share(&mut delivery);

        if delivery.memory_charge.is_none() && session.is_memory_charged() {
            delivery.memory_charge = Some(self.delivery.memory.charge_message(message).charge_delivery());
        }

        Ok(match session.deliver_retained(delivery, self.session_limits.memory_queue(&session.username), now)? {
            RetainedOfferResult::Queued => {
                self.metrics.record_sent(qos);
                true
            }
            RetainedOfferResult::Superseded => true,
            RetainedOfferResult::RetryLater => false,
        })
    }

    /// Returns true if the connection has lost its session or the subscription was suspended or removed (MQTT-3.10.4-2).
    pub(crate) fn is_cancelled(&self, RetainedRequest { connection, filter, .. }: &RetainedRequest) -> bool {
        !connection.session.is_attached_to(connection.number)
            || !self.subscriptions.is_active(&connection.session, filter)
    }

    fn is_suspended(&self, RetainedRequest { connection, filter, .. }: &RetainedRequest) -> bool {
        connection.session.is_attached_to(connection.number)
            && self.subscriptions.is_suspended(&connection.session, filter)
    }

    fn pause_or_finish(&self, request: Box<RetainedRequest>) -> PageOutcome {
        if self.is_suspended(&request) { PageOutcome::Paused(request) } else { PageOutcome::Finished(request) }
    }

    /// The wait ends with the connection at the latest, and the request's permit limits the number of waiters.
    async fn wait_while_suspended(self: Arc<Self>, mut request: Box<RetainedRequest>) -> Box<RetainedRequest> {
        while self.is_suspended(&request) {
            sleep(RETRY_DELAY_MAX).await;
        }
        // Messages that were stored during the suspension were not routed to the subscriber.
        request.candidates = Candidates::NotProbed;
        request.record_progress();
        request
    }

    pub(crate) fn has_queue_capacity(&self, request: &RetainedRequest) -> bool {
        let session = &request.connection.session;
        session.has_capacity_for_retained(self.session_limits.memory_queue(&session.username))
            && !(session.is_memory_charged() && self.delivery.is_memory_full())
    }

    fn retry_or_abandon(&self, request: Box<RetainedRequest>) -> PageOutcome {
        if request.has_stalled() {
            self.metrics.record_dropped(DropReason::RetainedUnavailable);
            return PageOutcome::Finished(request);
        }
        PageOutcome::RetryLater(request)
    }

    /// Waits with exponential backoff until the queue has capacity, or the request is cancelled or has stalled.
    async fn back_off(self: Arc<Self>, mut request: Box<RetainedRequest>) -> Box<RetainedRequest> {
        loop {
            sleep(request.retry_delay).await;
            request.retry_delay = (2 * request.retry_delay).min(RETRY_DELAY_MAX);
            if self.has_queue_capacity(&request) || self.is_cancelled(&request) || request.has_stalled() {
                return request;
            }
        }
    }
}

impl RetainedRequest {
    pub(crate) fn new(
        connection: Arc<Connection>,
        permit: OwnedSemaphorePermit,
        filter: String,
        qos: QoS,
        subscription_id: Option<NonZeroU32>,
        next: RetainedPosition,
        now: BootTime,
    ) -> Self {
        RetainedRequest {
            subscribe: connection.session.latest_subscribe(),
            pending_read: Some(PendingRead::begin(&connection.session, now)),
            connection,
            filter,
            qos,
            subscription_id,
            next,
            candidates: Candidates::NotProbed,
            has_started: false,
            created_at: Instant::now(),
            awaiting_live_since: None,
            first_delayed_at: None,
            is_delayed: false,
            last_progress_at: Instant::now(),
            retry_delay: RETRY_DELAY,
            _permit: permit,
        }
    }

    fn advance_past(&mut self, done: &[(Arc<Message>, Option<Duration>)]) {
        if let Some((last, _)) = done.last() {
            self.next = RetainedPosition::after_topic(self.next.partition, &last.topic);
        }
    }

    fn record_progress(&mut self) {
        self.last_progress_at = Instant::now();
        self.retry_delay = RETRY_DELAY;
        self.awaiting_live_since = None;
    }

    /// Returns true if a retained message of this age may still reach the subscriber through normal routing, so that it
    /// must be checked again later. A publish is routed and acknowledged shortly after the message is stored.
    pub(super) fn should_await_live(&mut self, age: Duration) -> bool {
        let may_arrive_live = age < LIVE_DELIVERY_WINDOW && age <= self.created_at.elapsed() + ROUTING_ALLOWANCE;

        // The wait is bounded even for a topic that is published to continuously.
        let must_wait = may_arrive_live
            && self.awaiting_live_since.get_or_insert_with(Instant::now).elapsed() < LIVE_DELIVERY_WINDOW;
        if must_wait {
            self.retry_delay = RETRY_DELAY;
        }

        must_wait
    }

    fn has_stalled(&self) -> bool {
        self.last_progress_at.elapsed() >= STALL_TIMEOUT
    }
}

async fn sleep_until_deadline(at: Option<Instant>) {
    match at {
        Some(at) => sleep_until(at).await,
        None => pending().await,
    }
}
