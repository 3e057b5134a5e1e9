//! Defines, as a kind of resource, the attributes that only the TDMQ-compatible API knows.

use crate::{InvalidResource, ResourceKind};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::ToSchema;

const REMARK_CHARACTERS_MAX: usize = 128;

/// The attributes of one topic, user, policy or enhancement rule.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TdmqAttributes {
    // The name of the object.
    #[schema(default = json!(null))]
    pub object: String,
    pub id: Option<u64>,
    pub priority: Option<u32>,
    #[schema(max_length = 128, default = json!(null))]
    pub remark: String,
    // Unix times in milliseconds.
    pub created_at: Option<u64>,
    pub updated_at: Option<u64>,
}

pub struct TdmqAttributesKind;

impl ResourceKind for TdmqAttributesKind {
    const PATH: &'static str = "tdmq-attributes";
    const SINGULAR: &'static str = "set of TDMQ attributes";
    const DESCRIPTION: &'static str = "Holds the topics, ids, priorities and remarks of the TDMQ-compatible API.";
    const COUNT_MAX: u32 = 10_000;
    const BODY_BYTES_MAX: usize = 4 << 10;

    type Body = TdmqAttributes;
    type Compiled = ();

    fn example() -> Value {
        json!({"object": "home", "remark": "Sensors in homes"})
    }

    fn validate(attributes: &TdmqAttributes) -> Result<(), InvalidResource> {
        if attributes.remark.chars().count() > REMARK_CHARACTERS_MAX {
            let problem = format_args!("must have at most {REMARK_CHARACTERS_MAX} characters");
            return Err(InvalidResource::new("remark", problem));
        }
        Ok(())
    }

    fn compile(_: Vec<(String, TdmqAttributes)>) {}
}
