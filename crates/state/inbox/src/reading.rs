//! What a group's driver reads from the state: queues, routes, settings, pending maintenance, and the answers to queries.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Included};
use std::ops::Range;
use std::sync::Arc;

use rollcall_types::{
    ClientId, ClusterTime, ConditionId, Epoch, FeedPosition, InboxGroup, Incarnation, LogIndex, NodeId, PartitionId,
    QoS, QueuePolicy,
};

use crate::command::InboxLimits;
use crate::contents::{recipients_bytes, subscription_bytes};
use crate::limits::fill_report::{FillReport, FillScan};
use crate::parts::backlog::Backlog;
use crate::parts::filter_index::Subscribers;
use crate::parts::inbox::{Inbox, Slot};
use crate::parts::subscribed::StoredSubscription;
use crate::query::{
    ChangedAttachments, FilterSubscribers, InboxQueryResponse, InboxReadRequest, InboxStats, Item, LogPosition, Member,
    Overflow, Page, Query, Reader, Route, RouteChanges, SessionView, SharedBacklog, SubscriptionRouting,
};
use crate::queues::transfer::REASSIGNED_MAX;
use crate::search_execution::{search_sessions, search_subscriptions};
use crate::sequences::RecordSequence;
use crate::shared_storage::{SharedStorage, StorageUsage};
use crate::snapshot::Snapshot;
use crate::spool::{SpoolAppend, Spools};
use crate::state::InboxState;
use crate::user_limits::UserPolicies;

/// The size limit of a page of query results, in bytes. The row that reaches the limit is still included.
const PAGE_BYTES: usize = 512 << 10;
/// The estimated size of a row, excluding its strings.
const ROW_BYTES: usize = 64;

impl InboxState {
    /// Reads a page of a queue. Returns `None` if the queue no longer exists.
    #[must_use]
    pub fn read(&self, ask: &InboxReadRequest, now: ClusterTime) -> Option<Page<LogPosition>> {
        let now = now.max(self.stored.time);
        let of_session = |inbox: &Inbox| {
            let items = inbox.queue.iter_from(ask.from).map(|one| (one.item(now), one.bytes));
            let missed_events = inbox.connection.as_ref().map_or(0, |connection| connection.missed_events);
            Page { missed_events, ..page(ask, items, inbox.queue.next()) }
        };

        let of_backlog = |backlog: &Backlog<()>| {
            page(ask, backlog.iter_from(ask.from).map(|(one, ())| (one.item(now), one.bytes)), backlog.next())
        };
        Some(match &ask.reader {
            Reader::Connection(attachment) => {
                of_session(self.stored.inboxes.get(*self.queues.attachments.get(attachment)?)?)
            }
            Reader::Client(client_id) => of_session(self.inbox_of(client_id)?.1),
            Reader::Group(group) => {
                let relay = self.stored.relays.get(group);
                let waiting = relay.into_iter().flat_map(|relay| relay.iter_from(ask.from));
                let items =
                    waiting.map(|(one, to)| (Item { relay: Some(Box::new(to.clone())), ..one.item(now) }, one.bytes));
                page(ask, items, relay.map_or(0, |relay| relay.next()))
            }
            Reader::Orphans => of_backlog(&self.stored.orphans),
            Reader::Parked(filter) => of_backlog(self.stored.parked.get(filter)?),
            Reader::Kept(client_id, filter) => of_backlog(self.stored.kept.get(client_id)?.get(filter)?),
        })
    }

    /// Returns the range from a queue's first unfinished message number to its next number.
    pub(crate) fn number_range(&self, reader: &Reader) -> Option<Range<u64>> {
        let of_session = |inbox: &Inbox| inbox.queue.first()..inbox.queue.next();
        let of_backlog = |backlog: &Backlog<()>| backlog.first()..backlog.next();
        match reader {
            Reader::Connection(attachment) => {
                self.stored.inboxes.get(*self.queues.attachments.get(attachment)?).map(of_session)
            }
            Reader::Client(client_id) => self.inbox_of(client_id).map(|(_, inbox)| of_session(inbox)),
            Reader::Group(group) => self.stored.relays.get(group).map(|relay| relay.first()..relay.next()),
            Reader::Orphans => Some(of_backlog(&self.stored.orphans)),
            Reader::Parked(filter) => self.stored.parked.get(filter).map(of_backlog),
            Reader::Kept(client_id, filter) => self.stored.kept.get(client_id)?.get(filter).map(of_backlog),
        }
    }

    /// Returns the node's connections whose inboxes changed after an entry.
    #[must_use]
    pub fn changes_after(&self, node: NodeId, after: LogIndex) -> ChangedAttachments {
        let attachments = match self.queues.changed_attachments.get(&node) {
            _ if after < self.loaded_at => None,
            None => Some(Vec::new()),
            Some(window) => window.after(after).map(|changes| {
                let mut attachments: Vec<_> = changes.map(|(_, attachment)| *attachment).collect();
                attachments.sort_unstable();
                attachments.dedup();
                attachments
            }),
        };

        ChangedAttachments { through: after.max(self.stored.index), attachments }
    }

    /// Returns true if the messages of the last log entry are likely to be read immediately: by a connection, by a
    /// relay to another group, or to reassign them to another member of a shared subscription.
    #[must_use]
    pub fn has_readers_for_last_entry(&self) -> bool {
        self.queues.changed_attachments.values().any(|window| window.last_index() == Some(self.stored.index))
            || self.stored.relays.values().any(|relay| relay.len() > 0)
            || self.stored.orphans.len() > 0
    }

    /// Returns the log entries at or after `from` that contain messages that are still queued, in ascending order, each
    /// with the total size of those messages.
    #[must_use]
    pub fn needed_entries(&self, from: LogIndex, max: usize) -> Vec<(LogIndex, u64)> {
        self.queues.needed.entries(from, max)
    }

    /// Returns the indexes, within one log entry, of the messages that are still queued, in ascending order.
    #[must_use]
    pub fn needed_ordinals(&self, index: LogIndex) -> Vec<u32> {
        self.queues.needed.ordinals(index)
    }

    #[must_use]
    pub fn limits(&self) -> InboxLimits {
        self.stored.limits
    }

    /// Returns the limits without the overrides, or `None` before storage format 10.
    #[must_use]
    pub fn configured_limits(&self) -> Option<InboxLimits> {
        self.stored.configured_limits
    }

    /// Returns `None` before storage format 11.
    #[must_use]
    pub fn shared_storage(&self) -> Option<SharedStorage> {
        self.stored.storage
    }

    /// Returns this group's part of the usage.
    #[must_use]
    pub fn storage_usage(&self) -> StorageUsage {
        self.budget().own_usage()
    }

    #[must_use]
    pub fn user_policies(&self) -> &UserPolicies {
        &self.stored.user_policies
    }

    /// Returns the filters of the client's suspended subscriptions that keep their messages.
    pub fn keeping_filters(&self, client_id: &ClientId) -> impl Iterator<Item = &Arc<str>> {
        self.stored.kept.get(client_id).into_iter().flat_map(|kept| kept.keys())
    }

    /// Returns the revision of the limits per user, or `None` before storage format 8.
    #[must_use]
    pub fn user_limits_revision(&self) -> Option<u64> {
        self.stored.user_limits.as_ref().map(|(revision, _)| *revision)
    }

    /// Returns a sorted page of the routes after this filter.
    #[must_use]
    pub fn routes(&self, after: &str, max: usize) -> Vec<Route> {
        let behind = self.routing.filters.subscribers.iter_from(Excluded(after));
        let qos_0 = self.routing.filters.routes_qos_0;
        let routed =
            behind.filter(|(_, users)| users.has_route(qos_0)).map(|(filter, users)| users.route(filter, qos_0));
        let mut routes: Vec<_> =
            routed.take(max).chain(self.routing.filters.conditional.routes_after(after).take(max)).collect();
        routes.extend(self.routing.filters.patterns.routes_after(after));
        routes.extend(self.stored.filling.routes_after(after));

        routes.sort_by(|one, other| one.filter.cmp(&other.filter));
        routes.truncate(max);
        routes
    }

    /// Returns the index of the last entry that changed a route.
    #[must_use]
    pub fn routes_changed_at(&self) -> LogIndex {
        self.stored.routes_changed_at
    }

    /// Returns the route changes after an entry, or `None` if they are no longer retained. The limit is approximate,
    /// because the changes of one entry are never split.
    #[must_use]
    pub fn route_changes(&self, after: LogIndex, max: usize) -> Option<RouteChanges> {
        let mut through = after;
        let mut routes = Vec::new();
        for (index, route) in self.routing.route_window.after(after)? {
            if *index != through && routes.len() >= max.max(1) {
                return Some(RouteChanges { through, routes });
            }
            through = *index;
            routes.push(route.clone());
        }

        Some(RouteChanges { through: after.max(self.stored.index), routes })
    }

    /// Returns true if a non-shared subscription without a condition matches the topic and can queue a message.
    #[must_use]
    pub fn has_plain_match(&self, topic: &str) -> bool {
        let mut found = false;
        self.routing.filters.plain.for_each_match(topic, |slot, options| {
            found |= options.qos != QoS::AtMostOnce || self.stored.accepts_qos_0(*slot, self.stored.index);
        });
        found
    }

    /// Returns the sorted ids of the conditions of the non-shared QoS 1 and 2 subscriptions that match the topic.
    #[must_use]
    pub fn conditions_for(&self, topic: &str) -> Vec<ConditionId> {
        let mut ids = BTreeSet::new();
        self.routing.filters.conditional.table.for_each_match(topic, |_, (options, accepted)| {
            ids.extend((options.qos != QoS::AtMostOnce).then_some(accepted.current));
        });
        ids.into_iter().collect()
    }

    /// Returns true if a shared subscription with a QoS 1 or 2 member matches the topic.
    #[must_use]
    pub fn has_shared_match(&self, topic: &str) -> bool {
        let mut found = false;
        self.routing.filters.shared.for_each_match(topic, |filter, ()| {
            found |= self.routing.filters.subscribers.get(filter).is_some_and(|users| users.is_routed());
        });
        found
    }

    /// See [`crate::InboxMaintenance::SetPatternRoutes`].
    #[must_use]
    pub fn has_pattern_routes(&self) -> bool {
        self.stored.announcements.is_some()
    }

    /// Returns the index for the next [`crate::InboxMaintenance::RoutesConfirmed`], or `None` if none is needed.
    #[must_use]
    pub fn routes_to_confirm(&self) -> Option<LogIndex> {
        self.stored.announcements.as_ref()?.has_unconfirmed().then_some(self.stored.routes_changed_at)
    }

    #[must_use]
    pub fn subscription_routing(&self) -> SubscriptionRouting {
        let folded = self.routing.filters.patterns.folded_count();
        SubscriptionRouting { folded, broadcast: self.routing.filters.routed_subscriptions.saturating_sub(folded) }
    }

    /// Returns true if QoS 0 messages are queued for offline clients.
    #[must_use]
    pub fn queues_qos_0(&self) -> bool {
        self.stored.detached_at.is_some()
    }

    /// Returns the node's highest fenced incarnation.
    #[must_use]
    pub fn fenced_up_to(&self, node: NodeId) -> Option<Incarnation> {
        self.stored.fences.get(&node).copied()
    }

    /// Returns true after [`crate::Operation::RequireReadChecks`].
    #[must_use]
    pub fn requires_read_checks(&self) -> bool {
        self.stored.requires_read_checks
    }

    /// Returns the sorted filters of the client's suspended subscriptions.
    #[must_use]
    pub fn suspended_filters(&self, client_id: &ClientId) -> Vec<String> {
        self.inbox_of(client_id).map(|(_, inbox)| inbox.suspended_filters()).unwrap_or_default()
    }

    /// Returns the number of suspended subscriptions of offline sessions, and the client of one of them.
    #[must_use]
    pub fn offline_suspensions(&self) -> Option<(u64, ClientId)> {
        let count = Some(self.routing.filters.offline_suspended).filter(|count| *count > 0)?;
        let mut inboxes = self.stored.inboxes.all().filter_map(|slot| self.stored.inboxes.get(slot));
        let first = inboxes
            .find(|inbox| inbox.connection.is_none() && inbox.subscriptions.iter().any(|one| one.is_suspended()))?;
        Some((count, first.client_id.clone()))
    }

    /// Returns the next time at which [`crate::InboxMaintenance::Expire`] has work to do.
    #[must_use]
    pub fn next_expiry(&self) -> Option<ClusterTime> {
        let of_queues = self.queues.expiry_index.iter().next().map(|(at, _)| *at);
        of_queues.into_iter().chain(self.stored.next_kept_expiry()).min()
    }

    /// Returns the policy for full queues. Returns `None` while the group still behaves as in storage format 6, where a
    /// full queue drops the newest message.
    #[must_use]
    pub fn policy(&self) -> Option<QueuePolicy> {
        self.stored.policy
    }

    /// Returns up to `max` sessions whose full queue has started to drop messages and that have not been reported yet.
    #[must_use]
    pub fn overflows(&self, max: usize) -> Vec<Overflow> {
        let overflow = |slot: &Slot| {
            let inbox = self.stored.inboxes.get(*slot)?;
            let dropped = self.stored.drops.get(slot)?.count;
            let client_id = inbox.client_id.clone();
            let username = inbox.login.username().into();
            Some(Overflow { client_id, username, epoch: inbox.epoch, dropped })
        };

        self.queues.drops_to_report.iter().take(max).filter_map(overflow).collect()
    }

    /// Returns true if any shared-subscription messages are waiting to be assigned to another member.
    #[must_use]
    pub fn has_orphans(&self) -> bool {
        self.stored.orphans.len() > 0
    }

    /// Returns the shared subscriptions for which [`crate::InboxMaintenance::Reassign`] has work to do.
    #[must_use]
    pub fn filters_to_reassign(&self) -> Vec<Arc<str>> {
        if self.stored.orphans.len() < REASSIGNED_MAX {
            self.queues.offline_backlogs.keys().cloned().collect()
        } else {
            Vec::new()
        }
    }

    /// Returns the shared subscriptions that have messages for a [`crate::Transfer`] to move.
    #[must_use]
    pub fn shared_backlogs(&self) -> Vec<SharedBacklog> {
        let parked = self.stored.parked.keys().map(|filter| SharedBacklog { filter: filter.clone(), has_parked: true });
        let stranded = self.queues.offline_backlogs.keys().filter(|filter| !self.stored.parked.contains_key(*filter));
        parked.chain(stranded.map(|filter| SharedBacklog { filter: filter.clone(), has_parked: false })).collect()
    }

    /// Returns the last member that left parked messages, unless that was before the snapshot that this replica loaded.
    #[must_use]
    pub fn parked_by(&self, filter: &str) -> Option<ClientId> {
        self.queues.parked_by.get(filter).cloned()
    }

    /// Returns the position up to which the group has copied a partition's feed.
    #[must_use]
    pub fn feed_offset(&self, partition: PartitionId) -> Option<FeedPosition> {
        self.stored.feed_offsets.get(&partition).copied()
    }

    /// Returns the offset up to which the group has copied the messages that `source` relays to it.
    #[must_use]
    pub fn group_offset(&self, source: InboxGroup) -> u64 {
        self.stored.group_offsets.get(&source).copied().unwrap_or(0)
    }

    /// Returns the queued bytes for each target group that has messages waiting to be relayed.
    #[must_use]
    pub fn pending_relays(&self) -> Vec<(InboxGroup, u64)> {
        self.stored
            .relays
            .iter()
            .map(|(group, relay)| (*group, relay.bytes()))
            .filter(|(_, bytes)| *bytes > 0)
            .collect()
    }

    /// Returns the offset after the last message that waits to be relayed to the group, or 0 if none waits.
    #[must_use]
    pub fn pending_relay_end(&self, target: InboxGroup) -> u64 {
        self.stored.relays.get(&target).filter(|relay| relay.len() > 0).map_or(0, |relay| relay.next())
    }

    #[must_use]
    pub fn spools(&self) -> &Spools {
        &self.stored.spools
    }

    /// Returns the records that the last applied entry added to the spools.
    #[must_use]
    pub fn spool_appends(&self) -> &[SpoolAppend] {
        &self.spool_appends
    }

    /// Returns true if this group has committed the record's [`crate::RepublishAction::Publish`].
    #[must_use]
    pub fn has_republished(&self, record: &RecordSequence) -> bool {
        self.stored.republished.contains(record, None)
    }
}

/// Builds a page from items paired with their message sizes. `end` is the queue's next message number.
fn page(
    ask: &InboxReadRequest,
    waiting: impl Iterator<Item = (Item<LogPosition>, u32)>,
    end: u64,
) -> Page<LogPosition> {
    let mut items = Vec::with_capacity(waiting.size_hint().0.min(ask.max_messages as usize));
    let mut bytes = 0;
    for (item, message_bytes) in waiting {
        bytes += message_bytes as usize
            + size_of_val(item.subscription_ids.as_slice())
            + item.shared.as_deref().map_or(0, str::len)
            + item.relay.as_ref().map_or(0, |relay| recipients_bytes(&relay.0));

        if items.len() >= ask.max_messages as usize || (bytes > ask.max_bytes as usize && !items.is_empty()) {
            return Page { items, next: item.number, has_more: true, missed_events: 0 };
        }

        items.push(item);
    }

    Page { items, next: end.max(ask.from), has_more: false, missed_events: 0 }
}

impl InboxState {
    /// Returns the time of the last applied entry.
    #[must_use]
    pub fn time(&self) -> ClusterTime {
        self.stored.time
    }

    #[must_use]
    pub fn counts(&self) -> InboxStats {
        InboxStats {
            sessions: self.clients.len() as u64,
            offline_sessions: (self.clients.len() - self.queues.attachments.len()) as u64,
            offline_subscriptions: self.routing.filters.offline_subscriptions,
            messages: self.queues.needed.deliveries(),
            bytes: self.budget().group_bytes(),
            dropped_full: self.stored.dropped_full,
            dropped_expired: self.stored.dropped_expired,
        }
    }

    /// Returns the epoch of the last connection that attached to the client's inbox.
    #[must_use]
    pub fn epoch_of(&self, client_id: &ClientId) -> Option<Epoch> {
        self.inbox_of(client_id).map(|(_, inbox)| inbox.epoch)
    }

    /// Executes a query. Expired sessions are omitted.
    #[must_use]
    pub fn execute_query(&self, query: &Query, now: ClusterTime) -> InboxQueryResponse {
        let now = now.max(self.stored.time);
        let budget = self.budget();
        let slots_after = |after| self.clients.iter_after(after, &self.stored.inboxes);
        match query {
            Query::Session(client_id) => InboxQueryResponse::Sessions(
                self.inbox_of(client_id)
                    .and_then(|(_, inbox)| session_view(&self.stored, inbox, now))
                    .into_iter()
                    .collect(),
            ),
            Query::SearchSessions(search, after) => {
                search_sessions(&self.stored, slots_after(after.as_ref()), search, now)
            }
            Query::SearchSubscriptions(search, after) => {
                search_subscriptions(&self.stored, slots_after(after.as_ref()), search, now)
            }
            Query::Spools => InboxQueryResponse::Spools(self.spools().all().clone().into_iter().collect()),
            Query::Placement(sink) => InboxQueryResponse::Placement(self.spools().placement(sink).cloned()),
            Query::IsLoading(sink, fingerprint) => {
                let is_due = fingerprint.is_some() && self.spools().initial_load(sink) != *fingerprint;
                InboxQueryResponse::HasResync(is_due || self.spools().resyncs().has_sink(sink))
            }
            Query::HasResync(sink) => InboxQueryResponse::HasResync(self.spools().resyncs().has_sink(sink)),
            Query::Coverage => InboxQueryResponse::Coverage(self.spools().coverage().clone()),

            Query::History { spool, from_ms, to_ms } => InboxQueryResponse::History {
                number: self.spools().all().get(spool).map_or(0, |spool| spool.number),
                offsets: self.spools().offsets_between(spool, *from_ms, *to_ms),
                earliest_ms: self.spools().earliest_ms(spool),
            },

            Query::Sessions(after, limit) => {
                let views = slots_after(after.as_ref())
                    .filter_map(|slot| session_view(&self.stored, self.stored.inboxes.get(slot)?, now));
                InboxQueryResponse::Sessions(first_rows(views, *limit, view_bytes))
            }

            Query::Filters { prefix, after, limit, member_limit } => {
                let first = if after < prefix { Included(prefix.as_str()) } else { Excluded(after.as_str()) };
                let behind = self.routing.filters.subscribers.iter_from(first);
                let rows = behind
                    .take_while(|(filter, _)| filter.starts_with(prefix))
                    .map(|(filter, users)| self.filter_subscribers(filter, users, *member_limit));
                InboxQueryResponse::Filters(first_rows(rows, *limit, filter_bytes))
            }
            Query::SuspendedFilters(client_id) => {
                InboxQueryResponse::SuspendedFilters(self.suspended_filters(client_id))
            }
            Query::HasSubscriptions(attachment, subscriptions) => {
                let slot = self.queues.attachments.get(attachment).copied();
                InboxQueryResponse::HasSubscriptions(
                    slot.and_then(|slot| self.routing.routes_index_if_stored(&self.stored, slot, subscriptions)),
                )
            }
            Query::StorageUsage => InboxQueryResponse::StorageUsage(self.storage_usage()),
            Query::HasMembers(key) => InboxQueryResponse::HasMembers(self.routing.filters.has_members(key)),
            Query::Pressure(topic) => InboxQueryResponse::Pressure(self.pressure(topic, now)),
            Query::Backlogs(audience) => InboxQueryResponse::Backlogs(budget.client_backlogs(audience, now)),
            Query::CongestedTopics(query) => InboxQueryResponse::CongestedTopics(budget.congested_topics(query, now)),
            Query::SlowSubscriber(audience) => {
                InboxQueryResponse::SlowSubscriber(budget.slow_subscriber(audience, now))
            }
            Query::FeedOffset(partition) => InboxQueryResponse::FeedOffset(self.feed_offset(*partition)),
            Query::Fill(query) => InboxQueryResponse::Fill(budget.fill_level(query, now)),
            Query::MemberCapacity(filter) => InboxQueryResponse::MemberCapacity(budget.member_capacity(filter)),
            Query::NumberRanges(readers) => InboxQueryResponse::NumberRanges(
                readers.iter().map(|reader| self.number_range(reader).unwrap_or_default()).collect(),
            ),
            Query::Dropped(client_ids) => {
                let dropped = |client_id| Some(self.stored.drops.get(&self.inbox_of(client_id)?.0)?.count);
                InboxQueryResponse::Dropped(
                    client_ids.iter().map(|client_id| dropped(client_id).unwrap_or(0)).collect(),
                )
            }
        }
    }

    fn filter_subscribers(&self, filter: &Arc<str>, users: &Subscribers, max: u32) -> FilterSubscribers {
        let all = users.members.iter().flat_map(|members| members.connected.iter().chain(&members.offline));
        let slots = all.filter(|(_, options)| !options.is_suspended).map(|(slot, _)| slot);
        let members = slots.filter_map(|slot| self.stored.inboxes.get(*slot)).map(|inbox| Member {
            client_id: inbox.client_id.clone(),
            node: inbox.node,
            connected: inbox.connection.is_some(),
            lag: inbox.count_shared(filter) as u32,
        });

        FilterSubscribers {
            filter: filter.to_string(),
            offline: users.offline.to_vec(),
            members: first_rows(members, max, member_bytes),
        }
    }

    /// Returns the highest backpressure among the topic's subscribers, in the unit of [`crate::EnqueueResult::pressure`].
    #[must_use]
    pub fn pressure(&self, topic: &str, now: ClusterTime) -> u32 {
        self.budget().pressure(topic, now)
    }

    /// Visits at most `sessions_max` further sessions. Returns the report after the last one.
    pub fn scan_fill(&self, scan: &mut FillScan, sessions_max: u32) -> Option<FillReport> {
        self.budget().scan_fill(scan, sessions_max)
    }
}

fn session_view(stored: &Snapshot, inbox: &Inbox, now: ClusterTime) -> Option<SessionView> {
    let (messages, bytes) = stored.total_usage(inbox);
    (!inbox.has_expired(now)).then(|| SessionView {
        client_id: inbox.client_id.clone(),
        username: inbox.login.username().into(),
        identity: inbox.login.identity().to_vec(),
        session: inbox.session,
        epoch: inbox.epoch,
        node: inbox.node,
        expires_in_ms: inbox.connection.is_none().then(|| inbox.ends_at.since(now)),
        expiry_s: inbox.expiry_s,
        subscriptions: inbox.subscriptions.iter().map(StoredSubscription::subscription).collect(),
        messages: u32::try_from(messages).unwrap_or(u32::MAX),
        bytes,
    })
}

fn first_rows<T>(rows: impl Iterator<Item = T>, max: u32, bytes_of: fn(&T) -> usize) -> Vec<T> {
    let mut page = Vec::new();
    let mut bytes = 0;
    for row in rows.take(max as usize) {
        bytes += bytes_of(&row);
        page.push(row);
        if bytes >= PAGE_BYTES {
            break;
        }
    }

    page
}

fn view_bytes(view: &SessionView) -> usize {
    let subscriptions: usize = view.subscriptions.iter().map(subscription_bytes).sum();
    ROW_BYTES + view.client_id.as_str().len() + view.username.len() + view.identity.len() + subscriptions
}

fn filter_bytes(row: &FilterSubscribers) -> usize {
    ROW_BYTES
        + row.filter.len()
        + size_of_val(row.offline.as_slice())
        + row.members.iter().map(member_bytes).sum::<usize>()
}

fn member_bytes(member: &Member) -> usize {
    ROW_BYTES + member.client_id.as_str().len()
}
