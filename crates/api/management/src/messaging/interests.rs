//! Endpoints that list subscribed topic filters, their routing, and the members of shared subscriptions.

use crate::{call::Call, node_names::NodeNames};
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::{
    Broadcast, BroadcastExample, Routing, SharedGroup, SharedGroupMember, SharedGroups, Topic, Topics,
};
use rollcall_contracts::{BroadcastSubscriptions, Interest, InterestPage, InterestQuery, NodeInterest, RoutingReport};
use rollcall_http_gateway::{
    error_response::Problem,
    in_runtime::InRuntime,
    request::parameters::{BadParameter, Parameters},
    response::json,
};
use rollcall_types::{GroupId, InboxGroup, NodeId, SHARE_PREFIX, split_share_key, split_shared};
use std::{cmp::Reverse, collections::BTreeSet, pin::pin};

/// The default and the maximum page size.
const PAGE_SIZES: (u64, u64) = (100, 1_000);
const PARAMETERS: &[&str] = &["prefix", "after", "limit"];
const UNKNOWN_PARAMETER_ERROR: &str = "unknown query parameter; valid parameters are prefix, after and limit";
const LIMIT_ERROR: &str = "limit must be an integer from 1 to 1000";

impl NodeNames {
    fn unique_names(&self, at: &[NodeInterest]) -> Vec<String> {
        let mut seen = BTreeSet::new();
        at.iter().map(|at| self.node_name(at.node)).filter(|name| seen.insert(name.clone())).collect()
    }

    fn unresponsive_names(&self, nodes: Vec<NodeId>, groups: Vec<InboxGroup>) -> Vec<String> {
        let groups = groups.into_iter().map(|group| GroupId::inbox_group(group).to_string());
        nodes.into_iter().map(|node| self.node_name(Some(node))).chain(groups).collect()
    }
}

async fn query_page(call: &Call<'_>, root: &str, with_members: bool) -> Result<InterestPage, Problem> {
    let parameters = Parameters::parse(call.query.as_deref(), PARAMETERS, true).map_err(|error| match error {
        BadParameter::Unknown => BadParameter::Invalid(UNKNOWN_PARAMETER_ERROR),
        other => other,
    })?;

    let limit = parameters.number("limit", 1..=PAGE_SIZES.1, LIMIT_ERROR)?.unwrap_or(PAGE_SIZES.0);
    let query = InterestQuery {
        prefix: format!("{root}{}", parameters.get("prefix").unwrap_or_default()),
        after: parameters.get("after").unwrap_or_default().to_owned(),
        limit: usize::try_from(limit).unwrap_or(usize::MAX),
        with_members,
    };

    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let future = pin!(call.deps.interests.interests(query));
    Ok(InRuntime { runtime: &call.deps.runtime, future }.await?)
}

/// Lists the topic filters that have at least one subscriber.
#[utoipa::path(
    get,
    path = "/api/v1/topics",
    params(("prefix" = Option<String>, Query, description = "only entries that start with this prefix"), ("after" = Option<String>, Query, description = "the `next` value from the previous page"), ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000)),
    responses((status = 200, description = "success", body = Topics)),
)]
pub(crate) async fn topics(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let InterestPage { interests, next, unresponsive_nodes: silent, unresponsive_groups: silent_groups } =
        query_page(call, "", false).await?;
    let names = NodeNames::new(call);
    let topic = |interest: Interest| Topic {
        filter: split_share_key(&interest.filter).0.into_owned(),
        condition_id: split_share_key(&interest.filter).1.map(str::to_owned),
        nodes: names.unique_names(&interest.nodes),
        subscriptions: interest.nodes.iter().map(|at| u64::from(at.subscriptions)).sum(),
    };

    let topics = interests.into_iter().map(topic).collect();
    let unanswered = names.unresponsive_names(silent, silent_groups);
    Ok(json(StatusCode::OK, &Topics { topics, next, unanswered }))
}

/// Lists the shared subscriptions and their members.
#[utoipa::path(
    get,
    path = "/api/v1/shared-groups",
    params(("prefix" = Option<String>, Query, description = "only entries that start with this prefix"), ("after" = Option<String>, Query, description = "the `next` value from the previous page"), ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000)),
    responses((status = 200, description = "success", body = SharedGroups)),
)]
pub(crate) async fn shared_groups(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let InterestPage { interests, next, unresponsive_nodes: silent, unresponsive_groups: silent_groups } =
        query_page(call, SHARE_PREFIX, true).await?;
    let names = NodeNames::new(call);
    let shared_groups = interests.into_iter().filter_map(|interest| shared_group(interest, &names)).collect();
    let unanswered = names.unresponsive_names(silent, silent_groups);
    Ok(json(StatusCode::OK, &SharedGroups { shared_groups, next, unanswered }))
}

fn shared_group(interest: Interest, names: &NodeNames) -> Option<SharedGroup> {
    let (whole, condition_id) = split_share_key(&interest.filter);
    let (group, filter) = split_shared(&whole)?;
    let group = group.to_owned();
    let filter = filter.to_owned();
    let condition_id = condition_id.map(str::to_owned);

    let more_members = interest.more_members;
    let mut members = Vec::new();
    for at in interest.nodes {
        let node = names.node_name(at.node);
        members.extend(at.members.into_iter().map(|member| SharedGroupMember {
            client_id: member.client_id.as_str().to_owned(),
            node: node.clone(),
            connected: member.connected,
            lag: u64::try_from(member.lag).unwrap_or(u64::MAX),
        }));
    }

    let lag = members.iter().map(|member| member.lag).sum();
    Some(SharedGroup { group, filter, condition_id, members, more_members, lag })
}

/// Counts the subscriptions that are sent to all nodes, by reason.
#[utoipa::path(
    get,
    path = "/api/v1/routing",
    responses((status = 200, description = "success", body = Routing)),
)]
pub(crate) async fn routing(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let future = pin!(call.deps.interests.routing());
    let RoutingReport { pattern_routes, counts, unresponsive_nodes } =
        InRuntime { runtime: &call.deps.runtime, future }.await;
    let mut broadcast: Vec<_> = counts.broadcast.into_iter().map(broadcast_entry).collect();
    broadcast.sort_by_key(|entry| Reverse(entry.subscriptions));

    let routing = Routing {
        pattern_routes,
        folded: counts.folded,
        broadcast,
        broadcast_filters: counts.broadcast_filters,
        inbox_folded: counts.inbox_folded,
        inbox_broadcast: counts.inbox_broadcast,
        unanswered: NodeNames::new(call).unresponsive_names(unresponsive_nodes, Vec::new()),
    };

    Ok(json(StatusCode::OK, &routing))
}

fn broadcast_entry((reason, found): (String, BroadcastSubscriptions)) -> Broadcast {
    let examples = found.examples.into_iter();
    let examples = examples.map(|(id, filter)| BroadcastExample { client_id: id.as_str().to_owned(), filter });
    Broadcast { reason, subscriptions: found.count, examples: examples.collect() }
}
