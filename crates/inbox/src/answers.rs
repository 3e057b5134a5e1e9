//! Executes [`Query`] requests against the state of an inbox group.

use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use rollcall_types::{ClientId, ClusterTime, Epoch};

use crate::contents::subscription_bytes;
use crate::parts::filter_index::Users;
use crate::parts::inbox::Inbox;
use crate::parts::subscribed::Subscribed;
use crate::query::{Answer, Counts, FilterUse, Member, Query, SessionView};
use crate::state::InboxState;

/// A page ends with the row that reaches this size.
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
    pub fn counts(&self) -> Counts {
        Counts {
            sessions: self.clients.len() as u64,
            sessions_away: self.due.len() as u64,
            subscriptions_away: self.filters.subscriptions_away,
            messages: self.needed.deliveries(),
            bytes: self.group_bytes(),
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
    pub fn answer(&self, query: &Query, now: ClusterTime) -> Answer {
        let now = now.max(self.stored.time);
        match query {
            Query::Session(client_id) => {
                Answer::Sessions(self.inbox_of(client_id).and_then(|(_, inbox)| view(inbox, now)).into_iter().collect())
            }
            Query::Sessions(after, most) => {
                let behind = self.clients.behind(after.as_ref(), &self.stored.inboxes);
                let views = behind.filter_map(|slot| view(self.stored.inboxes.get(slot)?, now));
                Answer::Sessions(page(views, *most, view_bytes))
            }
            Query::Filters { prefix, after, most, members } => {
                let first = if after < prefix { Included(prefix.as_str()) } else { Excluded(after.as_str()) };
                let behind = self.filters.users.range::<str, _>((first, Unbounded));
                let rows = behind
                    .take_while(|(filter, _)| filter.starts_with(prefix))
                    .map(|(filter, users)| self.filter_use(filter, users, *members));
                Answer::Filters(page(rows, *most, filter_bytes))
            }
            Query::Pressure(topic) => Answer::Pressure(self.pressure(topic, now)),
            Query::Bookmark(partition) => Answer::Bookmark(self.bookmark(*partition)),
            Query::Fill(query) => Answer::Fill(self.fill(query, now)),
            Query::MemberCapacity(filter) => Answer::MemberCapacity(self.member_capacity(filter)),
            Query::Numbers(readers) => {
                Answer::Numbers(readers.iter().map(|reader| self.numbers(reader).unwrap_or_default()).collect())
            }
            Query::Dropped(client_ids) => {
                let dropped = |client_id| Some(self.stored.drops.get(&self.inbox_of(client_id)?.0)?.count);
                Answer::Dropped(client_ids.iter().map(|client_id| dropped(client_id).unwrap_or(0)).collect())
            }
        }
    }

    fn filter_use(&self, filter: &Arc<str>, users: &Users, most: u32) -> FilterUse {
        let slots = users.members.iter().flat_map(|members| members.connected.keys().chain(members.away.keys()));
        let members = slots.filter_map(|slot| self.stored.inboxes.get(*slot)).map(|inbox| Member {
            client_id: inbox.client_id.clone(),
            node: inbox.node,
            connected: inbox.connection.is_some(),
            lag: inbox.deliveries().filter(|one| one.shared() == Some(filter)).count() as u32,
        });
        FilterUse { filter: filter.to_string(), away: users.away.clone(), members: page(members, most, member_bytes) }
    }
}

fn view(inbox: &Inbox, now: ClusterTime) -> Option<SessionView> {
    let (messages, bytes) = inbox.filled();
    (!inbox.has_expired(now)).then(|| SessionView {
        client_id: inbox.client_id.clone(),
        username: inbox.login.username().into(),
        identity: inbox.login.identity().to_vec(),
        session: inbox.session,
        epoch: inbox.epoch,
        node: inbox.node,
        expires_in_ms: inbox.connection.is_none().then(|| inbox.ends_at.since(now)),
        expiry_s: inbox.expiry_s,
        subscriptions: inbox.subscriptions.iter().map(Subscribed::subscription).collect(),
        messages: u32::try_from(messages).unwrap_or(u32::MAX),
        bytes,
    })
}

fn page<T>(rows: impl Iterator<Item = T>, most: u32, bytes_of: fn(&T) -> usize) -> Vec<T> {
    let (mut page, mut bytes) = (Vec::new(), 0);
    for row in rows.take(most as usize) {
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

fn filter_bytes(row: &FilterUse) -> usize {
    ROW_BYTES
        + row.filter.len()
        + size_of_val(row.away.as_slice())
        + row.members.iter().map(member_bytes).sum::<usize>()
}

fn member_bytes(member: &Member) -> usize {
    ROW_BYTES + member.client_id.as_str().len()
}
