//! OpenAPI schemas for JSON documents whose real types are defined elsewhere. These types are never instantiated.
//! `tests/openapi` checks them against a running server.
#![allow(dead_code, reason = "these types exist only for their OpenAPI schemas")]

use serde::Serialize;
use utoipa::ToSchema;

/// A role, which determines the management calls that a user or token may make.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = Role)]
pub(super) enum RoleName {
    Client,
    Viewer,
    Operator,
    Admin,
}

/// Whether a matching policy allows or denies the action.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = Effect)]
pub(super) enum EffectName {
    Allow,
    Deny,
}

/// The MQTT action to authorize.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = Action)]
pub(super) enum ActionName {
    Connect,
    Pub,
    Sub,
}

/// The connection attribute that a block rule matches.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = BlockKind)]
pub(super) enum BlockKindName {
    ClientId,
    Username,
    Address,
}

/// An authorization policy. The first matching policy decides.
#[derive(Serialize, ToSchema)]
#[schema(as = Policy)]
pub(super) struct PolicyShape {
    name: String,
    effect: EffectName,
    actions: Vec<ActionName>,
    /// Topic patterns. An empty list matches every topic.
    resources: Vec<String>,
    client_id: Option<String>,
    username: Option<String>,
    /// An IP address or a CIDR block.
    ip: Option<String>,
    qos: Vec<u8>,
    /// 1 matches only retained messages, 2 only non-retained messages, and 3 both.
    #[schema(minimum = 1, maximum = 3)]
    retain: u8,
}

/// One entry of the access control list that a client's token carries.
#[derive(Serialize, ToSchema)]
pub(super) struct AclEntry {
    permission: EffectName,
    action: ClaimedAction,
    topics: Option<Vec<String>>,
    qos: Option<Vec<u8>>,
    retain: Option<bool>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum ClaimedAction {
    Connect,
    Publish,
    Subscribe,
    All,
}

/// A page of clients.
#[derive(Serialize, ToSchema)]
pub(super) struct ClientPage {
    clients: Vec<Client>,
    /// The value of `cursor` for the next page; null on the last page.
    cursor: Option<String>,
}

/// The recorded state of one client.
#[derive(Serialize, ToSchema)]
struct Client {
    client_id: String,
    online: bool,
    /// A number that increases with each connection of this client id.
    epoch: Option<u64>,
    /// The node that holds the connection; null while the client is offline.
    node: Option<String>,
    /// When the client entered its current state (online or offline), as Unix time in milliseconds.
    since: Option<u64>,
    last_disconnect: Option<LastDisconnect>,
    username: Option<String>,
    protocol_version: Option<u8>,
    keep_alive: Option<u16>,
}

#[derive(Serialize, ToSchema)]
struct LastDisconnect {
    at: u64,
    reason: String,
}

/// The presence details of one client.
#[derive(Serialize, ToSchema)]
pub(super) struct ClientPresence {
    #[serde(flatten)]
    client: Client,
    partition: u16,
    /// The index in the partition's log at which the state was read.
    index: u64,
    lease_ms: u64,
    half_open_bound_ms: Option<u64>,
}

/// An error response (RFC 9457).
#[derive(Serialize, ToSchema)]
#[schema(as = Problem)]
pub(super) struct ProblemShape {
    r#type: String,
    title: String,
    #[schema(minimum = 400, maximum = 599)]
    status: u16,
    /// A human-readable explanation.
    detail: String,
    /// A stable, machine-readable error code.
    code: String,
    /// In a 503 response to a write: whether the write may have been applied.
    may_have_happened: Option<bool>,
}

/// The state of a device certificate.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[schema(as = CertificateState)]
pub(super) enum CertificateStateName {
    Active,
    Inactive,
    Revoked,
    PendingActivation,
}

/// One user.
#[derive(Serialize, ToSchema)]
#[schema(as = UserAlone)]
pub(super) struct UserShape {
    username: String,
    role: RoleName,
    /// Whether the user can authenticate with SCRAM-SHA-256.
    scram: bool,
}
