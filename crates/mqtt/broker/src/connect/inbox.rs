//! Attaches a connection to its session's inbox after the claim is granted.
//!
//! A *claim* is the replicated record that a connection holds a client id, and its *epoch* is the claim's number. An
//! *inbox* is the replicated message queue of a persistent session, and a Raft group (the *inbox group*) stores it. An
//! *incarnation* identifies this node's current registration in the cluster. A *feed* is a partition's ordered log of
//! presence changes, from which the nodes learn of wills.
//!
//! A *receipt* records that a QoS 2 message of the client was stored for export, so that a resent message is not
//! exported twice. It must be released before the client reuses the packet id.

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
use rollcall_contracts::{Admission, ClaimGranted, PendingOutcome, PresenceStore, RetainedPosition, mutants::Mutant};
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
/// The maximum time that a CONNECT waits for this node to read the partitions' feeds, if its session adds a route.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// An inbox that was attached for a CONNECT. Dropping it detaches the inbox unless a connection holds the session.
pub(crate) struct AttachedInbox {
    readers: Arc<GroupReaders>,
    sessions: Arc<Sessions>,
    pub(crate) session: Arc<ClientSession>,
    pub(crate) resumed: bool,
    is_subscribed: bool,
    /// True if some filter needs a route of its own. A filter with the client's id, like `devices/{id}/#`, shares one.
    has_filter_without_pattern: bool,
    /// Subscriptions whose retained messages were not all delivered to an earlier connection.
    pending_retained: Vec<Subscription>,
}

/// A committed attach that has no local session yet.
struct CommittedAttach {
    readers: Arc<GroupReaders>,
    link: InboxLink,
    attached: AttachResult,
    /// The filters of the subscriptions that are suspended, because the client lacks the permission.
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
        // Commit the attach in the Raft group that stores the inbox. `receipt_release` is a future that releases the
        // receipts of the client's earlier connections, if there may be any.
        let Some((committed, receipt_release)) = self.commit_attach(request, granted, incarnation).await? else {
            // Without an inbox the session cannot outlive its connection, whatever expiry the client requested.
            request.attach_params.session_expiry_s = 0;
            return Ok(None);
        };

        // Inbox messages are numbered. `first` is the first undelivered one, and `next` is one past the newest.
        let inbox_state = &committed.attached;
        let has_messages = inbox_state.next > inbox_state.first;

        // Build this node's session from that state, and prepare it for the CONNACK.
        let inbox = self.create_session(committed, request, granted);
        self.start_delivery(inbox, receipt_release, has_messages).await.map(Some)
    }

    /// Commits the attach in the client's inbox group. Returns the attach, and the release of old receipts that the
    /// caller must await. Returns `None` if the session needs no inbox.
    async fn commit_attach(
        &self,
        request: &SessionRequest,
        granted: &ClaimGranted,
        incarnation: Incarnation,
    ) -> Result<Option<(CommittedAttach, ReceiptRelease)>, ConnectRefusal> {
        // A session is identified by the epoch of the claim that began it. If the claim names none, there is no inbox.
        let Some(session_epoch) = granted.session else { return Ok(None) };
        let is_new_session = session_epoch == granted.epoch;

        // The client's previous connection on this node may still be attached to the inbox, so detach it. If this
        // CONNECT starts a new session, the old inbox is also deleted.
        if let Some(previous_session) = self.registry.session(&request.client_id) {
            let delete_inbox = is_new_session;
            drop(self.sessions.detach_from_inbox(&previous_session, delete_inbox));
        }

        // A new session that ends with its connection needs no inbox.
        if is_new_session && request.attach_params.session_expiry_s == 0 {
            return Ok(None);
        }

        // Find the Raft group that stores this client's inbox. `readers` is this node's state for that group:
        // `readers.link` identifies the group, and `readers.link.log` accepts its proposals.
        let group = self.inboxes.log().map(|log| log.group_of(&request.client_id));
        let readers =
            group.and_then(|group| self.inboxes.groups.get(&group)).ok_or(ConnectRefusal::SessionsUnavailable)?;

        // With `filter_at_delivery`, a subscription may match topics that its client may not read. The group must then
        // record that permissions are checked for each delivered message.
        if self.config.filter_at_delivery {
            readers.link.require_read_checks(incarnation);
        }

        // A detach takes effect even if its future is dropped, as above. It is delayed while the old connection's QoS 2
        // messages wait to be proposed. Wait until it is proposed, because it must precede this attach.
        self.sessions.await_detach(&request.client_id).await;

        // Wait if the group's proposal queue is full.
        if let Some(capacity_wait) = readers.link.log.wait_for_capacity(readers.link.id) {
            capacity_wait.await;
        }

        let Some((mut attached, suspended)) =
            readers.link.attach(request, granted.epoch, session_epoch, incarnation, &self.session_tasks).await?
        else {
            self.metrics.record_limit_hit("inbox_bytes");

            // A session that ends with its connection loses nothing without an inbox.
            return if request.attach_params.session_expiry_s == 0 {
                Ok(None)
            } else {
                Err(ConnectRefusal::SessionStorageFull)
            };
        };

        // If the attach has ended the client's previous session, report that.
        self.session_events.report_ended_inboxes(attached.ended.take().into_iter().collect());

        // The link is the session's handle to its inbox. `attachment` identifies this connection to the group.
        let link = InboxLink {
            session: session_epoch,
            ..InboxLink::new(readers.link.clone(), attached.attachment, incarnation)
        };

        // `awaiting_pubrel` lists the client's QoS 2 messages that still await PUBREL. An earlier connection may have
        // left export receipts for them. Build the future that releases those receipts; `start_delivery` awaits it.
        let receipt_release = if attached.awaiting_pubrel.is_empty() {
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

        Ok(Some((CommittedAttach { readers: readers.clone(), link, attached, suspended }, receipt_release)))
    }

    /// Prepares the session for delivery before the CONNACK: releases old receipts, announces the session's
    /// subscriptions to the other nodes, skips outdated wills, and reads the first messages from the inbox.
    async fn start_delivery(
        &self,
        inbox: AttachedInbox,
        receipt_release: ReceiptRelease,
        has_messages: bool,
    ) -> Result<AttachedInbox, ConnectRefusal> {
        // Reject the CONNECT if there are receipts to release and the release fails.
        let are_receipts_released = OptionFuture::from(receipt_release).await.unwrap_or(true);
        if !are_receipts_released {
            return Err(ConnectRefusal::Unavailable);
        }

        // QoS 0 messages bypass the inbox, so the other nodes must learn that the session is now here.
        if inbox.is_subscribed
            && let Some(announcement) = self.subscriptions.announce_session(&inbox.session)
            && timeout(ANNOUNCE_TIMEOUT, announcement).await.is_err()
        {
            OrderWait::SessionRoutes.record_timeout();
        }

        // Wills reach this node through the partitions' feeds. With filtered feeds, a node may lag behind on wills for
        // which it has no route. If the session has just added a route, such an outdated will could now match it. So
        // process the feeds first: the session has no connection yet, and drops those wills.
        let catch_up = &self.feed_catch_up;
        let may_have_added_route = inbox.has_filter_without_pattern && !catch_up.covers_all_routes();
        let feeds_may_be_filtered = catch_up.is_needed();
        if may_have_added_route && feeds_may_be_filtered {
            let has_caught_up = catch_up.clone().run(CATCH_UP_TIMEOUT).await;
            if !has_caught_up {
                OrderWait::FeedCatchUp.record_timeout();
            }

            // The route may also match retained wills in parts of the feeds that this node has skipped. Make reads of
            // retained messages wait until those wills are stored.
            self.retained.peer_flush.include_skipped_wills();
        }

        // Read the queued messages now, so that they follow the CONNACK immediately.
        if has_messages {
            self.inbox_reader.read_pages(&inbox.readers, vec![inbox.session.clone()]).await;
        } else {
            // A message may have arrived since the attach, so schedule a read without waiting for it.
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
            index: log_index,
            resumed,
            mut subscriptions,
            first: first_message,
            sent_below,
            next: next_message,
            awaiting_pubrel,
            ..
        } = attached;

        let session_number = self.registry.next_number();
        let number_client_and_user = (session_number, request.client_id.clone(), request.username.clone());

        // Inbox messages are numbered. Those below `sent_below` may have been sent on an earlier connection.
        // `UNREPORTED_MAX` limits the messages that are sent before the inbox has recorded their acknowledgement.
        let start = InboxStart {
            first: first_message,
            sent: sent_below,
            unreported_max: UNREPORTED_MAX,
            accepted: awaiting_pubrel,
        };
        let session = Arc::new(ClientSession::with_inbox(
            number_client_and_user,
            link,
            start,
            granted.epoch,
            request.attach_params.session_expiry_s,
        ));

        // A node that held a previous connection of this client might not forward messages to this session until it
        // learns of the takeover. Start to collect the confirmations of those nodes in the background. (A `Mutant` is a
        // deliberate bug that only tests switch on.)
        if !Mutant::InboxSessionNotifiesNoOwner.is_on() {
            session.revocations.start(&*self.store, &request.client_id, granted);
        }

        // With `queue_qos_0`, the inbox may hold QoS 0 messages from the offline period. The barrier makes new QoS 0
        // messages, which bypass the inbox, wait until the queued ones are sent.
        let has_queued_messages = next_message > first_message;
        if self.config.queue_qos_0 && has_queued_messages {
            session.place_barrier_at(next_message);
        }

        // Filters that differ only in their client's id, like `devices/{id}/#`, share one route. Any other filter may
        // add a route to this node, which `start_delivery` must know.
        let has_filter_without_pattern = subscriptions
            .iter()
            .any(|subscription| IdPattern::of(request.client_id.as_str(), &subscription.filter).is_none());

        // Load the inbox's subscriptions into this node's subscription table. Those for which the client lacks the
        // permission stay suspended.
        let is_subscribed = !subscriptions.is_empty();
        if is_subscribed {
            let stored_subscriptions = subscriptions.iter().map(Into::into).collect();
            self.subscriptions
                .import(&session, stored_subscriptions, |subscription| suspended.contains(&subscription.filter));
            self.limits.update_subscription_gauge();
        }

        // Register the session with the task that reads the group's inboxes. Its reads must use a replica that has
        // applied the attach, which is at `log_index`.
        readers.link.last_seen_index.fetch_max(log_index.0, Ordering::SeqCst);
        readers.sessions.lock().insert(attachment, session.clone());
        readers.session_added.notify_one();

        // Keep the subscriptions that have not received all their retained messages. `finish_attach` resumes them.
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
                // The session has lost its inbox since the attach, which is reported to the client as a takeover.
                self.sessions.end(&connection.session);
                connection.request_close(CloseReason::Takeover);
                return;
            }
        };

        for stored in &inbox.pending_retained {
            let rollcall_types::Subscription { filter, qos, subscription_id, .. } = stored.into();

            // The client may have lost the permission for this filter, so skip a denied subscription. The exception is
            // a suspended one (kept, but inactive): its retained messages are sent if the permission returns.
            if !connection.may_subscribe(&self.admission, &filter, qos)
                && !self.subscriptions.is_suspended(&inbox.session, &filter)
            {
                continue;
            }

            // Retained messages are read partition by partition, in topic order. Continue after the last topic that was
            // copied to the inbox, or at the start of the partition.
            let RetainedOffset { partition, after } = stored.retained.clone().unwrap_or_default();
            let resume_position = match after {
                Some(topic) => RetainedPosition::after_topic(partition, &topic),
                None => RetainedPosition { partition, within: None },
            };
            link.begin_retained_copy(&filter);
            self.retained.enqueue_request(connection, filter, qos, subscription_id, resume_position);
        }
    }
}

impl Drop for AttachedInbox {
    fn drop(&mut self) {
        if !self.session.is_connected() {
            let delete_inbox = false;
            drop(self.sessions.detach_from_inbox(&self.session, delete_inbox));
        }
    }
}

impl GroupLink {
    /// Proposes that every node checks the client's permission for each message that it delivers from this group. The
    /// outcome is not awaited: the attach is proposed afterwards, and its outcome shows whether the checks are on.
    fn require_read_checks(&self, incarnation: Incarnation) {
        if !self.requires_read_checks.load(Ordering::SeqCst) {
            drop(self.log.propose(self.id, incarnation, Operation::RequireReadChecks));
        }
    }

    /// Proposes the attach and waits for its outcome. Returns the inbox's state, and the filters that are suspended
    /// because the client lacks the permission. Returns `None` if the group has no capacity for another inbox.
    ///
    /// `connection_epoch` is the epoch of this connection's claim. `session_epoch` is the epoch of the claim that began
    /// the session, so the two are equal for a new session.
    async fn attach(
        self: &Arc<Self>,
        request: &SessionRequest,
        connection_epoch: Epoch,
        session_epoch: Epoch,
        incarnation: Incarnation,
        tasks: &TaskTracker,
    ) -> Result<Option<(AttachResult, Vec<String>)>, ConnectRefusal> {
        let expiry_s = request.attach_params.session_expiry_s;
        let attach = Attach {
            client_id: request.client_id.clone(),
            epoch: connection_epoch,
            session: session_epoch,
            username: request.username.clone(),
            identity: request.identity.to_bytes(),
            expiry_s,
            expects_import: false,
        };
        let proposed = self.log.propose(self.id, incarnation, Operation::Attach(Box::new(attach)));

        // If this future is dropped during the wait, the guard `attaching` still holds the proposal and undoes the
        // attach. Clearing `proposed` after the wait disarms the guard.
        let mut attaching =
            PendingAttach { proposed: Some(proposed), group: self.clone(), incarnation, expiry_s, tasks };
        let outcome = OptionFuture::from(attaching.proposed.as_mut()).await;
        attaching.proposed = None;

        // The three successful outcomes differ only in whether the group requires a permission check for each delivered
        // message, and whether any subscription is suspended.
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
            // The group has rejected the attach as stale, because it knows a newer connection of this client.
            Some(Ok(_)) => Err(ConnectRefusal::Displaced),
            // The proposal has failed. `None` cannot occur, because `attaching.proposed` was set during the wait.
            Some(Err(_)) | None => Err(ConnectRefusal::LeaseLost),
        }
    }
}

impl Drop for PendingAttach<'_> {
    fn drop(&mut self) {
        // `proposed` is still set only if the CONNECT was cancelled while it waited for the attach.
        let Some(proposed) = self.proposed.take() else { return };

        // No task can be spawned once the runtime has shut down.
        if Handle::try_current().is_err() {
            return;
        }

        let group = self.group.clone();
        let incarnation = self.incarnation;
        let expiry_s = self.expiry_s;

        // Wait for the outcome in a task, and detach again if the attach has succeeded. The proposal fails at the
        // latest when this node's incarnation ends, and the group's proposal queue bounds the number of such tasks.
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
