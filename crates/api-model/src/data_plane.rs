//! The bodies of the data port and of `/readyz`, with the fields that the commands use. They are not in the OpenAPI
//! document, and the gateway writes them from borrowed data.

use serde::{Deserialize, Serialize};

/// The response to a status query for one client.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct OnlineStatus {
    pub online: bool,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct StatusBatchRequest {
    pub client_ids: Vec<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct StatusBatch {
    pub results: Vec<StatusBatchEntry>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct StatusBatchEntry {
    pub client_id: String,
    pub online: bool,
    pub epoch: Option<u64>,
    pub node: Option<String>,
}

/// A connect or disconnect in the event stream.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct PresenceEventData {
    pub timestamp: u64,
    pub clientid: String,
    pub online: bool,
    pub node: Option<String>,
    pub reason: Option<String>,
}

/// The last event of a stream.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct EndEventData {
    pub reason: String,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Readiness {
    pub ready: bool,
    pub reasons: Vec<String>,
}
