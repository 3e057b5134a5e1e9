//! Implements `rollcall subscriptions` and `rollcall topics`, which show who subscribes to what.

use super::{
    Api, Method,
    arguments::{ManagementArguments, SessionArguments},
    history::cell,
    listing::{self, Listing, cells, items},
};
use clap::{Args, Subcommand};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::{Value, json};

const TOPICS: Listing = Listing {
    path: "topics",
    items: "topics",
    cursor_field: "next",
    cursor_parameter: "after",
    header: &["filter", "subscriptions", "nodes", "condition"],
    row: |topic| cells(topic, &["filter", "subscriptions", "nodes", "condition_id"]),
};

const GROUPS: Listing = Listing {
    path: "shared-groups",
    items: "shared_groups",
    cursor_field: "next",
    cursor_parameter: "after",
    header: &["group", "filter", "condition", "lag", "members"],
    row: group_row,
};

#[derive(Subcommand, Debug)]
pub enum SubscriptionsCommand {
    /// List the subscriptions of a client. `rollcall topics` lists the filters of all clients.
    List(SessionArguments),
    /// List shared subscription groups with their members and unacknowledged messages.
    Groups(PrefixArguments),
    /// Subscribe a connected client or an offline persistent session, within the client's own permissions.
    Add(AddArguments),
    /// Remove a subscription of a client.
    Remove(FilterArguments),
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
pub struct AddArguments {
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
        SubscriptionsCommand::List(SessionArguments { id, api }) => {
            let response: Value = Api::new(api)?.read(&path(id))?;
            let found = items(&response["subscriptions"]);
            if api.json { found.iter().try_for_each(output::json) } else { output::print(table(found)) }
        }
        SubscriptionsCommand::Groups(PrefixArguments { prefix, limit, api }) => {
            GROUPS.print(api, &[("prefix", prefix)], *limit)
        }
        SubscriptionsCommand::Add(AddArguments { qos, condition, subscription }) => {
            let FilterArguments { id, filter, api } = subscription;
            let mut body = json!({ "filter": filter, "qos": qos });
            if let Some(condition) = condition {
                body["where"] = json!(condition);
            }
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

pub(super) fn table(subscriptions: &[Value]) -> String {
    let mut fields = vec!["filter", "qos", "where"];
    fields.extend(subscriptions.iter().any(|one| one["suspended"].is_string()).then_some("suspended"));
    listing::table(&fields, subscriptions, |subscription| cells(subscription, &fields))
}

fn group_row(group: &Value) -> Vec<String> {
    let member = |member: &Value| match member["connected"] == true {
        true => cell(&member["client_id"]),
        false => format!("{} (offline)", cell(&member["client_id"])),
    };
    let more = (group["more_members"] == true).then(|| "…".to_owned());
    let members: Vec<String> = items(&group["members"]).iter().map(member).chain(more).collect();
    [cells(group, &["group", "filter", "condition_id", "lag"]), vec![members.join(", ")]].concat()
}
