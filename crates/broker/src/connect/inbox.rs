//! Attaches a connection to its session's inbox after the claim is granted.

use crate::{
    client_session::{
        ClientSession, Served,
        inbox_link::{GroupLink, InboxLink},
    },
    connection::{
        Connection,
        registry::{ConnectLock, Registry},
    },
    handover::{Before, Handover},
    inbox_tasks::reader::InboxReader,
    inboxes::{Inboxes, readers::Readers},
    instance_limits::InstanceLimits,
    metrics::Metrics,
    permissions::Permissions,
    resources::Resources,
    retained::Retained,
    session_events::SessionEvents,
    sessions::{SessionRequest, Sessions},
    subscriptions::Subscriptions,
};
use futures_util::future::{FutureExt, OptionFuture};
use rollcall_contracts::{Admission, ClaimGranted, Proposed, RetainedPlace};
use rollcall_inbox::{Attach, Attached, Operation, Outcome, RetainedBookmark, Subscription, UNREPORTED_MAX};
use rollcall_session::{ConnectRefusal, InboxStart, Order};
use rollcall_types::{Epoch, Incarnation};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{runtime::Handle, time::timeout};
use tokio_util::task::TaskTracker;

/// The start epoch of a session that originated in a node's memory or in a backup.
pub(crate) const BEGAN_ELSEWHERE: Epoch = Epoch(0);

/// Timeout for announcing the session's new node, to which QoS 0 messages must go. An unresponsive node delays a
/// CONNECT by at most this long.
const ANNOUNCED_WITHIN: Duration = Duration::from_millis(250);

/// An inbox that was attached for a CONNECT. Dropping it detaches the inbox unless a connection holds the session.
pub(crate) struct OpenInbox {
    sessions: Arc<Sessions>,
    pub(crate) session: Arc<ClientSession>,
    pub(crate) resumed: bool,
    is_subscribed: bool,
    /// Subscriptions whose retained messages were not all delivered to an earlier connection.
    owed: Vec<Subscription>,
}

/// An attach operation in flight. If its CONNECT is cancelled, a detach follows it.
struct Attaching<'a> {
    tasks: &'a TaskTracker,
    proposed: Option<Proposed>,
    group: Arc<GroupLink>,
    incarnation: Incarnation,
    expiry_s: u32,
}

/// Attaches a new connection to its inbox.
pub(crate) struct InboxAttacher {
    metrics: Arc<Metrics>,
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
    handover: Arc<Handover>,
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
        handover: &Arc<Handover>,
    ) -> Arc<Self> {
        Arc::new(InboxAttacher {
            metrics: resources.metrics.clone(),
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
            handover: handover.clone(),
        })
    }

    /// Attaches to the inbox of the claim's session. Returns `None` if the session gets no inbox; it then ends with its
    /// connection, unless it originated in a node's memory or in a backup.
    pub(super) async fn open_inbox(
        self: &Arc<Self>,
        request: &SessionRequest,
        before: &Before,
        (granted, incarnation): (ClaimGranted, Incarnation),
        turn: ConnectLock,
    ) -> Result<(ConnectLock, Option<OpenInbox>), ConnectRefusal> {
        let is_new = granted.session == Some(granted.epoch);
        if let Some(earlier) = self.registry.session(&request.client_id) {
            drop(self.sessions.leave_inbox(&earlier, is_new));
        }
        if is_new {
            self.handover.discard_elsewhere(&request.client_id, &granted);
            if request.terms.session_expiry_s == 0 {
                return Ok((turn, None));
            }
        }
        let group = self.inboxes.inbox_log().map(|log| log.group_of(&request.client_id));
        let readers =
            group.and_then(|group| self.inboxes.groups.get(&group)).ok_or(ConnectRefusal::SessionsUnavailable)?;
        self.sessions.await_detach(&request.client_id).await;
        if let Some(room) = readers.link.log.room(readers.link.id) {
            room.await;
        }
        let session = granted.session.unwrap_or(granted.epoch);
        let imports = session == BEGAN_ELSEWHERE;
        let Some(mut attached) =
            readers.link.attach(request, granted.epoch, session, incarnation, &self.session_tasks).await?
        else {
            self.metrics.limited("inbox_bytes");
            return Ok((turn, None));
        };
        self.session_events.sessions_ended(attached.ended.take().into_iter().collect());
        let served = Served { epoch: granted.epoch, incarnation };
        let link = InboxLink::new(readers.link.clone(), attached.attachment, incarnation);
        let (turn, open, has_messages) = if imports && !attached.resumed {
            // Runs as a task, so that a cancelled CONNECT cannot leave the session half imported.
            let (this, readers, request, before) = (self.clone(), readers.clone(), request.clone(), before.clone());
            let import = self.session_tasks.spawn(async move {
                let imported = this.handover.import_session(&link, &request, before, &granted, turn).await;
                let (turn, attached) = imported.inspect_err(|_| link.abandon(0))?;
                Ok((turn, this.enter_inbox(&readers, link, &request, attached, served), true))
            });
            import.await.unwrap_or(Err(ConnectRefusal::Unavailable))?
        } else {
            let has_messages = attached.next > attached.first;
            (turn, self.enter_inbox(readers, link, request, attached, served), has_messages)
        };
        if let Some(known) = open.is_subscribed.then(|| self.subscriptions.announce()).flatten() {
            let _ = timeout(ANNOUNCED_WITHIN, known).await;
        }
        // Read the queued messages now, so that they follow the CONNACK immediately.
        match has_messages {
            true => drop(self.inbox_reader.read_inboxes(readers, vec![open.session.clone()]).await),
            false => open.session.read_again(),
        }
        Ok((turn, Some(open)))
    }

    /// Creates and registers the local session for an attached inbox.
    fn enter_inbox(
        self: &Arc<Self>,
        readers: &Readers,
        link: InboxLink,
        request: &SessionRequest,
        attached: Attached,
        served: Served,
    ) -> OpenInbox {
        let Attached { attachment, index, resumed, mut subscriptions, first, sent, accepted, .. } = attached;
        if let Some(out_of_date) = self.sessions.detached.discard(&request.client_id) {
            self.sessions.end_session(&out_of_date.0);
        }
        let whose = (self.registry.next_number(), request.client_id.clone(), request.username.clone());
        let start = InboxStart { first, sent, unreported_max: UNREPORTED_MAX, accepted };
        let session = Arc::new(ClientSession::with_inbox(whose, link, start, served, request.terms.session_expiry_s));
        let is_subscribed = !subscriptions.is_empty();
        if is_subscribed {
            self.subscriptions.add_moved(&session, subscriptions.iter().cloned().map(Into::into).collect());
            self.limits.count_subscriptions();
        }
        readers.link.heard.fetch_max(index.0, Ordering::SeqCst);
        readers.sessions.lock().insert(attachment, session.clone());
        readers.one_came.notify_one();
        subscriptions.retain(|subscription| subscription.retained.is_some());
        OpenInbox { sessions: self.sessions.clone(), session, resumed, is_subscribed, owed: subscriptions }
    }

    /// Resumes the pending delivery of retained messages once the connection is registered. Closes the connection
    /// instead if the inbox was lost in the meantime.
    pub(super) fn go_on_with(&self, connection: &Arc<Connection>, open: &OpenInbox) {
        let Some(link) = open.session.inbox.as_ref().filter(|_| !open.session.is_over()) else {
            self.sessions.end_session(&connection.session);
            connection.order(Order::Takeover);
            return;
        };
        // The client's permissions may have changed.
        let allowed = open.owed.iter().filter(|one| {
            self.admission.may_read(&connection.account, &connection.client_id, &one.filter, one.qos, connection.source)
        });
        for Subscription { filter, qos, subscription_id, retained, .. } in allowed.cloned() {
            let RetainedBookmark { partition, after } = retained.unwrap_or_default();
            let from = after
                .map_or(RetainedPlace { partition, within: None }, |topic| RetainedPlace::behind(partition, &topic));
            link.begin_copies(&filter);
            self.retained.request_retained(connection, filter, qos, subscription_id, from);
        }
    }
}

impl Drop for OpenInbox {
    fn drop(&mut self) {
        if !self.session.is_held() {
            drop(self.sessions.leave_inbox(&self.session, false));
        }
    }
}

impl GroupLink {
    /// Attaches to the client's inbox. Returns `None` if the group has no capacity for another inbox.
    async fn attach(
        self: &Arc<Self>,
        request: &SessionRequest,
        epoch: Epoch,
        session: Epoch,
        incarnation: Incarnation,
        tasks: &TaskTracker,
    ) -> Result<Option<Attached>, ConnectRefusal> {
        let expiry_s = request.terms.session_expiry_s;
        let attach = Attach {
            client_id: request.client_id.clone(),
            epoch,
            session,
            username: request.username.clone(),
            identity: request.identity.to_bytes(),
            expiry_s,
            imports: session == BEGAN_ELSEWHERE,
        };
        let proposed = self.log.propose(self.id, incarnation, Operation::Attach(Box::new(attach)));
        let mut attaching = Attaching { proposed: Some(proposed), group: self.clone(), incarnation, expiry_s, tasks };
        let outcome = OptionFuture::from(attaching.proposed.as_mut()).await;
        attaching.proposed = None;
        match outcome {
            Some(Ok(Outcome::Attached(attached))) => Ok(Some(*attached)),
            Some(Ok(Outcome::Full)) => Ok(None),
            Some(Ok(_)) => Err(ConnectRefusal::Displaced),
            Some(Err(_)) | None => Err(ConnectRefusal::LeaseLost),
        }
    }
}

impl Drop for Attaching<'_> {
    fn drop(&mut self) {
        let Some(proposed) = self.proposed.take().filter(|_| Handle::try_current().is_ok()) else { return };
        let (group, incarnation, expiry_s) = (self.group.clone(), self.incarnation, self.expiry_s);
        // The task ends with the serving term at the latest, and the group's queue bounds the number of such tasks.
        self.tasks.spawn(async move {
            if let Ok(Outcome::Attached(attached)) = proposed.await {
                InboxLink::new(group, attached.attachment, incarnation).abandon(expiry_s);
            }
        });
    }
}
