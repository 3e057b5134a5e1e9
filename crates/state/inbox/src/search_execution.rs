//! Searches a group's sessions and subscriptions, one bounded step at a time.

use rollcall_search::{Scan, Window};
use rollcall_types::{ClientId, ClusterTime};

use crate::parts::inbox::{Inbox, Slot, Slots};
use crate::parts::subscribed::StoredSubscription;
use crate::query::InboxQueryResponse;
use crate::search::{FoundSubscription, PersistentSession, SessionSearch, SessionSort, SubscriptionSearch};
use crate::snapshot::Snapshot;

pub(crate) fn search_sessions(
    stored: &Snapshot,
    slots: impl Iterator<Item = Slot>,
    (search, window): &(SessionSearch, Window),
    now: ClusterTime,
) -> InboxQueryResponse {
    let dropped = |slot: Slot| stored.drops.get(&slot).map_or(0, |drops| drops.count);
    let mut scan: Scan<'_, (Slot, &Inbox)> = Scan::new(window);
    let resume = scan_inboxes(&stored.inboxes, slots, &mut scan, now, |scan, slot, inbox| {
        let is_connected = inbox.connection.is_some();
        if search.connected.is_none_or(|wanted| wanted == is_connected)
            && (search.text.occurs_in(inbox.client_id.as_str()) || search.text.occurs_in(inbox.login.username()))
        {
            let number = match search.sort {
                SessionSort::ClientId => 0,
                SessionSort::Subscriptions => inbox.subscriptions.len() as u64,
                SessionSort::QueuedMessages => stored.total_usage(inbox).0,
                SessionSort::QueuedBytes => stored.total_usage(inbox).1,
                SessionSort::DroppedMessages => dropped(slot),
                SessionSort::Expiry if is_connected => u64::MAX,
                SessionSort::Expiry => inbox.ends_at.0,
            };
            scan.add_match((number, inbox.client_id.as_str(), ""), (slot, inbox));
        }
    });

    let found = scan.finish(|(slot, inbox)| PersistentSession {
        client_id: inbox.client_id.clone(),
        username: inbox.login.username().into(),
        subscriptions: inbox.subscriptions.len(),
        queued_messages: u32::try_from(stored.total_usage(inbox).0).unwrap_or(u32::MAX),
        queued_bytes: stored.total_usage(inbox).1,
        dropped_messages: dropped(slot),
        expiry_s: inbox.expiry_s,
        expires_in_ms: inbox.connection.is_none().then(|| inbox.ends_at.since(now)),
    });

    InboxQueryResponse::FoundSessions(found, resume)
}

pub(crate) fn search_subscriptions(
    stored: &Snapshot,
    slots: impl Iterator<Item = Slot>,
    (search, window): &(SubscriptionSearch, Window),
    now: ClusterTime,
) -> InboxQueryResponse {
    let mut scan: Scan<'_, (&Inbox, &StoredSubscription)> = Scan::new(window);
    let resume = scan_inboxes(&stored.inboxes, slots, &mut scan, now, |scan, _, inbox| {
        for subscription in &inbox.subscriptions {
            scan.count_read(inbox.client_id.as_str().len() + subscription.joined.len());
            if let Some(rank) = search.rank(inbox.client_id.as_str(), subscription.filter()) {
                scan.add_match(rank, (inbox, subscription));
            }
        }
    });

    let found = scan.finish(|(inbox, subscription)| FoundSubscription {
        client_id: inbox.client_id.clone(),
        filter: subscription.filter().to_owned(),
        qos: subscription.qos,
        condition: subscription.condition().map(str::to_owned),
        is_suspended: subscription.is_suspended(),
        is_connected: inbox.connection.is_some(),
        node: Some(inbox.node),
    });

    InboxQueryResponse::FoundSubscriptions(found, resume)
}

/// Visits the unexpired sessions of one step. Returns the id after which to continue, unless none remain.
fn scan_inboxes<'a, C>(
    inboxes: &'a Slots,
    slots: impl Iterator<Item = Slot>,
    scan: &mut Scan<'a, C>,
    now: ClusterTime,
    visit: impl Fn(&mut Scan<'a, C>, Slot, &'a Inbox),
) -> Option<ClientId> {
    for slot in slots {
        let Some(inbox) = inboxes.get(slot) else { continue };
        scan.count_read(inbox.client_id.as_str().len() + inbox.login.username().len());
        if !inbox.has_expired(now) {
            visit(scan, slot, inbox);
        }

        if scan.is_exhausted() {
            return Some(inbox.client_id.clone());
        }
    }

    None
}
