//! The presence of clients.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A page of clients.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ClientPage {
    pub clients: Vec<ListedClient>,
    /// The value of `cursor` for the next page; null on the last page.
    pub cursor: Option<String>,
}

/// The recorded state of one client.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Client {
    pub client_id: String,
    pub online: bool,
    /// A number that increases with each connection of this client id.
    pub epoch: Option<u64>,
    /// The node that holds the connection; null while the client is offline.
    pub node: Option<String>,
    /// When the client entered its current state (online or offline), as Unix time in milliseconds.
    pub since: Option<u64>,
    pub last_disconnect: Option<LastDisconnect>,
    pub username: Option<String>,
    pub protocol_version: Option<u8>,
    pub keep_alive: Option<u16>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct LastDisconnect {
    pub at: u64,
    pub reason: String,
}

/// The presence details of one client.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ClientPresence {
    #[serde(flatten)]
    pub client: Client,
    pub partition: u16,
    /// The index in the partition's log at which the state was read.
    pub index: u64,
    pub lease_ms: u64,
    pub half_open_bound_ms: Option<u64>,
}

/// A client in a list.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListedClient {
    #[serde(flatten)]
    pub client: Client,
    #[serde(default)]
    #[schema(required = true)]
    pub partition: u16,
    /// The index in the partition's log at which the state was read.
    #[serde(default)]
    #[schema(required = true)]
    pub index: u64,
}
