//! Lists this node's filters, and counts which subscriptions are broadcast to all nodes.

use crate::{
    client_session::ClientSession,
    local_admin::LocalAdmin,
    peers::wire::{LocalInterest, LocalMember, PeerReply},
};
use metrics::{describe_gauge, gauge};
use rollcall_contracts::{INTERESTS_PER_PAGE_MAX, LISTED_MEMBERS_MAX, RoutingCounts};
use rollcall_routing::{BroadcastReason, split_shared};
use std::sync::Arc;

const FOLDED: &str = "rollcall_subscriptions_folded";
const BROADCAST: &str = "rollcall_subscriptions_broadcast";
const BROADCAST_FILTERS: &str = "rollcall_broadcast_filters";
const IN_INBOXES: &str = "rollcall_inbox_subscriptions";

/// Size limit for the filters and client ids in one node's page. The last filter may exceed it.
const NODE_PAGE_BYTES: usize = 512 * 1024;

pub(super) fn describe_metrics() {
    describe_gauge!(FOLDED, "subscriptions of this node's sessions that a pattern route covers");
    describe_gauge!(BROADCAST, "subscriptions of this node's sessions that no pattern route covers, by reason");
    describe_gauge!(BROADCAST_FILTERS, "different filters among this node's broadcast subscriptions");
    describe_gauge!(IN_INBOXES, "subscriptions that queue messages in the inbox groups that this node leads");
}

impl LocalAdmin {
    /// Returns the next page of this node's filters, and whether more follow.
    pub(super) fn interest_page(&self, prefix: &str, after: &str, max: u32, with_members: bool) -> PeerReply {
        let max = usize::try_from(max).unwrap_or(usize::MAX).clamp(1, INTERESTS_PER_PAGE_MAX);
        let announced_routes = self.subscriptions.announced_routes(prefix, after, max + 1);
        let mut interests = Vec::new();
        let mut bytes = 0;
        let all = announced_routes.len();

        for (filter, subscriptions) in announced_routes.into_iter().take(max) {
            let members = match with_members && split_shared(&filter).is_some() {
                true => self.local_members(&filter),
                false => Vec::new(),
            };
            bytes += filter.len() + members.iter().map(|member| member.client_id.as_str().len()).sum::<usize>();
            interests.push(LocalInterest { filter, subscriptions, members });

            if bytes >= NODE_PAGE_BYTES {
                break;
            }
        }

        let has_more = interests.len() < all;
        PeerReply::Interests { interests, has_more }
    }

    fn local_members(&self, whole: &str) -> Vec<LocalMember> {
        let group: Arc<str> = whole.into();

        // Each session is inspected separately, without holding the lock of the subscription table.
        let member = |session: Arc<ClientSession>| LocalMember {
            client_id: session.client_id.clone(),
            connected: session.is_connected(),
            lag: u32::try_from(session.lag(&group)).unwrap_or(u32::MAX),
        };

        self.subscriptions.members_of(whole, LISTED_MEMBERS_MAX).into_iter().map(member).collect()
    }

    fn routing_counts(&self) -> RoutingCounts {
        let mut counts = self.subscriptions.routing_counts();
        let Some(log) = self.inboxes.log() else { return counts };
        for group in log.groups() {
            log.inspect_if_leader(group, &mut |state, _| {
                let routing = state.subscription_routing();
                counts.inbox_folded += routing.folded;
                counts.inbox_broadcast += routing.broadcast;
            });
        }

        counts
    }

    /// Updates the gauges of folded and broadcast subscriptions. Call it periodically.
    pub fn update_metrics(&self) {
        let counts = self.routing_counts();
        gauge!(FOLDED).set(counts.folded as f64);
        gauge!(BROADCAST_FILTERS).set(counts.broadcast_filters as f64);
        gauge!(IN_INBOXES, "route" => "folded").set(counts.inbox_folded as f64);
        gauge!(IN_INBOXES, "route" => "broadcast").set(counts.inbox_broadcast as f64);

        for reason in BroadcastReason::ALL.map(BroadcastReason::name) {
            let count = counts.broadcast.get(reason).map_or(0, |broadcast| broadcast.count);
            gauge!(BROADCAST, "reason" => reason).set(count as f64);
        }
    }

    /// Returns this node's counts, with examples.
    pub(super) async fn routing_report(&self) -> RoutingCounts {
        let mut counts = self.routing_counts();
        self.subscriptions.add_examples(&mut counts).await;
        counts
    }
}
