//! Manifests: the users, policies and resources of a cluster as one document, and the plans to apply them.

use crate::{findings::ChangeFinding, open_enum::OpenEnum, users::Role};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

pub const PASSWORD_BYTES_MAX: usize = 1_024;
/// The maximum number of users in a request that changes them or checks their passwords.
pub const USER_BATCH_MAX: usize = 2_000;
/// The maximum number of new passwords in one request. Hashing one takes tens of milliseconds.
pub const NEW_PASSWORDS_MAX: usize = 100;

/// A user, policy or resource.
#[derive(Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)] // No `Debug`: it holds secrets.
pub struct ManifestEntry {
    /// `users`, `policies` or a kind of resource.
    pub section: String,
    pub name: String,
    /// `{"$stored": "a comment"}` stands for the stored value of a field, such as a secret.
    #[schema(value_type = Object)]
    pub fields: Map<String, Value>,
    /// The paths of the values that came from a file or the environment. A user lists `password` here, and omits it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<String>,
}

#[derive(Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)] // No `Debug`: it holds secrets.
pub struct Manifest {
    /// Includes the empty sections.
    pub sections: Vec<String>,
    /// Policies are in evaluation order.
    pub entries: Vec<ManifestEntry>,
}

#[derive(Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)] // No `Debug`: it holds secrets.
#[serde(deny_unknown_fields)]
pub struct GivenManifest {
    pub manifest: Manifest,
    /// Deletes what the manifest does not list.
    #[serde(default)]
    pub prune: bool,
    /// Prunes exactly these sections, even those that the manifest lacks. Without it, a missing section is an error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prune_sections: Option<Vec<String>>,
    /// Also deletes sinks and sources that have undelivered records.
    #[serde(default)]
    pub discard_records: bool,
    /// Allows new users without a password, except administrators.
    #[serde(default)]
    pub without_passwords: bool,
    /// When applying: the targets of the plan's changes. The request fails if it would change anything else.
    #[serde(default)]
    pub planned: Vec<ChangeTarget>,
}

/// The version of an entry from which a change was planned.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, ToSchema)]
pub struct ChangeTarget {
    pub section: String,
    pub name: String,
    /// Null for a new user or resource. A policy has the version of the whole list.
    pub version: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum ChangeAction {
    Create,
    Update,
    Delete,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, ToSchema)]
pub struct ManifestChange {
    pub target: ChangeTarget,
    #[schema(value_type = ChangeAction)]
    pub action: OpenEnum<ChangeAction>,
    pub fields: Vec<FieldChange>,
}

/// The values are in TOML, with a description in parentheses in place of a secret.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, ToSchema)]
pub struct FieldChange {
    pub field: String,
    pub before: Option<String>,
    pub after: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ManifestPlan {
    /// Changed passwords are not included.
    pub changes: Vec<ManifestChange>,
    /// A manifest with errors cannot be applied.
    pub errors: Vec<ChangeFinding>,
    pub warnings: Vec<ChangeFinding>,
    /// Those with the severity `warning` are also in `warnings`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<ChangeFinding>,
    /// The current administrators. Change them after the other users.
    pub administrators: Vec<String>,
    /// The user that made the request, if any. Change it last.
    pub caller: Option<String>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize, ToSchema)] // No `Debug`: it holds secrets.
#[serde(deny_unknown_fields)]
pub struct GivenPasswordChecks {
    /// Each user may occur once.
    #[schema(max_items = 2000)]
    pub users: Vec<GivenPasswordCheck>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize, ToSchema)] // No `Debug`: it holds secrets.
#[serde(deny_unknown_fields)]
pub struct GivenPasswordCheck {
    pub username: String,
    pub password: String,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct PasswordChecks {
    /// The number of users that were checked in time. Send the rest again.
    pub checked: usize,
    /// The users that have another password, or do not exist.
    pub different: Vec<ChangeTarget>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize, ToSchema)] // No `Debug`: it holds secrets.
#[serde(deny_unknown_fields)]
pub struct GivenUserChanges {
    /// At most 100 of them may have a password.
    #[schema(max_items = 2000)]
    pub users: Vec<GivenUserChange>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize, ToSchema)] // No `Debug`: it holds secrets.
#[serde(deny_unknown_fields)]
pub struct GivenUserChange {
    pub username: String,
    /// The user's version in the plan; null for a new user.
    pub version: Option<String>,
    /// Required unless the user is deleted.
    pub role: Option<Role>,
    /// Without it, a user keeps its password, and a new user gets a random one.
    pub password: Option<String>,
    #[serde(default)]
    pub delete: bool,
}

/// The detail of the error after which a dry run continues without comparing passwords.
pub const PASSWORD_CHECKS_DENIED: &str = "a scoped token cannot compare passwords";
