//! Defines the access keys of the TDMQ-compatible API as a kind of resource. A key's name is its `SecretId`.

use crate::{InvalidResource, ResourceKind};
use rollcall_cluster::Role;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::ops::RangeInclusive;
use utoipa::{
    ToSchema,
    openapi::{ObjectBuilder, Type},
};

const SECRET_BYTES: RangeInclusive<usize> = 16..=128;
const REMARK_CHARACTERS_MAX: usize = 128;

#[derive(Serialize, Deserialize, ToSchema)] // No `Debug`, because this type holds a secret.
#[serde(deny_unknown_fields)]
pub struct AccessKey {
    #[schema(min_length = 16, max_length = 128)]
    pub secret_key: String,
    #[schema(schema_with = role_schema)]
    pub role: Role,
    #[serde(default)]
    #[schema(max_length = 128)]
    pub remark: String,
}

/// A key cannot have the role `client`.
fn role_schema() -> ObjectBuilder {
    let roles = [Role::Viewer, Role::Operator, Role::Admin].map(|role| json!(role));
    ObjectBuilder::new().schema_type(Type::String).enum_values(Some(roles))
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
