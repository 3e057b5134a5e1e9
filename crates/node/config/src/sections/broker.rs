//! The `[broker]` section: delivery behaviour that the MQTT specifications leave open.

use serde::{Deserialize, Serialize};

/// `[broker]`: message delivery settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BrokerConfig {
    pub shared_strategy: SharedStrategy,
    /// Maximum bytes of messages queued in this node's memory for offline or slow clients. 0 means a quarter of the
    /// available memory.
    pub queue_memory_bytes: u64,
}

/// The strategy that selects which member of a shared subscription receives a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SharedStrategy {
    #[default]
    RoundRobin,
    Random,
    /// Selects the member by a hash of the publisher's client id, so one publisher's messages go to the same member
    /// while the membership is unchanged.
    HashOfClient,
}
