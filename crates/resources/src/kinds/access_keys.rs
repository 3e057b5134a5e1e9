//! Defines the access keys of the TDMQ-compatible API as a kind of resource. A key's name is its `SecretId`.

use crate::{InvalidResource, ResourceKind};
use rollcall_cluster::Role;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::ops::RangeInclusive;

const SECRET_BYTES: RangeInclusive<usize> = 16..=128;
const REMARK_CHARACTERS_MAX: usize = 128;

#[derive(Serialize, Deserialize)] // No `Debug`, because this type holds a secret.
#[serde(deny_unknown_fields)]
pub struct AccessKey {
    pub secret_key: String,
    pub role: Role,
    #[serde(default)]
    pub remark: String,
}

pub struct AccessKeyKind;

impl ResourceKind for AccessKeyKind {
    const PATH: &'static str = "access-keys";
    const SINGULAR: &'static str = "access key";
    const DESCRIPTION: &'static str = "Signs requests to the TDMQ-compatible API. Its name is the SecretId.";
    const COUNT_MAX: u32 = 100;
    const BODY_BYTES_MAX: usize = 2 << 10;
    const SECRET_FIELDS: &'static [&'static str] = &["secret_key"];

    type Body = AccessKey;
    type Compiled = ();

    fn schema() -> Value {
        json!({
            "type": "object",
            "required": ["role"],
            "properties": {
                "secret_key": {"type": "string", "minLength": SECRET_BYTES.start(), "maxLength": SECRET_BYTES.end()},
                "role": {"type": "string", "enum": ["viewer", "operator", "admin"]},
                "remark": {"type": "string", "maxLength": REMARK_CHARACTERS_MAX},
            },
        })
    }

    fn example() -> Value {
        json!({"secret_key": "replace-this-with-a-random-secret", "role": "viewer"})
    }

    fn validate(key: &AccessKey) -> Result<(), InvalidResource> {
        if !SECRET_BYTES.contains(&key.secret_key.len()) || !key.secret_key.bytes().all(|b| b.is_ascii_graphic()) {
            let (min, max) = SECRET_BYTES.into_inner();
            let problem = format_args!("must have {min} to {max} printable ASCII characters, without spaces");
            return Err(InvalidResource::new("secret_key", problem));
        }
        if key.role == Role::Client {
            return Err(InvalidResource::new("role", "must be viewer, operator or admin"));
        }
        if key.remark.chars().count() > REMARK_CHARACTERS_MAX {
            let problem = format_args!("must have at most {REMARK_CHARACTERS_MAX} characters");
            return Err(InvalidResource::new("remark", problem));
        }
        Ok(())
    }

    fn compile(_: Vec<(String, AccessKey)>) {}
}
