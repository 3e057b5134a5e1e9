//! The counters of the topic metrics.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct TopicCounterList {
    pub topics: Vec<TopicCounters>,
    /// Members that did not respond. Their counts are missing from the sums.
    pub unanswered: Vec<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct TopicCounters {
    pub name: String,
    pub filter: String,
    /// Messages from MQTT clients, HTTP callers and sources.
    pub received: u64,
    /// The payload bytes of the received messages.
    pub received_bytes: u64,
    /// Messages sent to subscribers, including retained messages and resends.
    pub sent: u64,
    /// The payload bytes of the sent messages.
    pub sent_bytes: u64,
    /// Messages from MQTT clients that were rejected or had no subscriber.
    pub undelivered: u64,
}
