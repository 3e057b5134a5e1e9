//! The requests and responses for block rules.

use crate::open_enum::OpenEnum;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The connection attribute that a block rule matches.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BlockKind {
    ClientId,
    Username,
    Address,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct BlockRules {
    pub block_rules: Vec<BlockRule>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, ToSchema)]
pub struct BlockRule {
    pub name: String,
    #[schema(value_type = BlockKind)]
    pub kind: OpenEnum<BlockKind>,
    pub include: String,
    pub excludes: Vec<String>,
    pub expires_at: Option<u64>,
    pub remark: String,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenBlockRule {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    pub kind: BlockKind,
    pub include: String,
    #[serde(default)]
    pub excludes: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in_s: Option<u64>,
    #[serde(default)]
    pub remark: String,
}
