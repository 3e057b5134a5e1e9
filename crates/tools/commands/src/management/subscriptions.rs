//! Implements `rollcall subscriptions` and `rollcall topics`, which show who subscribes to what.

use super::{
    Api, Method,
    arguments::ManagementArguments,
    listing::Listing,
    received::Received,
    search_options::SubscriptionSearchOptions,
    table::{cells, optional, table},
};
use clap::{Args, Subcommand};
use rollcall_api_model::{
    FoundSubscriptions, GivenSubscription, SharedGroup, SharedGroupMember, SharedGroups, SlowSubscribers, Subscription,
    Subscriptions, Topics,
};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    duration,
    failure::Failure,
    output::{self, printable},
};
use serde_json::json;

const TOPICS: Listing<Topics> = Listing {
    path: "topics",
    next: |page| page.next,
    unanswered: |page| page.unanswered.as_slice(),
    cursor_parameter: "after",
    header: &["filter", "subscriptions", "nodes", "condition"],
    row: |topic| {
        cells(&[&topic.filter, &topic.subscriptions, &topic.nodes.join(","), &optional(topic.condition_id.as_ref())])
    },
};

const GROUPS: Listing<SharedGroups> = Listing {
    path: "shared-groups",
    next: |page| page.next,
    unanswered: |page| page.unanswered.as_slice(),
    cursor_parameter: "after",
    header: &["group", "filter", "condition", "lag", "members"],
    row: group_row,
};

const FOUND: Listing<FoundSubscriptions> = Listing {
    path: "search/subscriptions",
    next: |page| page.next,
    unanswered: |page| page.unanswered.as_slice(),
    cursor_parameter: "after",
    header: &["filter", "client", "node", "qos", "state", "condition"],
    row: |one| {
        let node = optional(one.node.as_ref());
        let state = if one.active { "active" } else { "suspended" };
        cells(&[&one.filter, &one.client_id, &node, &one.qos, &state, &optional(one.condition.as_ref())])
    },
};

const SLOW: Listing<SlowSubscribers> = Listing {
    path: "slow-subscribers",
    next: |page| page.cursor,
    unanswered: |page| page.unanswered.as_slice(),
    cursor_parameter: "cursor",
    header: &["client", "node", "delay", "queued", "in flight", "dropped"],
    row: |one| {
        let delay = format!("{} ms", one.delay_ms);
        cells(&[&one.client_id, &one.node, &delay, &one.queued_messages, &one.in_flight, &one.dropped_messages])
    },
};

#[derive(Subcommand, Debug)]
pub enum SubscriptionsCommand {
    /// List the subscriptions of all clients, or of one.
    List(ListArguments),
    /// Search the subscriptions of all clients, for example for the subscribers of a topic.
    Find(FindSubscriptionsArguments),
    /// List the connected clients whose messages wait longest.
    Slow(SlowArguments),
    /// List shared subscription groups with their members and unacknowledged messages.
    Groups(PrefixArguments),
    /// Subscribe a connected client or an offline persistent session, within the client's own permissions.
    Set(SetArguments),
    /// Remove a subscription of a client.
    Remove(FilterArguments),
}

#[derive(Args, Debug)]
pub struct ListArguments {
    /// Only the subscriptions of this client.
    #[arg(value_name = "ID")]
    id: Option<String>,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct PrefixArguments {
    /// Only entries that begin with this prefix.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
    /// Maximum number of entries to list.
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct FindSubscriptionsArguments {
    #[command(flatten)]
    options: Box<SubscriptionSearchOptions>,
    /// Maximum number of subscriptions to list.
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct SlowArguments {
    /// The shortest delay that counts as slow.
    #[arg(long = "min-delay", value_name = "DURATION", default_value = "500ms")]
    #[arg(value_parser = duration::millis::<u64>(0..=u64::MAX))]
    min_delay_ms: u64,
    /// Maximum number of clients to list.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1000))]
    limit: u16,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct FilterArguments {
    /// The client id.
    #[arg(value_name = "ID")]
    id: String,
    /// The topic filter; `$share/GROUP/FILTER` for a shared subscription.
    #[arg(value_name = "FILTER", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    filter: String,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct SetArguments {
    /// Maximum QoS of the subscription.
    #[arg(long, value_name = "QOS", default_value_t = 1, value_parser = clap::value_parser!(u8).range(0..=2))]
    qos: u8,
    /// Only messages that pass this condition, such as `payload.temp > 30`.
    #[arg(long = "where", value_name = "CONDITION")]
    condition: Option<String>,
    #[command(flatten)]
    subscription: FilterArguments,
}

pub fn topics(PrefixArguments { prefix, limit, api }: &PrefixArguments) -> Result<(), Failure> {
    TOPICS.print(api, &[("prefix", prefix)], *limit)
}

pub fn run(command: &SubscriptionsCommand) -> Result<(), Failure> {
    let path = |id: &str| format!("clients/{}/subscriptions", encode_segment(id));
    match command {
        SubscriptionsCommand::List(ListArguments { id: None, api }) => FOUND.print(api, &[], None),
        SubscriptionsCommand::List(ListArguments { id: Some(id), api }) => {
            let list: Received<Subscriptions> = Api::new(api)?.read(&path(id))?;
            if api.json { list.print_json_lines() } else { output::print(subscription_table(&list.body.subscriptions)) }
        }
        SubscriptionsCommand::Find(FindSubscriptionsArguments { options, limit, api }) => {
            FOUND.print_search(api, options.criteria(), &options.result, *limit)
        }
        SubscriptionsCommand::Slow(SlowArguments { min_delay_ms, limit, api }) => {
            SLOW.print(api, &[("min_delay_ms", &Some(min_delay_ms.to_string()))], Some(usize::from(*limit)))
        }
        SubscriptionsCommand::Groups(PrefixArguments { prefix, limit, api }) => {
            GROUPS.print(api, &[("prefix", prefix)], *limit)
        }
        SubscriptionsCommand::Set(SetArguments { qos, condition, subscription }) => {
            let FilterArguments { id, filter, api } = subscription;
            let body = json!(GivenSubscription {
                filter: Some(filter.clone()),
                qos: *qos,
                condition: condition.clone(),
                ..GivenSubscription::default()
            });
            Api::new(api)?.send(Method::Post, &path(id), &[], &body.to_string())?;

            let sentence = format!("{} is subscribed to {}", printable(id), printable(filter));
            output::print_result(api.json, &json!({ "client_id": id, "filter": filter, "added": true }), sentence)
        }
        SubscriptionsCommand::Remove(FilterArguments { id, filter, api }) => {
            Api::new(api)?.delete(&format!("{}/{}", path(id), encode_segment(filter)))?;
            let sentence = format!("{} is unsubscribed from {}", printable(id), printable(filter));
            output::print_result(api.json, &json!({ "client_id": id, "filter": filter, "removed": true }), sentence)
        }
    }
}

pub(super) fn subscription_table(subscriptions: &[Subscription]) -> String {
    let mut header = vec!["filter", "qos", "where"];
    header.extend(subscriptions.iter().any(|one| one.suspended.is_some()).then_some("suspended"));
    table(&header, subscriptions, |Subscription { filter, qos, condition, suspended, .. }| {
        let mut row = cells(&[filter, qos, &optional(condition.as_ref()), &optional(suspended.as_ref())]);
        row.truncate(header.len());
        row
    })
}

fn group_row(group: &SharedGroup) -> Vec<String> {
    let member = |member: &SharedGroupMember| match member.connected {
        true => member.client_id.clone(),
        false => format!("{} (offline)", member.client_id),
    };

    let more = group.more_members.then(|| "…".to_owned());
    let members: Vec<String> = group.members.iter().map(member).chain(more).collect();
    let mut row = cells(&[&group.group, &group.filter, &optional(group.condition_id.as_ref()), &group.lag]);
    row.push(members.join(", "));
    row
}
