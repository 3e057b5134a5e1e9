//! Lists the cluster's subscriptions in pages sorted by filter, merged from the pages of every node and inbox group.
//! Route announcements are not sufficient for this: they do not list members, and a node that has just started has not
//! received them yet.

use crate::{
    client_session::ClientSession,
    inboxes::Inboxes,
    peers::{
        PeerClient,
        wire::{InterestHere, MemberHere, Reply, Request},
    },
    resources::Resources,
    subscriptions::Subscriptions,
};
use async_trait::async_trait;
use futures_util::future::join_all;
use rollcall_contracts::{
    ControlError, GROUP_MEMBERS_NAMED_MAX, INTERESTS_PER_PAGE_MAX, InboxLog, Interest, InterestAt, InterestPage,
    InterestQuestion, InterestedMember, Interests,
};
use rollcall_inbox::{Answer, FilterUse, Member, Query};
use rollcall_routing::split_shared;
use rollcall_types::{InboxGroup, NodeId};
use std::{collections::BTreeMap, sync::Arc};

/// Size limit for the filters and client ids in one node's page. The last filter may exceed it.
const PART_BYTES: usize = 512 * 1024;

/// Merges the filters from several nodes and inbox groups into one page.
#[derive(Default)]
struct Gathered {
    by_filter: BTreeMap<String, Subscribers>,
    /// The last filter up to which the lists of all sources are complete.
    horizon: Option<String>,
    silent_groups: Vec<InboxGroup>,
}

/// The subscribers of one filter.
#[derive(Default)]
struct Subscribers {
    on_nodes: Vec<InterestAt>,
    /// Subscribers in inboxes, grouped by the node of their last connection.
    in_inboxes: BTreeMap<NodeId, InterestAt>,
    more_members: bool,
}

/// Lists the subscriptions of the cluster.
pub struct InterestQueries {
    peer_client: PeerClient,
    subscriptions: Arc<Subscriptions>,
    inboxes: Arc<Inboxes>,
}

impl InterestQueries {
    pub(crate) fn new(resources: &Resources, inboxes: &Arc<Inboxes>) -> Arc<Self> {
        Arc::new(InterestQueries {
            peer_client: resources.peer_client.clone(),
            subscriptions: resources.subscriptions.clone(),
            inboxes: inboxes.clone(),
        })
    }

    /// Returns the next page of this node's filters, and whether more follow.
    pub(super) fn interests_here(
        &self,
        prefix: &str,
        after: &str,
        most: u32,
        with_members: bool,
    ) -> (Vec<InterestHere>, bool) {
        let most = usize::try_from(most).unwrap_or(usize::MAX).clamp(1, INTERESTS_PER_PAGE_MAX);
        let announced_routes = self.subscriptions.announced_routes(prefix, after, most + 1);
        let (mut interests, mut bytes, all) = (Vec::new(), 0, announced_routes.len());
        for (filter, subscriptions) in announced_routes.into_iter().take(most) {
            let members = match with_members && split_shared(&filter).is_some() {
                true => self.members_here(&filter),
                false => Vec::new(),
            };
            bytes += filter.len() + members.iter().map(|member| member.client_id.as_str().len()).sum::<usize>();
            interests.push(InterestHere { filter, subscriptions, members });
            if bytes >= PART_BYTES {
                break;
            }
        }
        let more = interests.len() < all;
        (interests, more)
    }

    fn members_here(&self, whole: &str) -> Vec<MemberHere> {
        let group: Arc<str> = whole.into();
        // Each session is inspected separately, without holding the lock of the subscription table.
        let member = |session: Arc<ClientSession>| MemberHere {
            client_id: session.client_id.clone(),
            connected: session.is_held(),
            lag: u32::try_from(session.lag(&group)).unwrap_or(u32::MAX),
        };
        self.subscriptions.members_of(whole, GROUP_MEMBERS_NAMED_MAX).into_iter().map(member).collect()
    }
}

#[async_trait]
impl Interests for InterestQueries {
    async fn interests(&self, question: InterestQuestion) -> Result<InterestPage, ControlError> {
        let InterestQuestion { prefix, after, limit, with_members } = question.clone();
        let limit = limit.clamp(1, INTERESTS_PER_PAGE_MAX);
        let most = u32::try_from(limit).unwrap_or(u32::MAX);
        let (mut gathered, mut silent) = (Gathered::default(), Vec::new());
        let (here, more) = self.interests_here(&prefix, &after, most, with_members);
        gathered.add(None, here, more);
        for (node, reply) in self.peer_client.ask_all(&Request::Interests { prefix, after, most, with_members }).await {
            match reply {
                Some(Reply::Interests { interests, more }) => gathered.add(Some(node), interests, more),
                _ => silent.push(node),
            }
        }
        if let Some(log) = self.inboxes.inbox_log() {
            let answers =
                join_all(log.groups().into_iter().map(|group| filters_of(&**log, group, &question, most))).await;
            for (group, answer) in log.groups().into_iter().zip(answers) {
                match answer {
                    Some((filters, more)) => gathered.add_inboxes(filters, more),
                    None => gathered.silent_groups.push(group),
                }
            }
        }
        Ok(gathered.page(limit, silent))
    }
}

/// Returns the next page of an inbox group's filters and whether more follow, or `None` if the group does not respond.
async fn filters_of(
    log: &dyn InboxLog,
    group: InboxGroup,
    question: &InterestQuestion,
    most: u32,
) -> Option<(Vec<FilterUse>, bool)> {
    let members = if question.with_members { u32::try_from(GROUP_MEMBERS_NAMED_MAX).ok()? } else { 0 };
    let ask = |after: &str, most, members| {
        log.query(group, Query::Filters { prefix: question.prefix.clone(), after: after.to_owned(), most, members })
    };
    let Ok((_, Answer::Filters(filters))) = ask(&question.after, most, members).await else { return None };
    // A short page may have been cut by the byte limit, so query for one more filter.
    let more = match filters.last() {
        Some(last) => ask(&last.filter, 1, 0).await.ok()?.1 != Answer::Filters(Vec::new()),
        None => false,
    };
    Some((filters, more))
}

impl Subscribers {
    fn last_on(&mut self, node: NodeId) -> &mut InterestAt {
        self.in_inboxes.entry(node).or_insert_with(|| InterestAt { node: Some(node), ..InterestAt::default() })
    }

    fn into_interest(mut self, filter: String) -> Interest {
        self.on_nodes.extend(self.in_inboxes.into_values());
        Interest { filter, at: self.on_nodes, more_members: self.more_members }
    }
}

impl Gathered {
    fn cut_behind(&mut self, last: Option<&String>) {
        self.horizon = self.horizon.take().into_iter().chain(last.cloned()).min();
    }

    fn add(&mut self, node: Option<NodeId>, interests: Vec<InterestHere>, more: bool) {
        self.cut_behind(interests.last().filter(|_| more).map(|last| &last.filter));
        for InterestHere { filter, subscriptions, members } in interests {
            let subscribers = self.by_filter.entry(filter).or_default();
            subscribers.more_members |= members.len() >= GROUP_MEMBERS_NAMED_MAX;
            let members = members.into_iter().map(|member| InterestedMember {
                client_id: member.client_id,
                connected: member.connected,
                lag: usize::try_from(member.lag).unwrap_or(usize::MAX),
            });
            subscribers.on_nodes.push(InterestAt { node, subscriptions, members: members.collect() });
        }
    }

    /// Adds an inbox group's page. Call it after adding all nodes, whose pages count the connected sessions.
    fn add_inboxes(&mut self, filters: Vec<FilterUse>, more: bool) {
        self.cut_behind(filters.last().filter(|_| more).map(|last| &last.filter));
        for FilterUse { filter, away, members } in filters {
            if away.is_empty() && members.is_empty() {
                continue;
            }
            let is_shared = split_shared(&filter).is_some();
            let subscribers = self.by_filter.entry(filter).or_default();
            subscribers.more_members |= members.len() >= GROUP_MEMBERS_NAMED_MAX;
            if !is_shared || subscribers.on_nodes.is_empty() {
                away.into_iter().for_each(|(node, count)| subscribers.last_on(node).subscriptions += count);
            }
            for Member { client_id, node, connected, lag } in members {
                let lag = lag as usize;
                let mut named = subscribers.on_nodes.iter_mut().flat_map(|at| &mut at.members);
                match named.find(|named| named.client_id == client_id) {
                    // The member's node has read only part of the inbox, so its lag may be too low.
                    Some(named) => named.lag = named.lag.max(lag),
                    None => subscribers.last_on(node).members.push(InterestedMember { client_id, connected, lag }),
                }
            }
        }
    }

    fn page(self, limit: usize, silent: Vec<NodeId>) -> InterestPage {
        let Gathered { mut by_filter, horizon, silent_groups } = self;
        if let Some(horizon) = &horizon {
            by_filter.retain(|filter, _| filter <= horizon);
        }
        let is_cut = by_filter.len() > limit;
        let interests: Vec<Interest> =
            by_filter.into_iter().take(limit).map(|(filter, of)| of.into_interest(filter)).collect();
        let next = interests.last().filter(|_| is_cut).map(|last| last.filter.clone()).or(horizon);
        InterestPage { interests, next, silent, silent_groups }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn here(filters: &[&str]) -> Vec<InterestHere> {
        let one = |filter: &&str| InterestHere { filter: (*filter).to_owned(), subscriptions: 1, members: Vec::new() };
        filters.iter().map(one).collect()
    }

    fn filters(page: &InterestPage) -> Vec<&str> {
        page.interests.iter().map(|interest| interest.filter.as_str()).collect()
    }

    #[test]
    fn a_member_with_an_inbox_is_named_once_with_the_lag_that_its_group_knows() {
        let (filter, client_id) = ("$share/g/t".to_owned(), rollcall_types::ClientId::new("worker").unwrap());
        let mut gathered = Gathered::default();
        let members = vec![MemberHere { client_id: client_id.clone(), connected: true, lag: 2 }];
        gathered.add(None, vec![InterestHere { filter: filter.clone(), subscriptions: 1, members }], false);
        let members = vec![Member { client_id, node: NodeId(1), connected: true, lag: 9 }];
        gathered.add_inboxes(vec![FilterUse { filter, away: vec![(NodeId(2), 3)], members }], false);
        let at = gathered.page(10, Vec::new()).interests.remove(0).at;
        assert_eq!(at.iter().flat_map(|at| &at.members).map(|member| member.lag).collect::<Vec<_>>(), [9]);
        assert_eq!(at.iter().map(|at| at.subscriptions).sum::<u32>(), 1);
    }

    #[test]
    fn a_page_without_filters_goes_on_where_an_inbox_group_has_more() {
        let mut gathered = Gathered::default();
        gathered.add(None, here(&["z"]), false);
        gathered.add_inboxes(vec![FilterUse { filter: "a".into(), away: Vec::new(), members: Vec::new() }], true);
        let page = gathered.page(10, Vec::new());
        assert_eq!((filters(&page), page.next.as_deref()), (vec![], Some("a")));
    }

    #[test]
    fn a_page_ends_where_a_node_has_not_listed_more() {
        let mut gathered = Gathered::default();
        gathered.add(None, here(&["a", "c"]), true);
        gathered.add(Some(NodeId(2)), here(&["a", "b", "d"]), false);
        let page = gathered.page(10, Vec::new());
        assert_eq!((filters(&page), page.next.as_deref()), (vec!["a", "b", "c"], Some("c")));
        let nodes: Vec<_> = page.interests[0].at.iter().map(|at| at.node).collect();
        assert_eq!(nodes, [None, Some(NodeId(2))]);
    }

    #[test]
    fn the_last_page_goes_on_nowhere_and_a_full_one_behind_its_last() {
        let gathered = |limit| {
            let mut gathered = Gathered::default();
            gathered.add(None, here(&["a", "b"]), false);
            gathered.page(limit, vec![NodeId(3)])
        };
        let last = gathered(2);
        assert_eq!((filters(&last), &last.next, &last.silent), (vec!["a", "b"], &None, &vec![NodeId(3)]));
        let full = gathered(1);
        assert_eq!((filters(&full), full.next.as_deref()), (vec!["a"], Some("a")));
    }
}
