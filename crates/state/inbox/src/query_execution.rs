//! Executes [`Query`] requests against the state of an inbox group.

use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use rollcall_types::{ClientId, ClusterTime, Epoch};

use crate::contents::subscription_bytes;
use crate::limits::fill_report::{FillReport, FillScan};
use crate::parts::filter_index::Subscribers;
use crate::parts::inbox::Inbox;
use crate::parts::subscribed::StoredSubscription;
use crate::query::{FilterSubscribers, InboxQueryResponse, InboxStats, Member, Query, SessionView};
use crate::search_execution::{search_sessions, search_subscriptions};
use crate::snapshot::Snapshot;
use crate::state::InboxState;

/// The size limit of a page of query results, in bytes. The row that reaches the limit is still included.
const PAGE_BYTES: usize = 512 << 10;
/// The estimated size of a row, excluding its strings.
const ROW_BYTES: usize = 64;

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
                InboxQueryResponse::Sessions(page(views, *limit, view_bytes))
            }
            Query::Filters { prefix, after, limit, member_limit } => {
                let first = if after < prefix { Included(prefix.as_str()) } else { Excluded(after.as_str()) };
                let behind = self.routing.filters.subscribers.iter_from(first);
                let rows = behind
                    .take_while(|(filter, _)| filter.starts_with(prefix))
                    .map(|(filter, users)| self.filter_subscribers(filter, users, *member_limit));
                InboxQueryResponse::Filters(page(rows, *limit, filter_bytes))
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
            members: page(members, max, member_bytes),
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

fn page<T>(rows: impl Iterator<Item = T>, max: u32, bytes_of: fn(&T) -> usize) -> Vec<T> {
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
