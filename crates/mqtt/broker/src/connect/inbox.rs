//! Attaches a connection to its session's inbox after the claim is granted.

use crate::{
    client_session::{
        ClientSession,
        inbox_link::{GroupLink, InboxLink},
    },
    config::BrokerConfig,
    connection::{Connection, registry::Registry},
    inbox_tasks::reader::InboxReader,
    inboxes::{Inboxes, readers::GroupReaders},
    instance_limits::InstanceLimits,
    metrics::Metrics,
    order_timeouts::OrderWait,
    resources::Resources,
    retained::Retained,
    session_events::SessionEvents,
    sessions::{SessionRequest, Sessions},
    subscriptions::Subscriptions,
    wills::catch_up::FeedCatchUp,
};
use futures_util::future::{BoxFuture, OptionFuture};
use rollcall_contracts::{
    Admission, ClaimGranted, Loss, LossReason, PendingOutcome, PresenceStore, RetainedPosition, mutants::Mutant,
};
use rollcall_export::{Exporter, receipts::Receipts};
use rollcall_inbox::{Attach, AttachResult, Operation, Outcome, RetainedOffset, Subscription, UNREPORTED_MAX};
use rollcall_session::{CloseReason, ConnectRefusal, InboxStart};
use rollcall_types::{Epoch, IdPattern, Incarnation};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{runtime::Handle, time::timeout};
use tokio_util::task::TaskTracker;

/// Timeout for notifying the other nodes that the session's QoS 0 messages must now go to this node. An unresponsive
/// node delays a CONNECT by at most this long.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_millis(250);
/// How long a lagging feed delays the CONNECT of a session that adds a route.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// An inbox that was attached for a CONNECT. Dropping it detaches the inbox unless a connection holds the session.
pub(crate) struct AttachedInbox {
    readers: Arc<GroupReaders>,
    sessions: Arc<Sessions>,
    pub(crate) session: Arc<ClientSession>,
    pub(crate) resumed: bool,
    is_subscribed: bool,
    has_filter_without_pattern: bool,
    /// Subscriptions whose retained messages were not all delivered to an earlier connection.
    pending_retained: Vec<Subscription>,
}

/// A committed attach that has no local session yet.
struct CommittedAttach {
    readers: Arc<GroupReaders>,
    link: InboxLink,
    attached: AttachResult,
    suspended: Vec<String>,
}

/// Resolves to true once the receipts that an earlier connection left are released.
type ReceiptRelease = Option<BoxFuture<'static, bool>>;

/// A request to attach to an inbox that is still in flight. If its CONNECT is cancelled, the inbox is detached
/// afterwards.
struct PendingAttach<'a> {
    tasks: &'a TaskTracker,
    proposed: Option<PendingOutcome>,
    group: Arc<GroupLink>,
    incarnation: Incarnation,
    expiry_s: u32,
}

/// Attaches a new connection to its inbox.
pub(crate) struct InboxAttacher {
    config: Arc<BrokerConfig>,
    metrics: Arc<Metrics>,
    store: Arc<dyn PresenceStore>,
    admission: Arc<dyn Admission>,
    registry: Arc<Registry>,
    subscriptions: Arc<Subscriptions>,
    session_tasks: TaskTracker,
    session_events: Arc<SessionEvents>,
    inboxes: Arc<Inboxes>,
    limits: Arc<InstanceLimits>,
    sessions: Arc<Sessions>,
    retained: Arc<Retained>,
    inbox_reader: Arc<InboxReader>,
    exporter: Arc<Exporter>,
    feed_catch_up: Arc<FeedCatchUp>,
}

impl InboxAttacher {
    #[allow(clippy::too_many_arguments)]
    pub(crate) fn new(
        resources: &Resources,
        session_events: &Arc<SessionEvents>,
        inboxes: &Arc<Inboxes>,
        limits: &Arc<InstanceLimits>,
        sessions: &Arc<Sessions>,
        retained: &Arc<Retained>,
        inbox_reader: &Arc<InboxReader>,
        feed_catch_up: &Arc<FeedCatchUp>,
    ) -> Arc<Self> {
        Arc::new(InboxAttacher {
            config: resources.config.clone(),
            metrics: resources.metrics.clone(),
            store: resources.store.clone(),
            admission: resources.admission.clone(),
            registry: resources.registry.clone(),
            subscriptions: resources.subscriptions.clone(),
            session_tasks: resources.session_tasks.clone(),
            session_events: session_events.clone(),
            inboxes: inboxes.clone(),
            limits: limits.clone(),
            sessions: sessions.clone(),
            retained: retained.clone(),
            inbox_reader: inbox_reader.clone(),
            exporter: resources.exporter.clone(),
            feed_catch_up: feed_catch_up.clone(),
        })
    }

    /// Attaches the connection to its session's inbox. Returns `None` if the session gets no inbox. Such a session ends
    /// with its connection.
    pub(super) async fn attach(
        &self,
        request: &mut SessionRequest,
        granted: &ClaimGranted,
        incarnation: Incarnation,
    ) -> Result<Option<AttachedInbox>, ConnectRefusal> {
        let Some((committed, released)) = self.commit_attach(request, granted, incarnation).await? else {
            request.attach_params.session_expiry_s = 0;
            return Ok(None);
        };

        let has_messages = committed.attached.next > committed.attached.first;
        self.start_delivery(self.create_session(committed, request, granted), released, has_messages).await.map(Some)
    }

    /// Commits the attach in the client's inbox group. Returns `None` if the session needs no inbox, or the group is
    /// full.
    async fn commit_attach(
        &self,
        request: &SessionRequest,
        granted: &ClaimGranted,
        incarnation: Incarnation,
    ) -> Result<Option<(CommittedAttach, ReceiptRelease)>, ConnectRefusal> {
        // A session is identified by the epoch of the claim that began it.
        let Some(session) = granted.session else { return Ok(None) };
        let is_new = session == granted.epoch;

        // The client's previous connection on this node may still be attached. A new session also ends its inbox.
        if let Some(previous_session) = self.registry.session(&request.client_id) {
            drop(self.sessions.detach_from_inbox(&previous_session, is_new));
        }
        if is_new && request.attach_params.session_expiry_s == 0 {
            return Ok(None);
        }

        let group = self.inboxes.log().map(|log| log.group_of(&request.client_id));
        let readers =
            group.and_then(|group| self.inboxes.groups.get(&group)).ok_or(ConnectRefusal::SessionsUnavailable)?;
        if self.config.filter_at_delivery {
            readers.link.require_read_checks(incarnation);
        }

        // The previous detach must be proposed before this attach.
        self.sessions.await_detach(&request.client_id).await;
        if let Some(capacity) = readers.link.log.wait_for_capacity(readers.link.id) {
            capacity.await;
        }

        let Some((mut attached, suspended)) =
            readers.link.attach(request, granted.epoch, session, incarnation, &self.session_tasks).await?
        else {
            self.metrics.record_limit_hit("inbox_bytes");
            self.metrics.record_loss(Loss::of_client(LossReason::SessionNotStored, &request.client_id), 1);
            return Ok(None);
        };

        self.session_events.report_ended_inboxes(attached.ended.take().into_iter().collect());
        let link = InboxLink { session, ..InboxLink::new(readers.link.clone(), attached.attachment, incarnation) };

        // An earlier connection may have ended before it released the receipts of its accepted QoS 2 messages.
        let released = if attached.awaiting_pubrel.is_empty() {
            None
        } else {
            let receipts = Receipts {
                log: readers.link.log.clone(),
                client_id: request.client_id.clone(),
                epoch: granted.epoch,
                incarnation,
            };

            Some(receipts.release(&self.exporter.receipt_groups(readers.link.id), &attached.awaiting_pubrel))
        };

        Ok(Some((CommittedAttach { readers: readers.clone(), link, attached, suspended }, released)))
    }

    /// Announces the session's routes and reads its first messages.
    async fn start_delivery(
        &self,
        inbox: AttachedInbox,
        released: ReceiptRelease,
        has_messages: bool,
    ) -> Result<AttachedInbox, ConnectRefusal> {
        if OptionFuture::from(released).await == Some(false) {
            return Err(ConnectRefusal::Unavailable);
        }

        // QoS 0 messages bypass the inbox, so the other nodes must learn that the session is now here.
        if inbox.is_subscribed
            && let Some(announced) = self.subscriptions.announce_session(&inbox.session)
            && timeout(ANNOUNCE_TIMEOUT, announced).await.is_err()
        {
            OrderWait::SessionRoutes.record_timeout();
        }

        // If this node lags behind the presence feed, the session's routes could match wills that are long outdated.
        // Read those wills now: the session has no connection yet, so it drops them.
        let catch_up = &self.feed_catch_up;
        if inbox.has_filter_without_pattern && !catch_up.covers_all_routes() && catch_up.is_needed() {
            if !catch_up.clone().run(CATCH_UP_TIMEOUT).await {
                OrderWait::FeedCatchUp.record_timeout();
            }
            self.retained.peer_flush.include_unread();
        }

        // Read the queued messages now, so that they follow the CONNACK immediately.
        if has_messages {
            self.inbox_reader.read_pages(&inbox.readers, vec![inbox.session.clone()]).await;
        } else {
            inbox.session.retry_read();
        }

        Ok(inbox)
    }

    /// Creates and registers the local session for an attached inbox.
    fn create_session(
        &self,
        committed: CommittedAttach,
        request: &SessionRequest,
        granted: &ClaimGranted,
    ) -> AttachedInbox {
        let CommittedAttach { readers, link, attached, suspended } = committed;
        let AttachResult {
            attachment,
            index,
            resumed,
            mut subscriptions,
            first,
            sent_below: sent,
            next,
            awaiting_pubrel: accepted,
            ..
        } = attached;

        let owner = (self.registry.next_number(), request.client_id.clone(), request.username.clone());
        let start = InboxStart { first, sent, unreported_max: UNREPORTED_MAX, accepted };
        let session = Arc::new(ClientSession::with_inbox(
            owner,
            link,
            start,
            granted.epoch,
            request.attach_params.session_expiry_s,
        ));
        if !Mutant::InboxSessionNotifiesNoOwner.is_on() {
            session.revocations.start(&*self.store, &request.client_id, granted);
        }

        // The inbox may hold QoS 0 messages from the offline period. Live ones must not overtake them.
        if self.config.queue_qos_0 && next > first {
            session.place_barrier_at(next);
        }

        let is_subscribed = !subscriptions.is_empty();
        let has_filter_without_pattern = subscriptions
            .iter()
            .any(|subscription| IdPattern::of(request.client_id.as_str(), &subscription.filter).is_none());
        if is_subscribed {
            let all = subscriptions.iter().map(Into::into).collect();
            self.subscriptions.import(&session, all, |subscription| suspended.contains(&subscription.filter));
            self.limits.update_subscription_gauge();
        }

        // Have the group's reader deliver this inbox's messages from now on.
        readers.link.last_seen_index.fetch_max(index.0, Ordering::SeqCst);
        readers.sessions.lock().insert(attachment, session.clone());
        readers.session_added.notify_one();

        subscriptions.retain(|subscription| subscription.retained.is_some());
        AttachedInbox {
            readers,
            sessions: self.sessions.clone(),
            session,
            resumed,
            is_subscribed,
            has_filter_without_pattern,
            pending_retained: subscriptions,
        }
    }

    /// Resumes the pending delivery of retained messages once the connection is registered. Closes the connection
    /// instead if the inbox was lost in the meantime.
    pub(super) fn finish_attach(&self, connection: &Arc<Connection>, inbox: &AttachedInbox) {
        let link = match &inbox.session.inbox {
            Some(link) if !inbox.session.has_ended() => link,
            _ => {
                self.sessions.end(&connection.session);
                connection.request_close(CloseReason::Takeover);
                return;
            }
        };

        // The client's permissions may have changed. The request of a suspended subscription waits until it resumes.
        for stored in &inbox.pending_retained {
            let rollcall_types::Subscription { filter, qos, subscription_id, .. } = stored.into();
            if !connection.may_subscribe(&self.admission, &filter, qos)
                && !self.subscriptions.is_suspended(&inbox.session, &filter)
            {
                continue;
            }

            let RetainedOffset { partition, after } = stored.retained.clone().unwrap_or_default();
            let from = match after {
                Some(topic) => RetainedPosition::after_topic(partition, &topic),
                None => RetainedPosition { partition, within: None },
            };
            link.begin_retained_copy(&filter);
            self.retained.enqueue_request(connection, filter, qos, subscription_id, from);
        }
    }
}

impl Drop for AttachedInbox {
    fn drop(&mut self) {
        if !self.session.is_connected() {
            drop(self.sessions.detach_from_inbox(&self.session, false));
        }
    }
}

impl GroupLink {
    /// Makes every node check the messages of this group at delivery. The next attach is proposed behind this operation,
    /// and its outcome shows whether it took effect.
    fn require_read_checks(&self, incarnation: Incarnation) {
        if !self.requires_read_checks.load(Ordering::SeqCst) {
            drop(self.log.propose(self.id, incarnation, Operation::RequireReadChecks));
        }
    }

    /// Attaches to the client's inbox, and also returns its suspended filters. Returns `None` if the group has no
    /// capacity for another inbox.
    async fn attach(
        self: &Arc<Self>,
        request: &SessionRequest,
        epoch: Epoch,
        session: Epoch,
        incarnation: Incarnation,
        tasks: &TaskTracker,
    ) -> Result<Option<(AttachResult, Vec<String>)>, ConnectRefusal> {
        let expiry_s = request.attach_params.session_expiry_s;
        let attach = Attach {
            client_id: request.client_id.clone(),
            epoch,
            session,
            username: request.username.clone(),
            identity: request.identity.to_bytes(),
            expiry_s,
            expects_import: false,
        };
        let proposed = self.log.propose(self.id, incarnation, Operation::Attach(Box::new(attach)));

        // If this future is dropped during the wait, the guard still has the proposal and undoes the attach.
        let mut attaching =
            PendingAttach { proposed: Some(proposed), group: self.clone(), incarnation, expiry_s, tasks };
        let outcome = OptionFuture::from(attaching.proposed.as_mut()).await;
        attaching.proposed = None;

        match outcome {
            Some(Ok(Outcome::Attached(attached))) => Ok(Some((*attached, Vec::new()))),
            Some(Ok(Outcome::AttachedWithReadChecks(attached))) => {
                self.requires_read_checks.store(true, Ordering::SeqCst);
                Ok(Some((*attached, Vec::new())))
            }
            Some(Ok(Outcome::AttachedWithSuspensions { attached, requires_read_checks, suspended })) => {
                self.requires_read_checks.fetch_or(requires_read_checks, Ordering::SeqCst);
                Ok(Some((*attached, suspended)))
            }
            Some(Ok(Outcome::Full)) => Ok(None),
            Some(Ok(_)) => Err(ConnectRefusal::Displaced),
            Some(Err(_)) | None => Err(ConnectRefusal::LeaseLost),
        }
    }
}

impl Drop for PendingAttach<'_> {
    fn drop(&mut self) {
        let Some(proposed) = self.proposed.take() else { return };
        if Handle::try_current().is_err() {
            return;
        }

        let group = self.group.clone();
        let incarnation = self.incarnation;
        let expiry_s = self.expiry_s;

        // The task ends with the serving term at the latest, and the group's queue bounds the number of such tasks.
        self.tasks.spawn(async move {
            if let Ok(
                Outcome::Attached(attached)
                | Outcome::AttachedWithReadChecks(attached)
                | Outcome::AttachedWithSuspensions { attached, .. },
            ) = proposed.await
            {
                InboxLink::new(group, attached.attachment, incarnation).abandon(expiry_s);
            }
        });
    }
}
