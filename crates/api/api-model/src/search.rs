//! The results of cluster-wide searches, and the request that disconnects several clients.

use crate::clients::Client;
use crate::sessions::Session;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct FoundClients {
    pub clients: Vec<FoundClient>,
    /// The number of matches on all pages.
    pub total: u64,
    /// The value of `after` for the next page; null on the last page.
    pub next: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct FoundClient {
    #[serde(flatten)]
    pub client: Client,
    /// The address and port of the last connection.
    pub address: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct FoundSessions {
    pub sessions: Vec<Session>,
    /// The number of matches on all pages.
    pub total: u64,
    /// The value of `after` for the next page; null on the last page.
    pub next: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct FoundSubscriptions {
    pub subscriptions: Vec<FoundSubscription>,
    /// The number of matches on all pages.
    pub total: u64,
    /// The value of `after` for the next page; null on the last page.
    pub next: Option<String>,
    /// Nodes that did not respond. Their clean sessions are missing from the list and the total.
    pub unanswered: Vec<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct FoundSubscription {
    pub client_id: String,
    pub filter: String,
    pub qos: u8,
    /// The condition that messages must pass.
    #[serde(rename = "where")]
    pub condition: Option<String>,
    /// False while the subscription is suspended.
    pub active: bool,
    /// The node that holds the session's connection; null if there is none.
    pub node: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SlowSubscribers {
    /// The slowest first.
    pub subscribers: Vec<SlowSubscriber>,
    /// The number of slow subscribers, including those beyond the limit.
    pub total: u64,
    /// The value of `cursor` for the next page; null on the last page.
    #[serde(default)]
    pub cursor: Option<String>,
    /// Nodes that did not respond. Their clients are missing from the list and the total.
    pub unanswered: Vec<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SlowSubscriber {
    pub client_id: String,
    pub node: String,
    /// The longest time that the client has needed to consume its backlog, now or in the last minute.
    pub delay_ms: u64,
    /// Messages that wait for the client, including those in flight.
    pub queued_messages: u64,
    pub in_flight: u64,
    /// The number of messages dropped because the session's queue was full.
    pub dropped_messages: u64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenKicks {
    /// From 1 to 1000 client ids.
    pub client_ids: Vec<String>,
    /// Also delete the clients' sessions.
    #[serde(default)]
    pub delete_session: bool,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Kicks {
    /// The number of clients that were disconnected or lost their session.
    pub kicked: u64,
    /// The number of clients that had no connection, and no session to delete.
    pub skipped: u64,
    /// The clients for which the result is unknown. Repeat the request for them.
    pub unconfirmed: Vec<String>,
}
