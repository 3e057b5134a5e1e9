//! The trait that defines a kind of resource.

use super::{RedactedField, ResourceSnapshot, ResourceWarning, derived_schema};
use rollcall_cluster::ResourceKey;
use rollcall_contracts::Role;
use rollcall_types::formats;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value};
use std::fmt;
use utoipa::ToSchema;

/// Defines a kind of replicated resource.
pub trait ResourceKind: 'static {
    /// The segment after `/api/v1/`, such as `enhancement-rules`. It is stored with each resource and must never change.
    const PATH: &'static str;
    /// The name of one resource in messages, such as `enhancement rule`.
    const SINGULAR: &'static str;
    /// One sentence on what a resource of this kind does.
    const DESCRIPTION: &'static str;
    const READ_ROLE: Role = Role::Viewer;
    const WRITE_ROLE: Role = Role::Admin;
    const COUNT_MAX: u32;
    /// The maximum size of the stored body, which is compact JSON.
    const BODY_BYTES_MAX: usize;
    /// Appended to the error for a body that is too large.
    const SIZE_ADVICE: &'static str = "";
    /// Write-only fields, as paths through objects such as `auth.password`. Responses omit them. A write that omits one
    /// keeps its stored value.
    const SECRET_FIELDS: &'static [&'static str] = &[];
    /// Text fields of which a part may be secret.
    const REDACTED_FIELDS: &'static [RedactedField] = &[];
    /// When several kinds change at once, those with a lower rank take effect first on each node.
    const ACTIVATION_RANK: u8 = 0;

    /// A JSON object without the fields `name`, `revision` and `warnings`. Its serialized form is stored, so defaults are
    /// filled in, and later releases must still be able to read it. It should reject unknown fields.
    type Body: Serialize + DeserializeOwned + ToSchema;
    /// All resources of this kind, in the form that the node uses.
    type Compiled: Default + Send + Sync + 'static;

    /// Returns the JSON Schema of the body. The doc comments of its fields become their descriptions.
    fn schema() -> Value {
        derived_schema::<Self::Body>()
    }

    /// Returns a valid body.
    fn example() -> Value;

    /// Fills in the defaults that depend on the cluster or on the stored version, before the body is validated.
    fn complete(_body: &mut Map<String, Value>, _write: &ResourceWrite<'_>) {}

    /// Checks what the type of the body does not. An error must not quote a secret.
    fn validate(body: &Self::Body) -> Result<(), InvalidResource>;

    /// Returns the ways in which a valid body does not do what it appears to say.
    fn warnings(_name: &str, _body: &Self::Body, _stored: &ResourceSnapshot) -> Vec<ResourceWarning> {
        Vec::new()
    }

    /// Returns the secret fields that this body must not take over from the stored version, because it would send them
    /// to another destination. The body is not validated yet.
    fn secrets_not_kept(_body: &Map<String, Value>, _stored: &Map<String, Value>) -> &'static [&'static str] {
        &[]
    }

    /// Returns the resources that must exist for as long as this one refers to them.
    fn uses(_body: &Self::Body) -> Vec<ResourceKey> {
        Vec::new()
    }

    /// Returns a format whose releases all understand this body. Override it when a release adds a
    /// field or a kind, so that the cluster refuses the body until every member is upgraded.
    fn format_version(_body: &Self::Body) -> u8 {
        formats::MIN_SERVING_FORMAT
    }

    /// Compiles the named bodies, which are ordered by their last change, oldest first.
    fn compile(entries: Vec<(String, Self::Body)>) -> Self::Compiled;
}

/// The circumstances in which a body is written.
pub struct ResourceWrite<'a> {
    pub name: &'a str,
    pub cluster_id: &'a str,
    /// Unix time, by the cluster's clock.
    pub now_ms: u64,
    /// Empty for a new resource.
    pub stored: &'a Map<String, Value>,
}

/// Why a resource is rejected.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InvalidResource {
    /// The path of the field, such as `actions.user_property[0].key`. It is empty for the whole body.
    pub field: String,
    pub problem: String,
}

impl InvalidResource {
    pub fn new(field: impl Into<String>, problem: impl fmt::Display) -> Self {
        InvalidResource { field: field.into(), problem: problem.to_string() }
    }
}

impl fmt::Display for InvalidResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let field = if self.field.is_empty() { "body" } else { &self.field };
        write!(f, "{field}: {}", self.problem)
    }
}

impl std::error::Error for InvalidResource {}
