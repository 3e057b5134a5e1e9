//! Defines, as a kind of resource, the attributes that only the TDMQ-compatible API knows.

use crate::{InvalidResource, ResourceKind};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const REMARK_CHARACTERS_MAX: usize = 128;

/// The attributes of one topic, user, policy or enhancement rule.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TdmqAttributes {
    /// The name of the object.
    pub object: String,
    pub id: Option<u64>,
    pub priority: Option<u32>,
    pub remark: String,
    /// Unix times in milliseconds.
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

    fn schema() -> Value {
        let number = json!({"type": ["integer", "null"], "minimum": 0});
        json!({
            "type": "object",
            "properties": {
                "object": {"type": "string"},
                "id": number,
                "priority": number,
                "remark": {"type": "string", "maxLength": REMARK_CHARACTERS_MAX},
                "created_at": number,
                "updated_at": number,
            },
        })
    }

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
