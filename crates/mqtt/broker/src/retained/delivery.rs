//! Sends retained messages to new subscriptions, one page at a time per client and several clients concurrently.
//!
//! If a client's queue is full or a partition does not respond, the next client is served in its place. A retry reads
//! the store again, so a client never receives an older message of a topic after a newer one. Newly published (live)
//! messages are held back behind the retained ones for at most [`HOLD_BACK_TIMEOUT`].
//!
//! A stored message is *superseded*, and is skipped, if the client gets the same or a newer message of its topic live.
//! Its *predecessors* are earlier messages of its topic that are still in flight. A subscription is *suspended* while a
//! policy denies it.

use crate::{
    batch,
    client_session::{SessionClosed, retained_order::RetainedOfferResult},
    conditions::if_complete,
    connection::Connection,
    metrics::DropReason,
    order_timeouts::OrderWait,
    retained::{
        Retained,
        candidates::Candidates,
        request::{MessageWithAge, RetainedRequest},
    },
};
use rollcall_contracts::{MessageFields, RetainedPage};
use rollcall_routing::ConditionCheck as _;
use rollcall_session::Delivery;
use rollcall_types::{Message, QoS};
use std::{
    collections::{HashMap, VecDeque},
    future::pending,
    sync::Arc,
    time::Duration,
};
use tokio::{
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
/// How long a subscription waits for live messages that precede stored ones. It covers the fence of a failed node.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest delay before retained messages are read again.
const RETRY_DELAY_MAX: Duration = Duration::from_millis(640);

pub(crate) enum SchedulerCommand {
    /// Sends the matching retained messages to a new subscription.
    RetainedRequest(Box<RetainedRequest>),
    /// Starts the timeout that limits how long a session holds back newly published messages behind its retained ones.
    HeldBack(Arc<Connection>),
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
    /// The active requests that can read their next page.
    ready: VecDeque<Box<RetainedRequest>>,
    /// The connections that hold back live messages, each with the time of their release; earliest first.
    held_back: VecDeque<(Instant, Arc<Connection>)>,
    reading: JoinSet<PageOutcome>,
    /// The active requests that wait for a retry, or for other nodes to commit retained messages.
    delayed: JoinSet<Box<RetainedRequest>>,
    /// The requests whose subscription is suspended.
    paused: JoinSet<Box<RetainedRequest>>,
}

impl Retained {
    /// Sends retained messages to new subscriptions for as long as it is polled. Only the first call has any effect.
    pub async fn run(self: Arc<Self>) {
        let Some(mut commands) = self.command_receiver.lock().take() else { return };
        let mut scheduler = Scheduler::default();
        loop {
            self.start_page_reads(&mut scheduler);

            let release_at = scheduler.held_back.front().map(|(at, _)| *at);
            tokio::select! {
                command = commands.recv() => match command {
                    Some(command) => self.handle_command(&mut scheduler, command),
                    None => return,
                },
                // In the next three branches, a task that has panicked yields an error, which is ignored.
                Some(joined) = scheduler.reading.join_next(), if !scheduler.reading.is_empty() => {
                    if let Ok(outcome) = joined {
                        self.handle_page_outcome(&mut scheduler, outcome);
                    }
                }
                Some(joined) = scheduler.delayed.join_next(), if !scheduler.delayed.is_empty() => {
                    if let Ok(request) = joined {
                        scheduler.ready.push_back(request);
                    }
                }
                Some(joined) = scheduler.paused.join_next(), if !scheduler.paused.is_empty() => {
                    if let Ok(request) = joined {
                        self.resume_request(&mut scheduler, request);
                    }
                }
                () = sleep_until_deadline(release_at) => self.release_oldest_session(&mut scheduler, HOLD_BACK_TIMEOUT),
            }
        }
    }

    /// Starts a task for each ready request, up to the concurrency limit.
    fn start_page_reads(self: &Arc<Self>, scheduler: &mut Scheduler) {
        while scheduler.reading.len() < READ_CONCURRENCY
            && let Some(mut request) = scheduler.ready.pop_front()
        {
            // Before its first page, a request may have to wait until the other nodes have committed their retained
            // messages. The result is `Some` in that case, and `None` if the page can be read now.
            match self.prepare_first_read(&mut request) {
                Some(last_started_round) => {
                    scheduler.delayed.spawn(self.clone().wait_for_peer_commits(last_started_round, request))
                }
                // Further pages are read on the connection's thread, which then finds them in its core's cache.
                None if request.next.within.is_some() => {
                    let runtime = request.runtime.clone();
                    scheduler.reading.spawn_on(self.clone().serve_page(request), &runtime)
                }
                None => scheduler.reading.spawn(self.clone().serve_page(request)),
            };
        }
    }

    fn handle_command(&self, scheduler: &mut Scheduler, command: SchedulerCommand) {
        match command {
            SchedulerCommand::RetainedRequest(request) => self.schedule_request(scheduler, request),
            SchedulerCommand::HeldBack(connection) => {
                scheduler.held_back.push_back((Instant::now() + HOLD_BACK_TIMEOUT, connection));
                if scheduler.held_back.len() > HELD_BACK_SESSIONS_MAX {
                    // Too many sessions hold back live messages, so the oldest one is released before its timeout.
                    let held_min = Duration::ZERO;
                    self.release_oldest_session(scheduler, held_min);
                }
            }
        }
    }

    fn handle_page_outcome(self: &Arc<Self>, scheduler: &mut Scheduler, outcome: PageOutcome) {
        match outcome {
            PageOutcome::NextPage(request) => scheduler.ready.push_back(request),
            PageOutcome::RetryLater(request) => {
                scheduler.delayed.spawn(self.clone().back_off(request));
            }
            PageOutcome::Finished(request) => self.finish_request(scheduler, &request),
            PageOutcome::Paused(mut request) => {
                // A suspension can last indefinitely, so nothing may wait for this request. Dropping `pending_read`
                // unblocks the client's later packets, and `start_next_request` unblocks its other subscriptions.
                drop(request.pending_read.take());
                self.start_next_request(scheduler, &request);
                scheduler.paused.spawn(self.clone().wait_while_suspended(request));
            }
        }
    }

    /// Schedules a paused request again after its suspension has ended, as if the client had just subscribed.
    fn resume_request(&self, scheduler: &mut Scheduler, mut request: Box<RetainedRequest>) {
        self.hold_live_messages(&request.connection);
        request.subscribe_number = request.connection.session.latest_subscribe();
        self.schedule_request(scheduler, request);
    }

    /// Queues a new or resumed request behind the connection's other requests. Drops it if that queue is full.
    fn schedule_request(&self, scheduler: &mut Scheduler, mut request: Box<RetainedRequest>) {
        // A resumed request must go through `prepare_first_read` again.
        request.has_started = false;

        // A connection has one active request at a time. It has an entry in this map while one is active, and its
        // further requests wait in that entry.
        match scheduler.waiting_by_connection.get_mut(&request.connection.number) {
            Some(queue) if queue.len() >= REQUESTS_PER_CONNECTION_MAX => {
                self.metrics.record_dropped(DropReason::RetainedUnavailable);

                // The request is dropped, so live messages must no longer be held back for it.
                self.release_live_messages(&request.connection);
            }
            Some(queue) => queue.push_back(request),
            None => {
                scheduler.waiting_by_connection.insert(request.connection.number, VecDeque::new());
                scheduler.ready.push_back(request);
            }
        }
    }

    /// Ends a request that is complete, cancelled or abandoned, and starts the connection's next one.
    fn finish_request(&self, scheduler: &mut Scheduler, served: &RetainedRequest) {
        // For a QoS 1 or 2 subscription of a persistent session, retained messages are written to the session's inbox.
        // The inbox stores how far that has come, so that the next connection can continue. Record that this request
        // has no more messages to write.
        if let Some(link) = &served.connection.session.inbox
            && served.qos > QoS::AtMostOnce
        {
            link.end_retained_copy(&served.filter);
        }
        self.start_next_request(scheduler, served);
    }

    /// Called when the request `served` has finished or is paused. Stops tracking superseded topics and holding back
    /// live messages for it, and starts the connection's next request for retained messages.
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

    /// Before a request's first page, starts tracking the topics that live messages supersede. Later calls do nothing.
    ///
    /// Returns `None` if the store can be read now. If some retained messages were delivered but may not be committed
    /// yet, it returns the `last_started_round` with which the caller must call `wait_for_peer_commits`.
    fn prepare_first_read(&self, request: &mut RetainedRequest) -> Option<u64> {
        if request.has_started {
            return None;
        }
        request.has_started = true;

        request.connection.session.begin_retained_read(request.subscribe_number);
        self.peer_flush.prepare(&request.filter)
    }

    /// Waits until the other nodes have committed the retained messages that were already delivered, or until a
    /// timeout.
    ///
    /// Concurrent requests share one numbered *round* of calls to those nodes. `last_started_round` began before this
    /// request and may miss a message, so only a later round ends the wait.
    async fn wait_for_peer_commits(
        self: Arc<Self>,
        last_started_round: u64,
        mut request: Box<RetainedRequest>,
    ) -> Box<RetainedRequest> {
        self.peer_flush.wait(last_started_round).await;
        request.record_progress();
        request
    }

    /// Reads the request's next page from the store, and queues its messages for the client.
    async fn serve_page(self: Arc<Self>, mut request: Box<RetainedRequest>) -> PageOutcome {
        let Some(store) = self.store.as_ref() else { return PageOutcome::Finished(request) };

        // A suspended subscription also counts as cancelled, but its request is only paused.
        if self.is_cancelled(&request) {
            return self.pause_or_finish(request);
        }
        if !self.has_queue_capacity(&request) {
            return self.retry_or_abandon(request);
        }

        // This restarts the tracking of superseded topics if there were too many to track during an earlier page.
        request.connection.session.begin_retained_read(request.subscribe_number);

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

    /// Queues the messages of one page that the subscription must receive, and moves the request's position past those
    /// that are done. Stops early if a message has to wait or the subscription ends.
    async fn queue_page(&self, page: RetainedPage, mut request: Box<RetainedRequest>) -> PageOutcome {
        let mut messages = pair_with_ages(page.messages, page.recent);
        self.remove_excluded(&request, &mut messages);

        // If the subscription has a `$where` condition, keep only the messages that satisfy it.
        if let Some(condition) = self.subscriptions.condition_of(&request.connection.session, &request.filter) {
            for (message, age) in std::mem::take(&mut messages) {
                // `if_complete` yields `None` if the condition is too expensive to evaluate inline. The evaluator then
                // evaluates it and calls `passes` again.
                let passes = |fields: &MessageFields<'_>| if_complete(fields, fields.passes(&condition));
                let publisher = None; // The store does not keep the publisher.
                if self.evaluator.run(&message, publisher, passes).await {
                    messages.push((message, age));
                }
                tokio::task::consume_budget().await;
            }
        }

        // A page with nothing to send must not count toward the stall timeout.
        if messages.is_empty() {
            request.record_progress();
        }

        // Stop before the first message that would overtake an earlier one of its topic. A retry continues there.
        let first_delayed_index = self.first_delayed_index(&mut request, &messages).await;
        if let Some(index) = first_delayed_index {
            messages.truncate(index);
        }

        // Queue the messages in order. Consecutive messages for a persistent session's inbox are copied as one batch,
        // and so are those for the session's memory queue.
        let session = request.connection.session.clone();
        let granted_qos = request.qos;
        let uses_inbox = |message: &Message| session.reads_from_inbox(granted_qos.min(message.qos));
        let mut done_count = 0;
        while done_count < messages.len() {
            // The page may hold messages that were published after the subscription ended.
            if self.is_cancelled(&request) {
                request.advance_past(&messages[..done_count]);
                return self.pause_or_finish(request);
            }

            let inbox_batch_len = messages[done_count..].iter().take_while(|(message, _)| uses_inbox(message)).count();
            let handled = if inbox_batch_len > 0 {
                request.copy_to_inbox(&messages[done_count..done_count + inbox_batch_len]).await
            } else {
                let run = messages[done_count..].iter().take_while(|(message, _)| !uses_inbox(message));
                self.delivery.in_batch(|_| self.queue_messages(&mut request, run))
            };

            match handled {
                // No message was queued or skipped, so the next attempt starts at this one. If writing to the inbox has
                // stalled, the request is abandoned here. For a full memory queue, `serve_page` makes that check.
                Ok(0) => {
                    request.advance_past(&messages[..done_count]);
                    return if inbox_batch_len > 0 {
                        self.retry_or_abandon(request)
                    } else {
                        PageOutcome::RetryLater(request)
                    };
                }
                Ok(handled_count) if inbox_batch_len > 0 => {
                    request.record_progress();
                    done_count += handled_count;
                }
                Ok(handled_count) => done_count += handled_count,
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

    /// Removes the messages that the client may not read, and those that No Local excludes.
    fn remove_excluded(&self, request: &RetainedRequest, messages: &mut Vec<MessageWithAge>) {
        let connection = &request.connection;
        messages.retain(|(message, _)| connection.passes_read_check(&message.topic, request.qos.min(message.qos)));

        // With No Local, a message that the client has published since its SUBSCRIBE is not sent to it live
        // (MQTT-3.8.3-3). The stored copy is therefore not marked as superseded, and must be removed here.
        if self.subscriptions.is_no_local(&connection.session, &request.filter) {
            messages.retain(|(message, _)| !connection.session.is_own_since(request.subscribe_number, message));
        }
    }

    /// Returns the index of the first message that must wait because an earlier message of its topic is still in
    /// flight. Returns `None` if all messages can be sent, or if the request has waited for [`PREDECESSOR_TIMEOUT`].
    async fn first_delayed_index(&self, request: &mut RetainedRequest, messages: &[MessageWithAge]) -> Option<usize> {
        let was_previous_attempt_delayed = std::mem::take(&mut request.is_delayed);

        let session = &request.connection.session;

        // Only a recently stored message, which has an age, can have an earlier message in flight. A topic is
        // superseded if the client already gets a live message on it.
        let recent = messages.iter().filter(|(_, age)| age.is_some());
        let recent_topics = Vec::from_iter(recent.map(|(message, _)| message.topic.as_str()));
        let is_wanted = |topic: &str| !session.is_superseded(topic);
        if !recent_topics.iter().any(|topic| is_wanted(topic)) {
            return None;
        }

        // Once the timeout has passed, all remaining pages are sent without waiting. The metric counts the timeout only
        // for the page that was waiting, and not again for each later page.
        if request.first_delayed_at.is_some_and(|at| at.elapsed() >= PREDECESSOR_TIMEOUT) {
            if was_previous_attempt_delayed {
                OrderWait::RetainedPredecessors.record_timeout();
            }
            return None;
        }

        let mut delayed_topics = Box::pin(self.in_flight.delayed(recent_topics, is_wanted)).await;

        // A live message may have superseded a topic during the await.
        delayed_topics.retain(|topic| is_wanted(topic));
        let index = messages.iter().position(|(message, _)| delayed_topics.contains(message.topic.as_str()))?;
        request.first_delayed_at.get_or_insert_with(Instant::now);
        request.is_delayed = true;
        Some(index)
    }

    /// Offers messages to the session's memory queue until one must wait, and returns how many are handled.
    fn queue_messages<'a>(
        &self,
        request: &mut RetainedRequest,
        messages: impl Iterator<Item = &'a MessageWithAge>,
    ) -> Result<usize, SessionClosed> {
        if !self.has_queue_capacity(request) {
            return Ok(0);
        }

        let mut handled_count = 0;
        for (message, age) in messages {
            match self.queue_message(request, message, *age) {
                Ok(true) => handled_count += 1,
                Err(closed) if handled_count == 0 => return Err(closed),
                Ok(false) | Err(_) => break,
            }

            request.record_progress();
            request.has_queued = true;
        }

        Ok(handled_count)
    }

    /// Offers one retained message to the session's memory queue. Returns true if the message is handled, that is,
    /// queued or skipped. Returns false if the caller must retry, because the queue is full or the same message may
    /// still arrive live.
    fn queue_message(
        &self,
        request: &mut RetainedRequest,
        message: &Arc<Message>,
        age: Option<Duration>,
    ) -> Result<bool, SessionClosed> {
        if self.lacks_memory_for(&request.connection) {
            return Ok(false);
        }

        // A recently stored message may also reach the client live, and must not be sent twice.
        if age.is_some_and(|age| request.should_await_live(age)) {
            return Ok(request.connection.session.is_superseded(&message.topic));
        }

        let qos = request.qos.min(message.qos);
        let now = batch::now(&*self.lease);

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

        // If an equal large message is already in memory, the delivery uses that one instead of a second copy.
        self.delivery.large_messages.share(&mut delivery);

        // Count the message toward the node's queue memory, unless `share` has done so for a large message.
        if delivery.memory_charge.is_none() && session.is_memory_charged() {
            delivery.memory_charge = Some(self.delivery.memory.charge_message(message).charge_delivery());
        }

        let queue_limits = self.session_limits.memory_queue(&session.username);
        Ok(match session.deliver_retained(delivery, queue_limits, now)? {
            RetainedOfferResult::Queued => {
                self.metrics.record_sent(qos);
                true
            }
            RetainedOfferResult::Superseded => true,
            RetainedOfferResult::RetryLater => false,
        })
    }

    /// Returns true if the connection has lost its session, or the subscription is suspended or gone (MQTT-3.10.4-2).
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

    /// Polls until the subscription is no longer suspended or its connection has ended, and returns the request. The
    /// number of such tasks is bounded, because each request holds a permit.
    async fn wait_while_suspended(self: Arc<Self>, mut request: Box<RetainedRequest>) -> Box<RetainedRequest> {
        while self.is_suspended(&request) {
            sleep(RETRY_DELAY_MAX).await;
        }
        // Messages may have been stored during the suspension, so find out again which partitions have matching ones.
        request.candidates = Candidates::NotProbed;
        request.record_progress();
        request
    }

    pub(crate) fn has_queue_capacity(&self, request: &RetainedRequest) -> bool {
        let session = &request.connection.session;
        session.has_capacity_for_retained(self.session_limits.memory_queue(&session.username))
            && !self.lacks_memory_for(&request.connection)
    }

    fn lacks_memory_for(&self, connection: &Connection) -> bool {
        connection.session.is_memory_charged() && self.delivery.is_memory_full()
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
            if std::mem::take(&mut request.has_queued) {
                let _ = timeout(request.retry_delay, request.connection.session.until_retained_sent()).await;
            } else {
                sleep(request.retry_delay).await;
            }

            request.retry_delay = (2 * request.retry_delay).min(RETRY_DELAY_MAX);
            if self.has_queue_capacity(&request) || self.is_cancelled(&request) || request.has_stalled() {
                return request;
            }
        }
    }
}

/// Pairs each message of a page with its age. `ages` lists only the recently stored messages, by ascending index.
fn pair_with_ages(messages: Vec<Message>, ages: Vec<(usize, Duration)>) -> Vec<MessageWithAge> {
    let mut ages = ages.into_iter().peekable();
    let mut paired = Vec::with_capacity(messages.len());
    for (index, message) in messages.into_iter().enumerate() {
        let age = ages.next_if(|(recent_index, _)| *recent_index == index).map(|(_, age)| age);
        paired.push((Arc::new(message), age));
    }

    paired
}

async fn sleep_until_deadline(at: Option<Instant>) {
    match at {
        Some(at) => sleep_until(at).await,
        None => pending().await,
    }
}
