//! Collects the loads of the members of shared subscriptions from their nodes, so that this node's publishers pass over
//! the slow ones. A node requests only those of the subscriptions to which it routes messages.

use crate::{
    client_session::ClientSession,
    inboxes::Inboxes,
    peers::{
        PEER_REQUEST_TIMEOUT, PeerClient,
        wire::{MemberWait, PeerReply, PeerRequest},
    },
    resources::Resources,
    subscriptions::Subscriptions,
};
use futures_util::future::join_all;
use rollcall_contracts::{LeaseGate, PeerPublisher};
use rollcall_inbox::{Attachment, InboxQueryResponse, Query, Reader};
use rollcall_routing::{MemberLoad, Preference, UsedShares};
use rollcall_types::{Destination, InboxGroup};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::{sleep, timeout};

/// The pause between two rounds of requests.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum members in one round. Further subscriptions follow in the next ones.
const ROUND_MEMBERS_MAX: u16 = 4096;
/// If an inbox group takes longer, a wait counts only the messages that are already read from it.
const INBOX_QUERY_TIMEOUT: Duration = Duration::from_millis(250);

/// The members of each requested subscription, or `None` if the node has not replied.
type Reply = Option<Vec<Vec<MemberWait>>>;

pub(crate) struct MemberLoads {
    lease: Arc<dyn LeaseGate>,
    peers: Arc<dyn PeerPublisher>,
    peer_client: PeerClient,
    subscriptions: Arc<Subscriptions>,
    inboxes: Arc<Inboxes>,
}

impl MemberLoads {
    pub(crate) fn new(resources: &Resources, inboxes: &Arc<Inboxes>) -> Self {
        MemberLoads {
            lease: resources.lease.clone(),
            peers: resources.peers.clone(),
            peer_client: resources.peer_client.clone(),
            subscriptions: resources.subscriptions.clone(),
            inboxes: inboxes.clone(),
        }
    }

    /// Keeps the preferences of the used subscriptions current, until the future is dropped.
    pub(crate) async fn run(&self) {
        let mut after: Option<Arc<str>> = None;
        loop {
            let used = self.peers.wait_for_used_shares(after.as_deref().unwrap_or(""), ROUND_MEMBERS_MAX.into()).await;
            after = used.shares.last().filter(|_| used.has_more).map(|(key, _)| key.clone());

            self.update_preferences(&used).await;
            sleep(ROUND_INTERVAL).await;
        }
    }

    async fn update_preferences(&self, used: &UsedShares) {
        let keys: Vec<_> = used.shares.iter().map(|(key, _)| key.clone()).collect();
        let nodes: BTreeSet<_> = used.shares.iter().flat_map(|(_, nodes)| nodes).copied().collect();
        let replies = join_all(nodes.iter().map(|node| self.request(*node, &keys))).await;
        let mut replies: BTreeMap<_, _> = nodes.into_iter().zip(replies).collect();

        for (index, (key, nodes)) in used.shares.iter().enumerate() {
            // Without the members of one node, a preference would give them nothing.
            let loads = take_loads(&mut replies, nodes, index);
            self.peers.set_preference(key, loads.and_then(Preference::of));
        }
    }

    async fn request(&self, node: Destination, keys: &[Arc<str>]) -> Reply {
        let Destination::Peer(node) = node else { return Some(self.local_waits(keys).await) };

        let request = PeerRequest::ListMemberWaits(keys.to_vec());
        match self.peer_client.request_one(node, &request, PEER_REQUEST_TIMEOUT).await? {
            PeerReply::MemberWaits(waits) => Some(waits),
            _ => None,
        }
    }

    /// Returns this node's connected members of each subscription.
    pub(crate) async fn local_waits(&self, keys: &[Arc<str>]) -> Vec<Vec<MemberWait>> {
        let members_of = |key: &Arc<str>| self.subscriptions.connected_members(key, ROUND_MEMBERS_MAX.into());
        let members: Vec<_> = keys.iter().map(members_of).collect();
        let sessions: Vec<_> = members.iter().flatten().map(|(session, _)| &**session).collect();
        let inbox_ends = self.inbox_ends(&sessions).await;

        let now = self.lease.now();
        let describe = |(session, reads_from_inbox): &(Arc<ClientSession>, bool)| MemberWait {
            client_id: session.client_id.clone(),
            inbox: session.inbox.as_ref().filter(|_| *reads_from_inbox).map(|link| link.group.id),
            wait_ms: session.current_wait_ms(inbox_ends.get(&session.number).copied(), now),
        };
        members.iter().map(|members| members.iter().map(describe).collect()).collect()
    }

    /// Returns the number of the next inbox message by session number, for the sessions that have unread ones.
    async fn inbox_ends(&self, sessions: &[&ClientSession]) -> BTreeMap<u64, u64> {
        let mut behind = BTreeMap::<InboxGroup, Vec<(u64, Attachment)>>::new();
        for session in sessions {
            if let Some(link) = &session.inbox
                && session.has_unread_messages()
            {
                behind.entry(link.group.id).or_default().push((session.number, link.attachment));
            }
        }

        let queries = behind.into_iter().map(|(group, readers)| self.query_ends(group, readers));
        join_all(queries).await.into_iter().flatten().flatten().collect()
    }

    async fn query_ends(&self, group: InboxGroup, sessions: Vec<(u64, Attachment)>) -> Option<Vec<(u64, u64)>> {
        let log = self.inboxes.log()?;
        let query =
            Query::NumberRanges(sessions.iter().map(|(_, attachment)| Reader::Connection(*attachment)).collect());

        let response = match log.query_local(group, &query) {
            Some(response) => response,
            None => timeout(INBOX_QUERY_TIMEOUT, log.query(group, query)).await.ok()?.ok()?.1,
        };
        let InboxQueryResponse::NumberRanges(ranges) = response else { return None };

        Some(sessions.iter().zip(ranges).map(|((number, _), range)| (*number, range.end)).collect())
    }
}

/// Returns the members of the subscription at `index`, or `None` if one of its nodes has not replied.
fn take_loads(
    replies: &mut BTreeMap<Destination, Reply>,
    nodes: &BTreeSet<Destination>,
    index: usize,
) -> Option<Vec<MemberLoad>> {
    let mut loads = Vec::new();
    for &node in nodes {
        let members = replies.get_mut(&node)?.as_mut()?.get_mut(index)?;
        for MemberWait { client_id, inbox, wait_ms } in std::mem::take(members) {
            loads.push(MemberLoad { client_id, node, inbox, wait_ms });
        }
    }

    Some(loads)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::{ClientId, NodeId};

    #[test]
    fn a_silent_node_affects_only_the_subscriptions_with_members_on_it() {
        let member = MemberWait { client_id: ClientId::new("worker").unwrap(), inbox: None, wait_ms: 7 };
        let silent = Destination::Peer(NodeId(2));
        let mut replies = BTreeMap::from([(Destination::Local, Some(vec![vec![member]; 2])), (silent, None)]);

        assert_eq!(take_loads(&mut replies, &[Destination::Local, silent].into(), 0), None);
        assert_eq!(take_loads(&mut replies, &[Destination::Local].into(), 1).unwrap()[0].wait_ms, 7);
    }
}
