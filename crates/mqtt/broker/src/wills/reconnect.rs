//! Orders the wills of a client's previous connections before the messages of its next one, on every node and in the
//! retained store.
//!
//! The will of a connection that was taken over is published by the new connection's node (`wills/takeover.rs`). Each
//! node delivers all other due wills to its own subscribers (`wills/mod.rs`), and inbox groups copy them from the
//! feed. The CONNACK waits briefly for all of these, and then the client's publishes do. No timeout lets a message on
//! the will's topic pass.
//!
//! A node that reads whole feeds remembers the due wills, and waits for all nodes. With filtered feeds, the claim
//! reports the wills, and only the nodes involved in them are awaited; `wills/guard.rs` and `wills/catch_up.rs` cover
//! the others.
//!
//! A *feed* is the ordered stream of a partition's changes, including its due wills. With *filtered feeds*, a node
//! reads only the entries that concern it. A will is *due* once its partition has committed that it must be published.
//!
//! A *marker* is an internal message that follows a will to its subscribers' nodes. Once it is confirmed, no later
//! message can overtake the will. A `Mutant` is a deliberate bug that only tests switch on.

use crate::{
    order_timeouts::OrderWait,
    wills::{
        Wills,
        guard::{FlushGuard, OTHER_TOPICS_DELAY_MAX, PUBLISH_DELAY_MAX},
        pending::{DueWill, PendingWills},
        progress::FLUSH_TIMEOUT,
        takeover::UnconfirmedWills,
    },
};
use futures_util::future::{BoxFuture, join_all};
use rollcall_contracts::{ClaimGranted, WillGuard, WillRecipients, mutants::Mutant};
use rollcall_presence::{ClaimHistory, FeedEntry, OwedSelection, PreviousWill, WillRecipient};
use rollcall_types::{ClientId, Epoch, FeedPosition, Message, NodeId, PartitionId, QoS, Will, partition_of};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, timeout, timeout_at};

/// The maximum delay of a CONNACK. Rejecting the client instead would make yet another will due.
const CONNACK_DELAY_MAX: Duration = Duration::from_secs(2);
/// How long a request about a single will waits. It is short, because few such requests run at one time.
const SINGLE_FLUSH_TIMEOUT: Duration = Duration::from_millis(250);
const ROUTES_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Identifies the wills that must precede a connection's messages.
pub(crate) struct PreviousWills {
    client_id: ClientId,
    epoch: Epoch,
    /// The topic and QoS of the new connection's will.
    own_will: Option<(Arc<str>, QoS)>,
    /// `None` if the wills must be found in the feed.
    reported: Option<ReportedWills>,
    /// The wills of taken-over connections whose publishing node has not yet confirmed them to the partition.
    unconfirmed: Option<UnconfirmedWills>,
    claimed_at: Instant,
    are_published: AtomicBool,
}

/// The wills that a claim has reported.
struct ReportedWills {
    partition: PartitionId,
    history: Arc<ClaimHistory>,
    /// Makes a node that was not awaited at the CONNECT deliver the wills before it gets a message of this connection.
    guard: Option<Arc<FlushGuard>>,
    may_have_inbox: bool,
}

impl PreviousWills {
    pub(crate) fn guard(&self) -> Option<Arc<dyn WillGuard>> {
        let guard: Arc<FlushGuard> = self.reported.as_ref()?.guard.clone()?;
        Some(guard)
    }
}

impl Wills {
    /// Collects what a new claim reveals about the wills of earlier connections. Does not wait.
    pub(crate) fn previous_wills(
        &self,
        client_id: &ClientId,
        granted: &ClaimGranted,
        own_will: Option<&Will>,
        is_persistent: bool,
    ) -> PreviousWills {
        let reported = self.reported_wills(client_id, granted, is_persistent);
        PreviousWills {
            client_id: client_id.clone(),
            epoch: granted.epoch,
            own_will: own_will.map(|will| (will.message.topic.as_str().into(), will.message.qos)),
            reported,
            unconfirmed: UnconfirmedWills::new(&self.awaited_reports, client_id, granted),
            claimed_at: Instant::now(),
            are_published: AtomicBool::new(false),
        }
    }

    /// Returns the wills that the claim lists. Returns `None` if they must be found in the feed: this node reads whole
    /// feeds, the claim carries no history, or this node has no local record of the claim.
    fn reported_wills(
        &self,
        client_id: &ClientId,
        granted: &ClaimGranted,
        is_persistent: bool,
    ) -> Option<ReportedWills> {
        let mut history = granted.history.clone()?;
        if !self.scale_out.has_filtered_feeds() {
            return None;
        }
        if Mutant::ReportedWillsIgnored.is_on() {
            history = Arc::default();
        }

        let partition = self.store.local_claim_info(client_id, granted.epoch)?.partition;
        let guard = FlushGuard::new(&self.progress, client_id, partition, &history);

        // The client may have an inbox if it asks for a persistent session, or continues one that began at an earlier
        // epoch.
        let session_start_epoch = granted.session;
        let may_have_inbox = is_persistent || session_start_epoch != Some(granted.epoch);
        Some(ReportedWills { partition, history, guard, may_have_inbox })
    }

    /// Records a will that became due without a takeover, so that the client's next CONNECT can wait for it. Never
    /// blocks.
    pub fn record_due(&self, partition: PartitionId, entry: &FeedEntry, will: &Message) {
        if will.retain {
            self.retained.peer_flush.record_will(partition, entry.position);
        }
        self.new_routes.record_will(&entry.client_id, &will.topic);
        self.record_due_will_in(&self.pending, partition, entry, will);
    }

    /// Records a will that another node publishes after a takeover. The client may leave that node before it is done.
    pub fn record_remote_takeover(&self, partition: PartitionId, entry: &FeedEntry, will: &Message) {
        self.record_due_will_in(&self.remote_takeovers, partition, entry, will);
    }

    /// Remembers a due will in `wills`, where the client's next CONNECT looks for it.
    fn record_due_will_in(&self, wills: &PendingWills, partition: PartitionId, entry: &FeedEntry, will: &Message) {
        self.progress.record_due(partition, entry.position);
        if self.scale_out.has_filtered_feeds() {
            // With filtered feeds, a claim lists its client's wills, so only the position is kept. A CONNECT that began
            // before the feeds became filtered may have no such list, and then waits for this position.
            wills.record_untracked(partition, entry.position);
        } else {
            wills.record(&entry.client_id, due_will(partition, entry, will));
        }
    }

    /// Records that this node has skipped the feed up to this position, as it does after a start. The skipped part may
    /// contain wills that other nodes and inbox groups are still delivering, so it is treated like a due will.
    pub fn record_unread(&self, partition: PartitionId, through: FeedPosition) {
        // The ordinal `u32::MAX` marks the end of a log entry, and never holds a will. A wait for that position would
        // last until the next entry, so use the position before it.
        let through = FeedPosition { ordinal: through.ordinal.min(u32::MAX - 1), ..through };
        self.progress.record_due(partition, through);
        self.pending.record_untracked(partition, through);
        self.retained.peer_flush.record_unread(partition, through);

        // With filtered feeds, the skipped wills matter only once a new route is added. With whole feeds, every new
        // subscription must wait until those wills are in the retained store.
        let may_have_filtered_feeds = self.catch_up.is_needed();
        if !may_have_filtered_feeds {
            self.retained.peer_flush.include_skipped_wills();
        }

        // An inbox group may not have copied the skipped wills yet, so a later SUBSCRIBE must check that again.
        self.new_routes.record_unread();
    }

    /// Records that this node has delivered every due will before this position. Never blocks.
    pub fn record_progress(&self, partition: PartitionId, position: FeedPosition) {
        self.progress.record_read(partition, position);
    }

    /// Has the other nodes confirm due wills, for as long as it is polled. Most reconnects then need no request, and do
    /// not wait for a node that has failed since.
    pub async fn confirm_deliveries(&self) {
        self.progress.confirm_continuously(&self.scale_out).await;
    }

    /// Serves another node's request: waits until this node has delivered and retained the partition's wills up to this
    /// position. Returns false on timeout.
    pub(crate) async fn flush(&self, partition: PartitionId, through: FeedPosition) -> bool {
        let flushed = async {
            self.progress.wait_for_local(partition, through).await;

            // Wait until the shared subscriptions have the partition's wills, and then for the wills that this node is
            // publishing in the background.
            self.store.wait_for_owed_wills(partition, OwedSelection::Through(WillRecipient::Shares, through)).await;
            self.in_flight.wait_for_all().await;
            let all_topics = None;
            self.retained.flush(all_topics).await;
        };
        timeout(FLUSH_TIMEOUT, flushed).await.is_ok()
    }

    /// Serves another node's request: waits until the retained wills up to each partition's position are in the store.
    /// Returns the partitions for which this node can confirm that, or `None` on timeout.
    pub(crate) async fn flush_retained(&self, wills: BTreeMap<PartitionId, FeedPosition>) -> Option<Vec<PartitionId>> {
        let flushed = async {
            let complete = self.retained.peer_flush.wait_for_own_replicas(&wills).await;
            for (partition, through) in wills.into_iter().filter(|(partition, _)| complete.contains(partition)) {
                self.progress.wait_for_local(partition, through).await;
            }

            let all_topics = None;
            self.retained.flush(all_topics).await;
            complete
        };

        timeout(FLUSH_TIMEOUT, flushed).await.ok()
    }

    /// Like [`Self::flush`], but waits only for one client's wills, and for the retained store only on the will's
    /// topic.
    pub(crate) async fn flush_one(
        &self,
        partition: PartitionId,
        through: FeedPosition,
        client_id: &ClientId,
        topic: &str,
    ) -> bool {
        let flushed = async {
            self.progress.wait_for_local(partition, through).await;

            self.wait_until_dispatched(client_id).await;
            self.retained.flush(Some(topic)).await;
        };
        timeout(SINGLE_FLUSH_TIMEOUT, flushed).await.is_ok()
    }

    /// Waits until the shared subscriptions have the client's wills, if this node has a replica of its partition. Then
    /// waits for those that this node is publishing in the background.
    async fn wait_until_dispatched(&self, client_id: &ClientId) {
        let partition = partition_of(client_id.as_str(), self.store.partition_count());
        self.store.wait_for_owed_wills(partition, OwedSelection::OfClient(client_id.clone())).await;
        self.in_flight.wait_for(client_id).await;
    }

    /// Delays the CONNACK until the wills of the client's previous connections are published, for at most
    /// [`CONNACK_DELAY_MAX`].
    ///
    /// Returns `None` if the connection need not consider them again. Otherwise the wills are late, or their publisher
    /// has not confirmed them, and the caller must pass them to [`Self::wait_before_publish`] for each message.
    pub(crate) async fn wait_before_connack(
        &self,
        wills: PreviousWills,
        granted: &ClaimGranted,
    ) -> Option<Arc<PreviousWills>> {
        let mut is_late = false;
        if self.may_have_due_will(&wills, granted) {
            // Boxed, because most CONNECTs do not need this future.
            is_late = timeout(CONNACK_DELAY_MAX, Box::pin(self.wait_until_published(&wills))).await.is_err();
        }
        if is_late {
            OrderWait::WillBeforeConnack.record_timeout();
        }
        wills.are_published.store(!is_late, Ordering::Relaxed);

        if is_late || wills.unconfirmed.is_some() { Some(Arc::new(wills)) } else { None }
    }

    /// Returns true if a will of one of the client's previous connections may not have reached all its subscribers.
    fn may_have_due_will(&self, wills: &PreviousWills, granted: &ClaimGranted) -> bool {
        let may_be_in_feed = match &wills.reported {
            // `unlisted_through` is set if the claim's list may lack some wills.
            Some(ReportedWills { history, .. }) => !history.wills.is_empty() || history.unlisted_through.is_some(),
            // Only the feed shows whether a closed connection had a will, and this node may lag behind it. A client
            // that sets a will now probably had one before. Any other client waits only if it has taken over a
            // connection, or if this node has recorded a will for it.
            None => {
                wills.own_will.is_some()
                    || granted.displaced.is_some()
                    || self.pending.latest(&wills.client_id).is_some()
                    || self.remote_takeovers.latest(&wills.client_id).is_some()
            }
        };

        may_be_in_feed || self.in_flight.contains(&wills.client_id)
    }

    /// Returns true if one of the previous wills is known or assumed to have this topic.
    fn is_will_topic(&self, wills: &PreviousWills, unconfirmed: Option<&UnconfirmedWills>, topic: &str) -> bool {
        // A device usually sets the same will on every connection.
        if wills.own_will.as_ref().is_some_and(|(own_topic, _)| &**own_topic == topic) {
            return true;
        }
        if unconfirmed.is_some_and(|unconfirmed| unconfirmed.may_have_topic(topic)) {
            return true;
        }
        if let Some(reported) = &wills.reported
            && reported.history.wills.iter().any(|will| will.topic == topic)
        {
            return true;
        }

        let has_topic = |due: &PendingWills| due.latest(&wills.client_id).is_some_and(|will| &*will.topic == topic);
        has_topic(&self.pending) || has_topic(&self.remote_takeovers)
    }

    /// Called for each PUBLISH of a connection whose previous wills were still outstanding at the CONNACK. Returns
    /// `None` if the message can be published now. Otherwise the returned future yields true once it can, or false if
    /// the connection must close.
    pub(crate) fn wait_before_publish(
        self: &Arc<Self>,
        wills: &Arc<PreviousWills>,
        topic: &str,
    ) -> Option<BoxFuture<'static, bool>> {
        let are_published = wills.are_published.load(Ordering::Relaxed);

        // This is `Some` if a message on this topic must wait for the confirmation of a takeover's will.
        let unconfirmed = wills.unconfirmed.as_ref().filter(|unconfirmed| unconfirmed.delays(topic));
        if are_published && unconfirmed.is_none() {
            return None;
        }

        // A message on a will's topic must never overtake the will, so its timeout closes the connection. Messages on
        // other topics share one deadline, and are published after it.
        let is_will_topic = self.is_will_topic(wills, unconfirmed, topic);
        let now = Instant::now();
        let deadline = if is_will_topic { now + PUBLISH_DELAY_MAX } else { wills.claimed_at + OTHER_TOPICS_DELAY_MAX };

        // Only the shared deadline for other topics can already have passed. Such a message is published without a
        // wait.
        if deadline <= now {
            // The connection's `FlushGuard` could still delay the message until its recipients' nodes have delivered
            // the wills. From now on, limit that guard to the wills' topics.
            if !are_published
                && let Some(reported) = &wills.reported
                && let Some(guard) = &reported.guard
            {
                guard.let_other_topics_pass();
            }

            return None;
        }

        let this = Arc::clone(self);
        let wills = Arc::clone(wills);
        let has_unconfirmed_wills = unconfirmed.is_some();
        Some(Box::pin(async move {
            let wait = async {
                if !are_published {
                    this.wait_until_published(&wills).await;
                    wills.are_published.store(true, Ordering::Relaxed);
                }

                if has_unconfirmed_wills && let Some(unconfirmed) = &wills.unconfirmed {
                    this.wait_until_settled(&wills.client_id, wills.epoch, unconfirmed).await;
                }
            };

            let is_in_time = timeout_at(deadline, wait).await.is_ok();
            if !is_in_time && !is_will_topic {
                OrderWait::WillBeforePublish.record_timeout();
            }

            // Only a timeout on a will's topic closes the connection.
            is_in_time || !is_will_topic
        }))
    }

    /// Waits until no message of the new connection can overtake the previous wills. The caller sets the timeout.
    async fn wait_until_published(&self, wills: &PreviousWills) {
        let Some(reported) = &wills.reported else { return self.wait_for_wills_in_feed(wills).await };

        let client_id = &wills.client_id;
        let history = &reported.history;
        let waits: Vec<_> =
            history.wills.iter().map(|will| self.wait_for_reported(client_id, reported, will)).collect();
        join_all(waits).await;

        if let Some(position) = history.unlisted_through {
            self.wait_for_unlisted(wills, reported.partition, position).await;
        }

        self.wait_until_dispatched(client_id).await;

        // The wills have now been dispatched to the shared subscriptions, so a marker can follow them to the members.
        for will in &history.wills {
            self.send_marker_to_members(client_id, &will.topic, will.qos).await;
        }
    }

    /// Waits until one will that the claim has listed has reached its subscribers on all nodes and in all inboxes.
    async fn wait_for_reported(&self, client_id: &ClientId, reported: &ReportedWills, will: &PreviousWill) {
        let partition = reported.partition;
        let position = will.position;
        let nodes = self.nodes_to_flush(client_id, partition, will);
        let peer_wait = self.progress.wait_for_nodes(&nodes, (partition, position), client_id, &will.topic);
        tokio::join!(self.progress.wait_for_local(partition, position), peer_wait);

        // After a takeover, `publisher` is the node that publishes the will. It writes to the inboxes itself, and was
        // awaited above. Any other will is copied from the feed by the inbox groups, which must be awaited too.
        if will.publisher.is_none() {
            let due = DueWill { partition, position, topic: will.topic.as_str().into(), qos: will.qos };
            self.wait_for_inboxes(client_id, &due, reported.may_have_inbox).await;
        }

        // The connection's messages to these nodes need not wait for this will again.
        if let Some(guard) = &reported.guard {
            guard.record_flushed(&nodes, position);
        }
    }

    /// Returns the nodes that may still be delivering the will. The list may include this node.
    fn nodes_to_flush(&self, client_id: &ClientId, partition: PartitionId, will: &PreviousWill) -> Vec<NodeId> {
        let mut nodes = match will.publisher {
            // The first two arms are deliberate bugs that only tests switch on.
            _ if Mutant::WillFlushedOnAllNodes.is_on() => {
                self.peer_client.links.iter().flat_map(|links| links.live_peers()).collect()
            }
            _ if Mutant::WillPublisherNotFlushed.is_on() => Vec::new(),
            // After a takeover, one node publishes the will to all subscribers.
            Some(publisher) => vec![publisher],
            // The partition's replicas know whether the shared subscriptions have a recent will.
            None if will.is_recent => self.store.replicas_of(partition),
            None => Vec::new(),
        };

        // Without a publishing node, each node delivers the will to its own subscribers.
        if will.publisher.is_none() && !Mutant::WillRecipientsNotFlushed.is_on() {
            nodes.extend(self.peers.will_recipients(&will.topic, client_id).nodes);
        }

        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }

    /// Waits for the wills up to `position` that did not fit into the claim's list. Their recipients are unknown, so it
    /// waits for all nodes. For inboxes, the wills are assumed to look like the new connection's will.
    async fn wait_for_unlisted(&self, wills: &PreviousWills, partition: PartitionId, position: FeedPosition) {
        let (topic, qos) = wills.own_will.clone().unwrap_or_else(|| (Arc::from(""), QoS::AtMostOnce));
        self.wait_on_all_nodes(&wills.client_id, &DueWill { partition, position, topic, qos }).await;
    }

    /// Waits until this node, all other nodes and the inbox groups have delivered the will. The caller sets the
    /// timeout.
    pub(super) async fn wait_on_all_nodes(&self, client_id: &ClientId, will: &DueWill) {
        self.progress.wait_for_local(will.partition, will.position).await;
        self.progress.wait_for_peers(client_id, will).await;
        let may_have_inbox = true;
        self.wait_for_inboxes(client_id, will, may_have_inbox).await;

        self.wait_until_dispatched(client_id).await;

        // The will has now been dispatched to the shared subscriptions, so a marker can follow it to the members.
        self.send_marker_to_members(client_id, &will.topic, will.qos).await;
    }

    /// Like [`Self::wait_until_published`], if `wills.reported` is `None` and this node learns of wills from the feed.
    async fn wait_for_wills_in_feed(&self, wills: &PreviousWills) {
        let PreviousWills { client_id, epoch, own_will, .. } = wills;
        let partition = self.store.local_claim_info(client_id, *epoch).map(|claim| claim.partition);

        // The feed delivers the previous connection's will before the new claim, so wait for the claim first.
        if let Some(partition) = partition {
            self.claims.wait_for_own_claim(partition, *epoch).await;
        }

        // This node may have skipped a will, or recorded only its position. Such a will is assumed to have the topic
        // and QoS of the new connection's will. `latest_possible` replaces the placeholder position.
        let assumed_will = match (partition, own_will.clone()) {
            (Some(partition), Some((topic, qos))) => {
                Some(DueWill { partition, position: FeedPosition::default(), topic, qos })
            }
            _ => None,
        };

        // The will of a connection that was taken over is published by the node that took it over.
        let takeover_will = self.remote_takeovers.latest_possible(client_id, assumed_will.as_ref());
        if let Some(will) = &takeover_will {
            self.progress.wait_for_peers(client_id, will).await;
        }

        // Any other will is delivered by each node, and copied from the feed by the inbox groups.
        let other_will = self.pending.latest_possible(client_id, assumed_will.as_ref());
        if let Some(will) = &other_will {
            self.progress.wait_for_peers(client_id, will).await;
            let may_have_inbox = true;
            self.wait_for_inboxes(client_id, will, may_have_inbox).await;
        }

        self.wait_until_dispatched(client_id).await;

        // The wills have now been dispatched to the shared subscriptions, so a marker can follow them to the members.
        for will in takeover_will.into_iter().chain(other_will) {
            self.send_marker_to_members(client_id, &will.topic, will.qos).await;
        }
    }

    /// Waits until the inbox groups with a matching subscriber have copied the will from the feed. Call it after the
    /// other nodes have confirmed the will, because a SUBSCRIBE there may add a group until then.
    ///
    /// `may_have_inbox` is false if the will's own client is known to have no inbox.
    async fn wait_for_inboxes(&self, client_id: &ClientId, will: &DueWill, may_have_inbox: bool) {
        let Some(log) = self.inboxes.log() else { return };
        if will.qos == QoS::AtMostOnce {
            return;
        }

        // A SUBSCRIBE on this node may be adding a group too. The will counts as in flight until that route is known.
        self.in_flight.wait_for(client_id).await;

        // A node that has just started does not know yet which groups have subscribers. Retry until it has their
        // routes.
        while let Some(route_wait) = self.peers.inbox_routes_pending()
            && !route_wait.await
        {
            tokio::time::sleep(ROUTES_RETRY_DELAY).await;
        }

        // `inboxes` are the groups with an ordinary route for the topic. A pattern route, such as `devices/{id}/#`, is
        // announced by many groups but names one subscriber, so only that subscriber's group is added.
        let WillRecipients { mut inboxes, pattern_inboxes, .. } = self.peers.will_recipients(&will.topic, client_id);
        for (subscriber, announcing_groups) in pattern_inboxes {
            // The topic may name the will's own client. If that client has no inbox, its group need not be awaited. The
            // wait could be long, because a group without a subscriber for the will reports its feed position late.
            if subscriber == *client_id && !may_have_inbox {
                continue;
            }
            inboxes.extend(announcing_groups.into_iter().find(|group| *group == log.group_of(&subscriber)));
        }

        for group in inboxes {
            self.ingested.wait_for(log.as_ref(), group, will.partition, will.position).await;
        }

        // The will is now in the inboxes. The marker keeps later messages from overtaking it on the way to the clients.
        self.send_ordering_marker(client_id, &will.topic, QoS::AtLeastOnce).await;
    }
}

fn due_will(partition: PartitionId, entry: &FeedEntry, will: &Message) -> DueWill {
    DueWill { partition, position: entry.position, topic: will.topic.as_str().into(), qos: will.qos }
}
