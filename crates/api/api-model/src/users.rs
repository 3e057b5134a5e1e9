//! Users, their roles, and API tokens.

use crate::open_enum::OpenEnum;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A role, which determines the management calls that a user or token may make.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Client,
    Viewer,
    Operator,
    Admin,
}

/// A group of calls to which a token can be limited.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    Status,
    Call,
    Publish,
    Read,
    Plan,
}

/// One user.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, ToSchema)]
pub struct UserAlone {
    pub username: String,
    #[schema(value_type = Role)]
    pub role: OpenEnum<Role>,
    /// Whether the user can authenticate with SCRAM-SHA-256.
    pub scram: bool,
    /// When the previous password stops working, in Unix milliseconds. Only present during an overlap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlap_ends_at: Option<u64>,
}

/// A password that stays valid during the overlap of a rotation, and the clients that still use it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, ToSchema)]
pub struct PreviousPassword {
    /// When it stops working, in Unix milliseconds.
    pub ends_at: u64,
    /// The number of open MQTT connections that logged in with it.
    pub connections: u64,
    /// One page of their client ids, sorted.
    pub client_ids: Vec<String>,
    /// The value of `after` for the next page; null on the last page.
    pub next: Option<String>,
    /// The last ten clients that logged in with it, the latest first. A node forgets them when it restarts.
    pub logins: Vec<PreviousPasswordLogin>,
    /// The nodes whose clients are missing.
    pub missing_nodes: Vec<String>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, ToSchema)]
pub struct PreviousPasswordLogin {
    /// Null for an HTTP request.
    pub client_id: Option<String>,
    pub address: String,
    /// Unix time in milliseconds.
    pub at: u64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Users {
    pub users: Vec<User>,
    /// The value of `after` for the next page; null on the last page.
    pub next: Option<String>,
    /// With `count=true`, the number of matching users on all pages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total: Option<u64>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, ToSchema)]
pub struct User {
    pub username: String,
    #[schema(value_type = Role)]
    pub role: OpenEnum<Role>,
    /// When the previous password stops working, in Unix milliseconds. Only present during an overlap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlap_ends_at: Option<u64>,
}

/// A user to create or update. A new user and a higher role require a password.
#[derive(Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)] // No `Debug`: it holds secrets.
#[serde(deny_unknown_fields)]
pub struct GivenUser {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// Keeps the current password valid for this many seconds. Without it, a new password closes the old
    /// one's connections at once, and revokes the user's API tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 316224000)]
    pub overlap_s: Option<u64>,
    /// Rejects a password that is short, repetitive, common or the user name for role `client` too. Other roles always do.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reject_weak_password: bool,
}

#[derive(Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)] // No `Debug`: it holds secrets.
#[serde(deny_unknown_fields)]
pub struct GivenPassword {
    pub password: String,
    /// Keeps the current password valid for this many seconds. Without it, a new password closes the old
    /// one's connections at once, and revokes the user's API tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 316224000)]
    pub overlap_s: Option<u64>,
    /// Rejects a password that is short, repetitive, common or the user name for role `client` too. Other roles always do.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reject_weak_password: bool,
}

#[derive(Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)] // No `Debug`: it holds secrets.
#[serde(deny_unknown_fields)]
pub struct GivenUserImport {
    #[schema(max_items = 2000)]
    pub users: Vec<GivenImportedUser>,
    /// Also sets the passwords of existing users with role `client`, and creates deleted users again.
    #[serde(default)]
    pub replace: bool,
    /// Returns the results without changing anything.
    #[serde(default)]
    pub dry_run: bool,
}

/// A user with exactly one of `password` and `password_hash`.
#[derive(Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)] // No `Debug`: it holds secrets.
#[serde(deny_unknown_fields)]
pub struct GivenImportedUser {
    pub username: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// A hash from Mosquitto or EMQX.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_hash: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ImportedUsers {
    /// In the order of the request.
    pub users: Vec<ImportedUser>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ImportedUser {
    pub username: String,
    /// `created`, `replaced`, `unchanged`, `exists`, `deleted` or `invalid`.
    pub result: String,
    /// The role of the user that was kept, if the result is `exists`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Role>)]
    pub role: Option<OpenEnum<Role>>,
    /// The cause, if the result is `invalid`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenUserDeletion {
    #[schema(max_items = 2000)]
    pub usernames: Vec<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Tokens {
    pub tokens: Vec<Token>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, ToSchema)]
pub struct Token {
    pub id: String,
    #[schema(value_type = Role)]
    pub role: OpenEnum<Role>,
    pub remark: String,
    pub created_by: String,
    pub created_at: u64,
    pub expires_at: Option<u64>,
    /// Absent if only the role limits the calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Scope>>)]
    pub scopes: Option<Vec<OpenEnum<Scope>>>,
    /// Absent if all devices are visible; empty if all its fleets were deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fleets: Option<Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub person: Option<Person>,
}

/// The holder of a single sign-on session.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, ToSchema)]
pub struct Person {
    pub name: String,
    pub provider: String,
    /// The provider's id of the person.
    pub subject: String,
}

/// The caller of a request.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, ToSchema)]
pub struct Whoami {
    /// The name in policies and in the audit log.
    pub name: String,
    #[schema(value_type = Role)]
    pub role: OpenEnum<Role>,
    /// Absent if only the role limits the calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Scope>>)]
    pub scopes: Option<Vec<OpenEnum<Scope>>>,
    /// Absent if all devices are visible; empty if all its fleets were deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fleets: Option<Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub person: Option<Person>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize, ToSchema)] // No `Debug`: it holds secrets.
pub struct Issued {
    /// The bearer token. It is returned only in this response.
    pub token: String,
    #[serde(flatten)]
    pub shown: Token,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenToken {
    pub role: Role,
    #[serde(default)]
    pub remark: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in_s: Option<u64>,
    /// Limits the token to the calls of these scopes. The role must be high enough for each.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scopes: Option<Vec<Scope>>,
    /// Limits the token to the devices of these fleets, which must exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fleets: Option<Vec<String>>,
}
