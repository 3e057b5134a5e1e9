//! Lists the cluster's subscriptions in pages sorted by filter, merged from the pages of every node and inbox group.
//! Route announcements are not sufficient for this: they do not list members, and a node that has just started has not
//! received them yet.

use crate::nodes::ClientAdmin;
use async_trait::async_trait;
use futures_util::future::join_all;
use rollcall_broker::{LocalInterest, PeerReply, PeerRequest};
use rollcall_contracts::{
    ControlError, INTERESTS_PER_PAGE_MAX, InboxLog, Interest, InterestPage, InterestQuery, InterestedMember, Interests,
    LISTED_MEMBERS_MAX, NodeInterest, RoutingCounts, RoutingReport,
};
use rollcall_inbox::{FilterSubscribers, InboxQueryResponse, Member, Query};
use rollcall_routing::split_shared;
use rollcall_types::{InboxGroup, NodeId};
use std::collections::BTreeMap;

/// Merges the filters from several nodes and inbox groups into one page.
#[derive(Default)]
struct PageBuilder {
    by_filter: BTreeMap<String, Subscribers>,
    /// The last topic filter, in sort order, up to which the lists from all nodes and inbox groups are complete.
    complete_up_to: Option<String>,
    unresponsive_groups: Vec<InboxGroup>,
}

/// The subscribers of one filter.
#[derive(Default)]
struct Subscribers {
    on_nodes: Vec<NodeInterest>,
    /// Subscribers in inboxes, grouped by the node of their last connection.
    in_inboxes: BTreeMap<NodeId, NodeInterest>,
    more_members: bool,
}

#[async_trait]
impl Interests for ClientAdmin {
    async fn routing(&self) -> RoutingReport {
        let mut counts = RoutingCounts::default();
        let mut unresponsive_nodes = Vec::new();
        for (node, reply) in self.request_all(&PeerRequest::CountRouting).await {
            match reply {
                Some(PeerReply::Routing(theirs)) => counts.merge(theirs),
                _ => unresponsive_nodes.extend(node),
            }
        }

        RoutingReport { pattern_routes: self.local.scale_out.pattern_routes(), counts, unresponsive_nodes }
    }

    async fn interests(&self, query: InterestQuery) -> Result<InterestPage, ControlError> {
        let InterestQuery { prefix, after, limit, with_members } = query.clone();
        let limit = limit.clamp(1, INTERESTS_PER_PAGE_MAX);
        let max = u32::try_from(limit).unwrap_or(u32::MAX);
        let mut gathered = PageBuilder::default();

        let mut silent = Vec::new();
        for (node, reply) in
            self.request_all(&PeerRequest::ListInterests { prefix, after, limit: max, with_members }).await
        {
            match reply {
                Some(PeerReply::Interests { interests, has_more }) => gathered.add_node_page(node, interests, has_more),
                _ => silent.extend(node),
            }
        }

        if let Some(log) = self.inboxes.log() {
            let answers =
                join_all(log.groups().into_iter().map(|group| inbox_group_page(&**log, group, &query, max))).await;
            for (group, answer) in log.groups().into_iter().zip(answers) {
                match answer {
                    Some((filters, has_more)) => gathered.add_inbox_page(filters, has_more),
                    None => gathered.unresponsive_groups.push(group),
                }
            }
        }

        Ok(gathered.build(limit, silent))
    }
}

/// Returns the next page of an inbox group's filters and whether more follow, or `None` if the group does not respond.
async fn inbox_group_page(
    log: &dyn InboxLog,
    group: InboxGroup,
    query: &InterestQuery,
    limit: u32,
) -> Option<(Vec<FilterSubscribers>, bool)> {
    let member_limit = if query.with_members { u32::try_from(LISTED_MEMBERS_MAX).ok()? } else { 0 };
    let ask = |after: &str, limit, member_limit| {
        log.query(group, Query::Filters { prefix: query.prefix.clone(), after: after.to_owned(), limit, member_limit })
    };
    let Ok((_, InboxQueryResponse::Filters(filters))) = ask(&query.after, limit, member_limit).await else {
        return None;
    };

    // A short page may have been cut by the byte limit, so query for one more filter.
    let more = match filters.last() {
        Some(last) => ask(&last.filter, 1, 0).await.ok()?.1 != InboxQueryResponse::Filters(Vec::new()),
        None => false,
    };

    Some((filters, more))
}

impl Subscribers {
    fn inbox_entry_for_node(&mut self, node: NodeId) -> &mut NodeInterest {
        self.in_inboxes.entry(node).or_insert_with(|| NodeInterest { node: Some(node), ..NodeInterest::default() })
    }

    fn into_interest(mut self, filter: String) -> Interest {
        self.on_nodes.extend(self.in_inboxes.into_values());
        Interest { filter, nodes: self.on_nodes, more_members: self.more_members }
    }
}

impl PageBuilder {
    fn truncate_after(&mut self, last: Option<&String>) {
        self.complete_up_to = self.complete_up_to.take().into_iter().chain(last.cloned()).min();
    }

    fn add_node_page(&mut self, node: Option<NodeId>, interests: Vec<LocalInterest>, more: bool) {
        self.truncate_after(interests.last().filter(|_| more).map(|last| &last.filter));
        for LocalInterest { filter, subscriptions, members } in interests {
            let subscribers = self.by_filter.entry(filter).or_default();
            subscribers.more_members |= members.len() >= LISTED_MEMBERS_MAX;

            let members = members.into_iter().map(|member| InterestedMember {
                client_id: member.client_id,
                connected: member.connected,
                lag: usize::try_from(member.lag).unwrap_or(usize::MAX),
            });
            subscribers.on_nodes.push(NodeInterest { node, subscriptions, members: members.collect() });
        }
    }

    /// Adds an inbox group's page. Call it after adding all nodes, whose pages count the connected sessions.
    fn add_inbox_page(&mut self, filters: Vec<FilterSubscribers>, more: bool) {
        self.truncate_after(filters.last().filter(|_| more).map(|last| &last.filter));
        for FilterSubscribers { filter, offline, members } in filters {
            if offline.is_empty() && members.is_empty() {
                continue;
            }

            let is_shared = split_shared(&filter).is_some();
            let subscribers = self.by_filter.entry(filter).or_default();
            subscribers.more_members |= members.len() >= LISTED_MEMBERS_MAX;
            if !is_shared || subscribers.on_nodes.is_empty() {
                offline
                    .into_iter()
                    .for_each(|(node, count)| subscribers.inbox_entry_for_node(node).subscriptions += count);
            }

            for Member { client_id, node, connected, lag } in members {
                let lag = lag as usize;
                let mut named = subscribers.on_nodes.iter_mut().flat_map(|at| &mut at.members);
                match named.find(|named| named.client_id == client_id) {
                    // The node of this shared subscription member has read only part of the inbox, so it may report too
                    // few pending messages.
                    Some(named) => named.lag = named.lag.max(lag),
                    None => subscribers.inbox_entry_for_node(node).members.push(InterestedMember {
                        client_id,
                        connected,
                        lag,
                    }),
                }
            }
        }
    }

    fn build(self, limit: usize, unresponsive_nodes: Vec<NodeId>) -> InterestPage {
        let PageBuilder { mut by_filter, complete_up_to, unresponsive_groups } = self;
        if let Some(complete_up_to) = &complete_up_to {
            by_filter.retain(|filter, _| filter <= complete_up_to);
        }

        let is_cut = by_filter.len() > limit;
        let interests: Vec<Interest> =
            by_filter.into_iter().take(limit).map(|(filter, of)| of.into_interest(filter)).collect();
        let next = interests.last().filter(|_| is_cut).map(|last| last.filter.clone()).or(complete_up_to);
        InterestPage { interests, next, unresponsive_nodes, unresponsive_groups }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_broker::LocalMember;

    fn here(filters: &[&str]) -> Vec<LocalInterest> {
        let one = |filter: &&str| LocalInterest { filter: (*filter).to_owned(), subscriptions: 1, members: Vec::new() };
        filters.iter().map(one).collect()
    }

    fn filters(page: &InterestPage) -> Vec<&str> {
        page.interests.iter().map(|interest| interest.filter.as_str()).collect()
    }

    #[test]
    fn a_member_with_an_inbox_is_named_once_with_the_lag_that_its_group_knows() {
        let filter = "$share/g/t".to_owned();
        let client_id = rollcall_types::ClientId::new("worker").unwrap();
        let mut gathered = PageBuilder::default();
        let members = vec![LocalMember { client_id: client_id.clone(), connected: true, lag: 2 }];
        gathered.add_node_page(None, vec![LocalInterest { filter: filter.clone(), subscriptions: 1, members }], false);

        let members = vec![Member { client_id, node: NodeId(1), connected: true, lag: 9 }];
        gathered.add_inbox_page(vec![FilterSubscribers { filter, offline: vec![(NodeId(2), 3)], members }], false);

        let at = gathered.build(10, Vec::new()).interests.remove(0).nodes;
        assert_eq!(at.iter().flat_map(|at| &at.members).map(|member| member.lag).collect::<Vec<_>>(), [9]);
        assert_eq!(at.iter().map(|at| at.subscriptions).sum::<u32>(), 1);
    }

    #[test]
    fn an_empty_page_has_a_cursor_if_an_inbox_group_has_more_filters() {
        let mut gathered = PageBuilder::default();
        gathered.add_node_page(None, here(&["z"]), false);
        gathered.add_inbox_page(
            vec![FilterSubscribers { filter: "a".into(), offline: Vec::new(), members: Vec::new() }],
            true,
        );

        let page = gathered.build(10, Vec::new());
        assert_eq!((filters(&page), page.next.as_deref()), (vec![], Some("a")));
    }

    #[test]
    fn a_page_ends_where_the_listing_of_a_node_was_truncated() {
        let mut gathered = PageBuilder::default();
        gathered.add_node_page(None, here(&["a", "c"]), true);
        gathered.add_node_page(Some(NodeId(2)), here(&["a", "b", "d"]), false);
        let page = gathered.build(10, Vec::new());
        assert_eq!((filters(&page), page.next.as_deref()), (vec!["a", "b", "c"], Some("c")));
        let nodes: Vec<_> = page.interests[0].nodes.iter().map(|at| at.node).collect();
        assert_eq!(nodes, [None, Some(NodeId(2))]);
    }

    #[test]
    fn a_full_page_has_a_cursor_and_the_last_page_has_none() {
        let gathered = |limit| {
            let mut gathered = PageBuilder::default();
            gathered.add_node_page(None, here(&["a", "b"]), false);
            gathered.build(limit, vec![NodeId(3)])
        };
        let last = gathered(2);
        assert_eq!((filters(&last), &last.next, &last.unresponsive_nodes), (vec!["a", "b"], &None, &vec![NodeId(3)]));

        let full = gathered(1);
        assert_eq!((filters(&full), full.next.as_deref()), (vec!["a"], Some("a")));
    }
}
