//! A type-erased view of a [`ResourceKind`], for code that handles all kinds alike.

use super::{
    InvalidResource, KeptSecrets, RedactedField, ResourceKind, ResourceSnapshot, ResourceWarning, ResourceWrite,
    catalog,
    decode::decode,
    secrets::{self, Object},
};
use rollcall_cluster::{RESOURCE_BYTES_MAX, ResourceBody, ResourceContent};
use rollcall_contracts::Role;
use serde_json::{Map, Value};

/// The constants and functions of one [`ResourceKind`].
#[derive(Clone, Copy, Debug)]
pub struct DynResourceKind {
    pub path: &'static str,
    pub singular: &'static str,
    pub description: &'static str,
    pub read_role: Role,
    pub write_role: Role,
    pub count_max: u32,
    pub body_bytes_max: usize,
    pub size_advice: &'static str,
    pub secret_fields: &'static [&'static str],
    pub schema: fn() -> Value,
    pub example: fn() -> Value,
    pub complete: fn(&mut Map<String, Value>, &ResourceWrite<'_>),
    pub warnings: fn(&str, &ResourceBody, &ResourceSnapshot) -> Vec<ResourceWarning>,
    redacted_fields: &'static [RedactedField],
    secrets_not_kept: fn(&Object, &Object) -> &'static [&'static str],
    normalize: fn(&Value) -> Result<ResourceContent, InvalidResource>,
}

impl DynResourceKind {
    #[must_use]
    pub const fn of<K: ResourceKind>() -> Self {
        const { assert!(K::BODY_BYTES_MAX <= RESOURCE_BYTES_MAX, "the cluster group would reject such a body") };
        DynResourceKind {
            path: K::PATH,
            singular: K::SINGULAR,
            description: K::DESCRIPTION,
            read_role: K::READ_ROLE,
            write_role: K::WRITE_ROLE,
            count_max: K::COUNT_MAX,
            body_bytes_max: K::BODY_BYTES_MAX,
            size_advice: K::SIZE_ADVICE,
            secret_fields: K::SECRET_FIELDS,
            schema: K::schema,
            example: K::example,
            complete: K::complete,
            warnings: warnings::<K>,
            redacted_fields: K::REDACTED_FIELDS,
            secrets_not_kept: K::secrets_not_kept,
            normalize: normalize::<K>,
        }
    }

    /// Validates a body and returns what to store, with all defaults filled in.
    pub fn validate(&self, body: &Value) -> Result<ResourceContent, InvalidResource> {
        (self.normalize)(body)
    }

    /// Returns the fields of a stored body that a response may show to this role.
    #[must_use]
    pub fn public_fields(&self, stored: &ResourceBody, reader: Role) -> Map<String, Value> {
        let mut fields = parse(stored);
        for path in self.secret_fields {
            secrets::take(&mut fields, path);
        }
        self.redacted_fields.iter().for_each(|field| field.hide(&mut fields, reader));
        fields
    }

    /// Fills in the secrets that `body` omits from the stored version.
    pub fn keep_omitted_secrets(&self, body: &mut Map<String, Value>, stored: Option<&ResourceBody>) -> KeptSecrets {
        let mut stored = stored.map(parse).unwrap_or_default();
        let mut kept = KeptSecrets::default();
        for field in self.redacted_fields {
            kept.depends_on_stored |= field.restore(body, &mut stored);
        }

        let not_kept = (self.secrets_not_kept)(body, &stored);
        for &path in self.secret_fields {
            let is_withheld = not_kept.contains(&path) && secrets::take(&mut stored, path).is_some();
            if secrets::keep_if_omitted(body, &mut stored, path) {
                kept.depends_on_stored = true;
                kept.withheld.extend(is_withheld.then_some(path));
            }
        }

        kept
    }
}

fn warnings<K: ResourceKind>(name: &str, body: &ResourceBody, stored: &ResourceSnapshot) -> Vec<ResourceWarning> {
    let all = catalog::parse::<K>(body).map(|body| K::warnings(name, &body, stored));
    ResourceWarning::distinct(all.unwrap_or_default())
}

/// Only a forged backup can hold a body that is not an object. It reads as empty, so that it can be listed and deleted.
fn parse(stored: &ResourceBody) -> Map<String, Value> {
    serde_json::from_str(&stored.0).unwrap_or_default()
}

fn normalize<K: ResourceKind>(body: &Value) -> Result<ResourceContent, InvalidResource> {
    let body: K::Body = decode(body)?;
    K::validate(&body)?;

    let text = serde_json::to_string(&body).map_err(|error| InvalidResource::new("", error))?;
    if text.len() > K::BODY_BYTES_MAX {
        let problem = format!("has {} bytes as compact JSON, but the limit is {}", text.len(), K::BODY_BYTES_MAX);
        return Err(InvalidResource::new("", problem + K::SIZE_ADVICE));
    }

    let uses = K::uses(&body).into_iter().collect();
    Ok(ResourceContent { body: ResourceBody(text.into()), uses, format: K::format_version(&body) })
}
