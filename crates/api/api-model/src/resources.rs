//! What all kinds of resources have in common.

use crate::findings::ChangeFinding;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ResourceKinds {
    pub kinds: Vec<ResourceKindInfo>,
}

/// A kind of resource.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ResourceKindInfo {
    /// The path segment after `/api/v1/`.
    pub kind: String,
    pub singular: String,
    pub description: String,
    pub read_role: String,
    pub write_role: String,
    /// The number of stored resources of this kind.
    pub count: usize,
    pub count_max: u32,
    /// The maximum size of a body as compact JSON.
    pub body_bytes_max: usize,
    /// The fields that responses omit.
    pub secret_fields: Vec<String>,
    /// A valid body.
    #[schema(value_type = Object)]
    pub example: Value,
}

/// A resource without its secrets. `F` has the fields of its kind, which also defines the schema.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Resource<F = Map<String, Value>> {
    pub name: String,
    /// Orders the resources of a kind by their last change.
    pub revision: u64,
    #[serde(flatten)]
    pub fields: F,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ChangeFinding>,
}

/// All resources of a kind, sorted by name.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Resources<F = Map<String, Value>> {
    pub items: Vec<Resource<F>>,
}
