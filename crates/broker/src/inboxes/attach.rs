//! A connection takes the inbox of its session once its claim is granted, and leaves it at its end.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio_util::task::TaskTracker;

use futures_util::future::{BoxFuture, FutureExt, OptionFuture};
use rollcall_contracts::{ClaimGranted, Proposed, RetainedPlace};
use rollcall_inbox::{Attach, Attached, Operation, Outcome, RetainedBookmark, Subscription, UNREPORTED_MAX};
use rollcall_session::{ConnectRefusal, InboxStart, Order};
use rollcall_types::{Epoch, Incarnation};
use tokio::runtime::Handle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::Readers;
use super::link::{GroupLink, InboxLink};
use crate::client_session::{ClientSession, Served};
use crate::connect::registry::ConnectLock;
use crate::handover::fetch::Before;
use crate::sessions::SessionRequest;
use crate::{Broker, Connection};

/// The beginning of a session that was in a node's memory or in a backup first.
pub(crate) const BEGAN_ELSEWHERE: Epoch = Epoch(0);
/// Longest wait until the other nodes know where messages of QoS 0 go now. One that is silent holds nobody up for longer.
const ANNOUNCED_WITHIN: Duration = Duration::from_millis(250);

/// An inbox that is attached for a CONNECT. It is left again unless a connection has taken it.
pub(crate) struct OpenInbox {
    broker: Arc<Broker>,
    pub(crate) session: Arc<ClientSession>,
    pub(crate) resumed: bool,
    is_subscribed: bool,
    /// Subscriptions that an earlier connection left before it had all retained messages.
    owed: Vec<Subscription>,
}

impl Drop for OpenInbox {
    fn drop(&mut self) {
        if !self.session.is_held() {
            drop(self.broker.leave_inbox(&self.session, false));
        }
    }
}

impl Broker {
    /// Attaches to the inbox of the session that the claim names. `None`: it gets none, and ends with its connection
    /// unless it began elsewhere.
    pub(crate) async fn open_inbox(
        self: &Arc<Self>,
        request: &SessionRequest,
        before: &Before,
        (granted, incarnation): (ClaimGranted, Incarnation),
        turn: ConnectLock,
    ) -> Result<(ConnectLock, Option<OpenInbox>), ConnectRefusal> {
        let is_new = granted.session == Some(granted.epoch);
        if let Some(earlier) = self.registry.session(&request.client_id) {
            drop(self.leave_inbox(&earlier, is_new));
        }
        if is_new {
            self.discard_elsewhere(&request.client_id, &granted);
            if request.terms.session_expiry_s == 0 {
                return Ok((turn, None));
            }
        }
        let group = self.inbox_log().map(|log| log.group_of(&request.client_id));
        let readers =
            group.and_then(|group| self.inboxes.groups.get(&group)).ok_or(ConnectRefusal::SessionsUnavailable)?;
        let detaching = self.inboxes.detaching.lock().get(&request.client_id).cloned();
        if let Some(detaching) = detaching {
            detaching.cancelled().await;
            self.inboxes.detaching.lock().remove(&request.client_id);
        }
        if let Some(room) = readers.link.log.room(readers.link.id) {
            room.await;
        }
        let session = granted.session.unwrap_or(granted.epoch);
        let imports = session == BEGAN_ELSEWHERE;
        let Some(mut attached) =
            readers.link.attach(request, granted.epoch, session, incarnation, &self.handovers).await?
        else {
            self.metrics.limited("inbox_bytes");
            return Ok((turn, None));
        };
        self.sessions_ended(attached.ended.take().into_iter().collect());
        let served = Served { epoch: granted.epoch, incarnation };
        let link = InboxLink::new(readers.link.clone(), attached.attachment, incarnation);
        let (turn, open, has_messages) = if imports && !attached.resumed {
            // A task of its own, so that a CONNECT that is given up leaves the session in one place.
            let (broker, readers, request, before) = (self.clone(), readers.clone(), request.clone(), before.clone());
            let import = self.handovers.spawn(async move {
                let imported = broker.import_session(&link, &request, before, &granted, turn).await;
                let (turn, attached) = imported.inspect_err(|_| link.abandon(0))?;
                Ok((turn, broker.enter_inbox(&readers, link, &request, attached, served), true))
            });
            import.await.unwrap_or(Err(ConnectRefusal::Unavailable))?
        } else {
            let has_messages = attached.next > attached.first;
            (turn, self.enter_inbox(readers, link, request, attached, served), has_messages)
        };
        if let Some(known) = open.is_subscribed.then(|| self.subscriptions.announce()).flatten() {
            let _ = timeout(ANNOUNCED_WITHIN, known).await;
        }
        // What waited follows the CONNACK at once.
        match has_messages {
            true => drop(self.read_inboxes(readers, vec![open.session.clone()]).await),
            false => open.session.read_again(),
        }
        Ok((turn, Some(open)))
    }

    /// Makes the session of this node for an inbox.
    fn enter_inbox(
        self: &Arc<Self>,
        readers: &Readers,
        link: InboxLink,
        request: &SessionRequest,
        attached: Attached,
        served: Served,
    ) -> OpenInbox {
        let Attached { attachment, index, resumed, mut subscriptions, first, sent, accepted, .. } = attached;
        if let Some(out_of_date) = self.sessions.discard(&request.client_id) {
            self.end_session(&out_of_date.0);
        }
        let whose =
            (self.next_number.fetch_add(1, Ordering::Relaxed), request.client_id.clone(), request.username.clone());
        let start = InboxStart { first, sent, unreported_max: UNREPORTED_MAX, accepted };
        let session = Arc::new(ClientSession::with_inbox(whose, link, start, served, request.terms.session_expiry_s));
        let is_subscribed = !subscriptions.is_empty();
        if is_subscribed {
            self.subscriptions.add_moved(&session, subscriptions.iter().cloned().map(Into::into).collect());
            self.count_subscriptions();
        }
        readers.link.heard.fetch_max(index.0, Ordering::SeqCst);
        readers.sessions.lock().insert(attachment, session.clone());
        readers.one_came.notify_one();
        subscriptions.retain(|subscription| subscription.retained.is_some());
        OpenInbox { broker: self.clone(), session, resumed, is_subscribed, owed: subscriptions }
    }

    /// The connection is entered: it gets the retained messages that are still owed, unless the inbox was lost meanwhile.
    pub(crate) fn go_on_with(&self, connection: &Arc<Connection>, open: &OpenInbox) {
        let Some(link) = open.session.inbox.as_ref().filter(|_| !open.session.is_over()) else {
            self.end_session(&connection.session);
            connection.order(Order::Takeover);
            return;
        };
        // Its permissions may have changed.
        let allowed = open.owed.iter().filter(|one| {
            self.may_read(&connection.account, &connection.client_id, &one.filter, one.qos, connection.source)
        });
        for Subscription { filter, qos, subscription_id, retained, .. } in allowed.cloned() {
            let RetainedBookmark { partition, after } = retained.unwrap_or_default();
            let from = after
                .map_or(RetainedPlace { partition, within: None }, |topic| RetainedPlace::behind(partition, &topic));
            link.begin_copies(&filter);
            self.request_retained(connection, filter, qos, subscription_id, from);
        }
    }

    /// The session is over on this node, and with `ends` in its group, too. What it returns resolves when the group has heard
    /// of it; nobody has to wait for that. `None` without an inbox, or the second time.
    pub(crate) fn leave_inbox(&self, session: &Arc<ClientSession>, ends: bool) -> Option<BoxFuture<'static, ()>> {
        let (link, detach) = (session.inbox.as_ref()?, session.close_inbox(ends)?);
        self.inboxes.groups.get(&link.group.id)?.sessions.lock().remove(&link.attachment);
        let ends = matches!(detach, Operation::Detach { expiry_s: 0, .. });
        let accepting = link.accepting.lock().clone().filter(|accepting| !accepting.is_cancelled());
        let detached = match accepting {
            None => link.propose(detach).map(drop).boxed(),
            // A QoS 2 message that some subscribers have must be noted before the client can send it again.
            Some(accepting) => {
                let (detaching, session, proposed) =
                    (self.inboxes.detaching.clone(), session.clone(), CancellationToken::new());
                detaching.lock().insert(session.client_id.clone(), proposed.clone());
                // Also where the task ends with the listener's thread: the next CONNECT must not wait for ever.
                let proposed = proposed.drop_guard();
                let later = self.handovers.spawn(async move {
                    accepting.cancelled().await;
                    let detached = session.inbox.as_ref().map(|link| link.propose(detach));
                    detaching.lock().remove(&session.client_id);
                    drop(proposed);
                    OptionFuture::from(detached).await
                });
                later.map(drop).boxed()
            }
        };
        let subscriptions = self.forget_session(session);
        self.count_subscriptions();
        if ends {
            self.subscriptions_ended(session, subscriptions);
        }
        Some(detached)
    }
}

impl GroupLink {
    /// `None` when the group has no room for another inbox.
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

/// An attach that is not answered yet. Where its CONNECT is given up, a detach follows it.
struct Attaching<'a> {
    tasks: &'a TaskTracker,
    proposed: Option<Proposed>,
    group: Arc<GroupLink>,
    incarnation: Incarnation,
    expiry_s: u32,
}

impl Drop for Attaching<'_> {
    fn drop(&mut self) {
        let Some(proposed) = self.proposed.take().filter(|_| Handle::try_current().is_ok()) else { return };
        let (group, incarnation, expiry_s) = (self.group.clone(), self.incarnation, self.expiry_s);
        // It ends with the serving term at the latest, and the group's queue bounds how many there are.
        self.tasks.spawn(async move {
            if let Ok(Outcome::Attached(attached)) = proposed.await {
                InboxLink::new(group, attached.attachment, incarnation).abandon(expiry_s);
            }
        });
    }
}
