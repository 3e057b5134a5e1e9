//! The bodies of the data port and of `/readyz`.
//!
//! For speed, the gateway reads and writes the bodies of status queries itself. Its tests compare them with these types.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The response to a status query for one client, on the data port.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct OnlineStatus {
    pub online: bool,
}

/// A status query for many clients, on the data port.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StatusBatchRequest {
    pub client_ids: Vec<String>,
}

/// The results of a status query for many clients, in the order of the request.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct StatusBatch {
    pub results: Vec<StatusBatchEntry>,
}

/// A client's status, with the position in its partition's log at which it was read.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct StatusBatchEntry {
    pub client_id: String,
    pub online: bool,
    pub epoch: Option<u64>,
    pub node: Option<String>,
    #[serde(default)]
    #[schema(required = true)]
    pub partition: u16,
    #[serde(default)]
    #[schema(required = true)]
    pub index: u64,
}

/// The response to `POST /keep-alive` on the data port, with the new keep-alive in seconds.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct KeepAliveChanged {
    pub success: bool,
    pub keepalive: u16,
}

/// The response of `/readyz`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Readiness {
    pub ready: bool,
    pub reasons: Vec<String>,
}
