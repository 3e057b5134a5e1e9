//! Sends retained messages to new subscriptions, one page at a time per client and several clients concurrently.
//!
//! If a client's queue is full or a partition does not respond, the read slot goes to the next client. A retry reads
//! the store again, so a client never receives an older message of a topic after a newer one. Live messages wait at
//! most [`HELD_BACK_MAX`].

use crate::{
    client_session::{Over, retained_first::OfferedRetained},
    connection::Connection,
    metrics::DropReason,
    retained::Retained,
};
use rollcall_contracts::{RetainedPage, RetainedPlace};
use rollcall_session::Delivery;
use rollcall_types::{Message, QoS};
use std::{
    collections::{HashMap, VecDeque},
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
const AT_ONCE_MAX: usize = 64;
/// Maximum number of waiting requests per connection. Further requests are dropped and counted.
const OF_CONNECTION_MAX: usize = 16_384;
/// Maximum time that a session's live messages are held back, measured from its SUBSCRIBE.
const HELD_BACK_MAX: Duration = Duration::from_millis(1000);
/// Maximum number of sessions whose live messages are held back. Above it, the longest-waiting session is released.
const HELD_BACK_SESSIONS_MAX: usize = 262_144;
const READ_WITHIN: Duration = Duration::from_secs(1);
/// A request that makes no progress for this long is abandoned.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(30);
/// A retained message older than this is no longer expected to arrive as a live message too.
const LIVE_WITHIN: Duration = Duration::from_millis(100);
/// Allowance for the time between the commit of a retained message and its routing. A message that was stored up to
/// this long before a subscription may still reach that subscription live.
const ON_ITS_WAY: Duration = Duration::from_millis(20);
/// Initial delay before a retry after a failed read or a full queue. It doubles until the request makes progress.
const PAUSE: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(640);

pub(crate) enum Asked {
    /// Sends the matching retained messages to a new subscription.
    RetainedRequest(Box<RetainedRequest>),
    /// Starts the timeout for a session whose live messages are now held back.
    HeldBack(Arc<Connection>),
}

/// A subscription that is waiting for its retained messages.
pub(crate) struct RetainedRequest {
    pub(super) connection: Arc<Connection>,
    pub(super) filter: String,
    qos: QoS,
    subscription_id: Option<NonZeroU32>,
    /// The position at which the next page starts.
    pub(super) next: RetainedPlace,
    asked: Instant,
    /// The time at which the request started to wait for a message that may also arrive live.
    expects_live: Option<Instant>,
    /// The last time at which the client was sent a message or an empty page was read. Initially the time of the
    /// SUBACK.
    progress: Instant,
    pause: Duration,
    _permit: OwnedSemaphorePermit,
}

/// The scheduler's next action after an attempt to read and queue one page.
enum After {
    Again(Box<RetainedRequest>),
    Rest(Box<RetainedRequest>),
    /// All messages were sent, or the request was cancelled or abandoned.
    Over(Box<RetainedRequest>),
}

/// The active and the waiting requests for retained messages.
#[derive(Default)]
struct Scheduler {
    /// The requests that wait behind each connection's active request, by connection number.
    behind: HashMap<u64, VecDeque<Box<RetainedRequest>>>,
    ready: VecDeque<Box<RetainedRequest>>,
    held_back: VecDeque<(Instant, Arc<Connection>)>,
    reading: JoinSet<After>,
    resting: JoinSet<Box<RetainedRequest>>,
}

impl Retained {
    /// Sends retained messages to new subscriptions for as long as it is polled. Only the first call has any effect.
    pub async fn answer_retained(self: Arc<Self>) {
        let Some(mut waiting) = self.waiting.lock().take() else { return };
        let mut scheduler = Scheduler::default();
        loop {
            while scheduler.reading.len() < AT_ONCE_MAX
                && let Some(request) = scheduler.ready.pop_front()
            {
                scheduler.reading.spawn(self.clone().serve_page(request));
            }
            let released_at = scheduler.held_back.front().map(|(at, _)| *at);
            tokio::select! {
                asked = waiting.recv() => match asked {
                    Some(Asked::RetainedRequest(request)) => self.schedule_request(&mut scheduler, request),
                    Some(Asked::HeldBack(connection)) => {
                        scheduler.held_back.push_back((Instant::now() + HELD_BACK_MAX, connection));
                        if scheduler.held_back.len() > HELD_BACK_SESSIONS_MAX {
                            self.release_first(&mut scheduler, Duration::ZERO);
                        }
                    }
                    None => return,
                },
                Some(after) = scheduler.reading.join_next(), if !scheduler.reading.is_empty() => match after {
                    Ok(After::Again(request)) => scheduler.ready.push_back(request),
                    Ok(After::Rest(request)) => {
                        scheduler.resting.spawn(self.clone().rest(request));
                    }
                    Ok(After::Over(request)) => self.next_of_connection(&mut scheduler, &request),
                    Err(_panicked) => {}
                },
                Some(request) = scheduler.resting.join_next(), if !scheduler.resting.is_empty() => {
                    scheduler.ready.extend(request);
                }
                () = passed(released_at) => self.release_first(&mut scheduler, HELD_BACK_MAX),
            }
        }
    }

    fn schedule_request(&self, scheduler: &mut Scheduler, request: Box<RetainedRequest>) {
        match scheduler.behind.get_mut(&request.connection.number) {
            Some(behind) if behind.len() >= OF_CONNECTION_MAX => {
                self.metrics.dropped(DropReason::RetainedUnavailable);
                self.let_go(&request.connection);
            }
            Some(behind) => behind.push_back(request),
            None => {
                scheduler.behind.insert(request.connection.number, VecDeque::new());
                scheduler.ready.push_back(request);
            }
        }
    }

    /// Releases the finished request's hold on live messages, and starts the connection's next request.
    fn next_of_connection(&self, scheduler: &mut Scheduler, served: &RetainedRequest) {
        if let Some(link) = served.connection.session.inbox.as_ref().filter(|_| served.qos > QoS::AtMostOnce) {
            link.end_copies(&served.filter);
        }
        self.let_go(&served.connection);
        let number = served.connection.number;
        match scheduler.behind.get_mut(&number).and_then(VecDeque::pop_front) {
            Some(mut next) => {
                // Time spent behind the previous request is not a stall, so a slow client that keeps reading is not
                // abandoned.
                next.progress = next.progress.max(served.progress);
                scheduler.ready.push_back(next);
            }
            None => {
                scheduler.behind.remove(&number);
            }
        }
    }

    /// Takes the longest-waiting session, and releases its live messages if they were held for at least `longest`.
    fn release_first(&self, scheduler: &mut Scheduler, longest: Duration) {
        let Some((_, connection)) = scheduler.held_back.pop_front() else { return };
        let dropped = connection.session.let_go_after(longest, self.config.queue_limits(), self.lease.now());
        (0..dropped).for_each(|_| self.metrics.dropped(DropReason::QueueFull));
    }

    async fn serve_page(self: Arc<Self>, request: Box<RetainedRequest>) -> After {
        let Some(store) = self.store.as_ref() else { return After::Over(request) };
        let session = request.connection.session.clone();
        if self.is_cancelled(&request) {
            session.end_reading();
            return After::Over(request);
        }
        if !self.has_room_for_retained(&request) {
            return self.rest_or_give_up(request);
        }
        session.read_retained();
        let after = match timeout(READ_WITHIN, store.matching(&request.filter, request.next.clone())).await {
            Ok(Ok(page)) => self.queue_page(page, request).await,
            Ok(Err(error)) => {
                tracing::debug!(%error, "cannot read retained messages; will retry");
                self.rest_or_give_up(request)
            }
            Err(_elapsed) => self.rest_or_give_up(request),
        };
        // While a live message is expected, keep tracking superseded topics until the page is read again.
        if !matches!(&after, After::Rest(request) if request.expects_live.is_some()) {
            session.end_reading();
        }
        after
    }

    async fn queue_page(&self, page: RetainedPage, mut request: Box<RetainedRequest>) -> After {
        if page.messages.is_empty() {
            request.progresses();
        }
        let mut recent = page.recent.into_iter().peekable();
        let mut kept_ago = |place| recent.next_if(|(recent, _)| *recent == place).map(|(_, ago)| ago);
        let messages =
            page.messages.into_iter().enumerate().map(|(place, message)| (Arc::new(message), kept_ago(place)));
        let messages: Vec<_> = messages.collect();
        let (session, granted) = (request.connection.session.clone(), request.qos);
        let is_copied = |message: &Message| session.reads_from_inbox(granted.min(message.qos));
        let mut done = 0;
        while let Some((message, kept_ago)) = messages.get(done) {
            // The page may hold messages that were published after the subscription ended.
            if self.is_cancelled(&request) {
                return After::Over(request);
            }
            let copies = messages[done..].iter().take_while(|(message, _)| is_copied(message)).count();
            let taken = match copies {
                0 => self.queue_retained(&mut request, message, *kept_ago).map(usize::from),
                _ => request.copy_to_inbox(&messages[done..done + copies]).await,
            };
            match taken {
                Ok(0) => {
                    if let Some((last, _)) = messages[..done].last() {
                        request.next = RetainedPlace::behind(request.next.partition, &last.topic);
                    }
                    return if copies > 0 { self.rest_or_give_up(request) } else { After::Rest(request) };
                }
                Ok(taken) => {
                    request.progresses();
                    done += taken;
                }
                Err(Over) => return After::Over(request),
            }
        }
        match page.next {
            Some(next) => {
                request.next = next;
                After::Again(request)
            }
            None => After::Over(request),
        }
    }

    /// Queues or skips one retained message. Returns false if the caller must retry, because the queue is full or the
    /// message may still arrive live.
    fn queue_retained(
        &self,
        request: &mut RetainedRequest,
        message: &Arc<Message>,
        kept_ago: Option<Duration>,
    ) -> Result<bool, Over> {
        if !self.has_room_for_retained(request) {
            return Ok(false);
        }
        if let Some(kept_ago) = kept_ago {
            if request.connection.session.is_overtaken(&message.topic) {
                return Ok(true);
            }
            if request.expects_live(kept_ago) {
                return Ok(false);
            }
        }
        let (qos, now) = (request.qos.min(message.qos), self.lease.now());
        if !self.delivery.charge_delivery(qos) {
            return Ok(true);
        }
        let session = &request.connection.session;
        let delivery = Delivery {
            retain: true,
            subscription_ids: request.subscription_id.into_iter().collect(),
            kept: session.is_heavy().then(|| self.delivery.memory.weigh(message).keep()),
            ..Delivery::new(message.clone(), qos, now)
        };
        Ok(match session.deliver_retained(delivery, self.config.queue_limits(), now)? {
            OfferedRetained::Queued => {
                self.metrics.sent(qos);
                true
            }
            OfferedRetained::Overtaken => true,
            OfferedRetained::NotNow => false,
        })
    }

    /// Returns true if the connection has lost its session or the subscription was removed (MQTT-3.10.4-2).
    pub(crate) fn is_cancelled(&self, RetainedRequest { connection, filter, .. }: &RetainedRequest) -> bool {
        !connection.session.is_held_by(connection.number) || !self.subscriptions.contains(&connection.session, filter)
    }

    pub(crate) fn has_room_for_retained(&self, request: &RetainedRequest) -> bool {
        let session = &request.connection.session;
        session.has_room_for_retained(self.config.queue_limits())
            && !(session.is_heavy() && self.delivery.is_memory_full())
    }

    fn rest_or_give_up(&self, request: Box<RetainedRequest>) -> After {
        if request.is_given_up() {
            self.metrics.dropped(DropReason::RetainedUnavailable);
            return After::Over(request);
        }
        After::Rest(request)
    }

    /// Waits with exponential backoff until the queue has capacity, or the request is cancelled or has stalled.
    async fn rest(self: Arc<Self>, mut request: Box<RetainedRequest>) -> Box<RetainedRequest> {
        loop {
            sleep(request.pause).await;
            request.pause = (2 * request.pause).min(PAUSE_MAX);
            if self.has_room_for_retained(&request) || self.is_cancelled(&request) || request.is_given_up() {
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
        next: RetainedPlace,
    ) -> Self {
        RetainedRequest {
            connection,
            filter,
            qos,
            subscription_id,
            next,
            asked: Instant::now(),
            expects_live: None,
            progress: Instant::now(),
            pause: PAUSE,
            _permit: permit,
        }
    }

    fn progresses(&mut self) {
        (self.progress, self.pause, self.expects_live) = (Instant::now(), PAUSE, None);
    }

    /// Returns true if a message of this age may still arrive live, so that it must be checked again later. A publish
    /// is routed and acknowledged shortly after the message is stored.
    pub(super) fn expects_live(&mut self, kept_ago: Duration) -> bool {
        let may_come = kept_ago < LIVE_WITHIN && kept_ago <= self.asked.elapsed() + ON_ITS_WAY;
        // The wait is bounded even for a topic that is published to continuously.
        let expects = may_come && self.expects_live.get_or_insert_with(Instant::now).elapsed() < LIVE_WITHIN;
        if expects {
            self.pause = PAUSE;
        }
        expects
    }

    fn is_given_up(&self) -> bool {
        self.progress.elapsed() >= GIVEN_UP_AFTER
    }
}

async fn passed(at: Option<Instant>) {
    match at {
        Some(at) => sleep_until(at).await,
        None => pending().await,
    }
}
