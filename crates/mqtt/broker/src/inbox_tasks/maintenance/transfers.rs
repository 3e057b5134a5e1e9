//! Reassigns the queued messages of shared subscriptions to other members. The leader of each inbox group does this.
//!
//! The messages of an offline member move only to the inbox of a connected member with spare capacity. Parked messages,
//! which are in no inbox, go to any member that can accept them.

use crate::{
    client_session::inbox_link::GroupLink, inbox_tasks::maintenance::GroupMaintainer, inboxes::with_remaining_expiry,
};
use futures_util::future::join_all;
use rollcall_contracts::{Loss, LossReason, LossSubject, UnservedGroup};
use rollcall_inbox::{
    InboxMaintenance, InboxQueryResponse, InboxReadRequest, MemberCapacity, Query, Reader, SharedBacklog, Transfer,
};
use rollcall_types::{Destination, InboxGroup, LogIndex};
use std::sync::Arc;

/// Maximum number of parked messages that one maintenance pass drops or offers to shared-subscription members without
/// an inbox.
const PAGE_MESSAGES: u32 = 1024;
const PAGE_BYTES: u32 = 4 << 20;

impl GroupMaintainer {
    pub(super) fn shared_backlogs(&self, link: &GroupLink) -> Vec<SharedBacklog> {
        let mut backlogs = Vec::new();
        link.log.inspect_if_leader(link.id, &mut |state, _| {
            if state.policy().is_some() {
                backlogs = state.shared_backlogs();
            }
        });

        let is_connected_inbox =
            |(home, is_connected): &(Destination, bool)| *is_connected && matches!(home, Destination::Inboxes(_));
        backlogs
            .retain(|one| one.has_parked || self.peers.member_destinations(&one.filter).iter().any(is_connected_inbox));
        backlogs
    }

    pub(super) async fn move_backlogs(&self, link: &GroupLink, backlogs: Vec<SharedBacklog>) {
        for backlog in backlogs {
            // Only a node that is serving and has current routes knows all members of a shared subscription.
            if self.lease.serving().is_none() || self.peers.inbox_routes_pending().is_some() {
                return;
            }
            self.move_backlog(link, backlog).await;
        }
    }

    async fn move_backlog(&self, link: &GroupLink, SharedBacklog { filter, has_parked }: SharedBacklog) {
        let homes = self.peers.member_destinations(&filter);
        let mut capacities = Vec::new();
        for (home, is_connected) in &homes {
            if let Destination::Inboxes(group) = *home
                && (*is_connected || has_parked)
            {
                capacities.push((group, member_capacity(link, group, &filter).await));
            }
        }

        let transfer = async |from_offline: bool| {
            let mut has_target = false;
            for &(to, MemberCapacity { connected, all }) in &capacities {
                let capacity = if from_offline { connected } else { all };
                if !capacity.is_empty() {
                    has_target = true;
                    let transfer = Transfer { filter: filter.clone(), to, capacity, from_offline };
                    // If the transfer fails, the next maintenance pass retries it.
                    let _ = link.log.propose_maintenance(link.id, InboxMaintenance::Transfer(Box::new(transfer))).await;
                }
            }

            has_target
        };

        if transfer(true).await || !has_parked {
            return;
        }

        // Suspended members have no route, but the backlog must be there when they resume.
        if homes.is_empty() && may_have_members(link, &filter).await {
            return;
        }

        let is_node = |(home, _): &(Destination, bool)| !matches!(home, Destination::Inboxes(_));
        let is_offered =
            (homes.is_empty() || homes.iter().any(is_node)) && self.offer_parked(link, &filter, &homes).await.is_some();
        if !is_offered {
            transfer(false).await;
        }
    }

    /// Offers parked messages to members without an inbox, and removes the accepted ones. If the subscription has no
    /// members, the messages are dropped. Returns `None` if no message was removed.
    async fn offer_parked(&self, link: &GroupLink, filter: &Arc<str>, homes: &[(Destination, bool)]) -> Option<()> {
        let incarnation = self.lease.serving()?;
        let ask = InboxReadRequest {
            reader: Reader::Parked(filter.clone()),
            from: 0,
            max_messages: PAGE_MESSAGES,
            max_bytes: PAGE_BYTES,
        };

        let page = link.log.read(link.id, LogIndex(0), vec![ask]).await.ok()?.pop()??;
        let inboxes = link.log.groups().into_iter().map(Destination::Inboxes);
        let unserved = UnservedGroup { group: filter.clone(), tried: inboxes.collect(), client_hash: 0 };
        let mut below = None;
        let mut dropped = Vec::new();
        for item in page.items {
            if item.expires_in_ms == Some(0) {
                dropped.push(LossReason::Expired);
            } else if homes.is_empty() {
                dropped.push(LossReason::ShareEnded);
            } else if let Some(message) = item.message
                && !self
                    .shared
                    .try_other_destinations(&with_remaining_expiry(message, item.expires_in_ms), unserved.clone())
                    .await
            {
                break;
            }

            below = Some(item.number + 1);
        }

        let mut member = None;
        link.log.inspect_if_leader(link.id, &mut |state, _| member = state.parked_by(filter));

        let subject = member.map_or_else(|| LossSubject::SharedSubscription(filter.clone()), LossSubject::Client);
        self.lease.until_resumed(incarnation).await.then_some(())?;
        link.log.propose_maintenance(link.id, InboxMaintenance::Unpark(filter.clone(), below?)).await.ok()?;
        dropped.into_iter().for_each(|reason| self.metrics.record_loss(Loss::new(reason, subject.clone()), 1));
        Some(())
    }
}

/// Returns false only if every inbox group confirms that the shared subscription has no member.
async fn may_have_members(link: &GroupLink, filter: &Arc<str>) -> bool {
    let query = Query::HasMembers(filter.clone());
    let groups = link.log.groups();

    // Every maintenance pass repeats this check during a suspension, so try the local replicas first.
    if groups.iter().any(|group| link.log.query_local(*group, &query) == Some(InboxQueryResponse::HasMembers(true))) {
        return true;
    }

    let responses = join_all(groups.into_iter().map(|group| link.log.query(group, query.clone()))).await;
    !responses.iter().all(|response| matches!(response, Ok((_, InboxQueryResponse::HasMembers(false)))))
}

/// Returns the free queue capacity of a shared subscription's members in the inbox group `group`, or zero if that group
/// does not respond.
async fn member_capacity(link: &GroupLink, group: InboxGroup, filter: &Arc<str>) -> MemberCapacity {
    let query = Query::MemberCapacity(filter.clone());

    // While the members' queues are full, every maintenance pass repeats this query. To keep it cheap, trust the local
    // replica when it reports no free capacity.
    if matches!(link.log.query_local(group, &query), Some(InboxQueryResponse::MemberCapacity(local)) if local.all.is_empty())
    {
        return MemberCapacity::default();
    }

    match link.log.query(group, query).await {
        Ok((_, InboxQueryResponse::MemberCapacity(capacity))) => capacity,
        _ => MemberCapacity::default(),
    }
}
