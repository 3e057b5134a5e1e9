//! The options with which `rollcall clients`, `sessions list` and `subscriptions find` search the cluster.

use super::duration::parse_duration_ms;
use clap::Args;
use std::time::{SystemTime, UNIX_EPOCH};

/// Query parameters. Those without a value are not sent.
pub(super) type Criteria = Vec<(&'static str, Option<String>)>;

#[derive(Args, Debug, Default, PartialEq)]
pub(crate) struct ResultOptions {
    /// Sort in descending order.
    #[arg(long)]
    pub(super) desc: bool,
    /// Print only the number of matches.
    #[arg(long)]
    pub(super) count: bool,
}

#[derive(Args, Debug, Default, PartialEq)]
pub(crate) struct ClientSearchOptions {
    /// Only clients whose id or user name contains this text, ignoring case.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Only clients that last connected from this IP address or CIDR block.
    #[arg(long, value_name = "ADDRESS")]
    address: Option<String>,
    /// Only clients that went online or offline within this time, such as 10m.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration_ms)]
    changed_within: Option<u64>,
    /// Only clients that have been online or offline for longer than this, such as 2d.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration_ms)]
    unchanged_for: Option<u64>,
    /// Sort by this field.
    #[arg(long, value_name = "FIELD", value_parser = ["client_id", "status", "since", "username", "address"])]
    sort: Option<String>,
    #[command(flatten)]
    pub(super) result: ResultOptions,
}

#[derive(Args, Debug, Default, PartialEq)]
pub(crate) struct SessionSearchOptions {
    /// Only sessions whose client id or user name contains this text, ignoring case.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Only sessions with a connection; with `=false`, only those without.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    connected: Option<bool>,
    /// Sort by this field.
    #[arg(
        long,
        value_name = "FIELD",
        value_parser = ["client_id", "subscriptions", "queued_messages", "queued_bytes", "dropped_messages", "expires"]
    )]
    sort: Option<String>,
    #[command(flatten)]
    pub(super) result: ResultOptions,
}

#[derive(Args, Debug)]
pub(super) struct SubscriptionSearchOptions {
    /// Only subscriptions whose filter or client id contains this text, ignoring case.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Only subscriptions whose filter matches this topic name.
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Only subscriptions to exactly this topic filter.
    #[arg(long, value_name = "FILTER")]
    filter: Option<String>,
    /// Sort by this field.
    #[arg(long, value_name = "FIELD", value_parser = ["filter", "client_id"])]
    sort: Option<String>,
    #[command(flatten)]
    pub(super) result: ResultOptions,
}

impl ClientSearchOptions {
    pub(super) fn criteria(&self) -> Criteria {
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let ago = |ms: u64| now_ms.saturating_sub(u128::from(ms)).to_string();
        vec![
            ("text", self.search.clone()),
            ("address", self.address.clone()),
            ("since", self.changed_within.map(ago)),
            ("until", self.unchanged_for.map(ago)),
            ("sort", self.sort.clone()),
        ]
    }
}

impl SessionSearchOptions {
    pub(super) fn criteria(&self) -> Criteria {
        let connected = self.connected.map(|connected| connected.to_string());
        vec![("text", self.search.clone()), ("connected", connected), ("sort", self.sort.clone())]
    }
}

impl SubscriptionSearchOptions {
    pub(super) fn criteria(&self) -> Criteria {
        let Self { search, topic, filter, sort, .. } = self;
        vec![("text", search.clone()), ("topic", topic.clone()), ("filter", filter.clone()), ("sort", sort.clone())]
    }
}
