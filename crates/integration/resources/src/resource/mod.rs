//! What all kinds of resources share: their trait, names, decoding, schemas, secrets, warnings and the catalog.

mod catalog;
mod decode;
mod dynamic;
mod kind;
mod name;
mod schema;
mod secrets;
mod warning;

pub use catalog::{CompiledResource, ResourceCatalog};
pub use decode::decode as decode_json;
pub use dynamic::DynResourceKind;
pub use kind::{InvalidResource, ResourceKind, ResourceWrite};
pub use name::{RESOURCE_NAME_CHARS_MAX, validate_resource_name};
pub(crate) use schema::derived_schema;
pub use secrets::{KeptSecrets, RedactedField};
pub(crate) use warning::filter_warning;
pub use warning::{ResourceSnapshot, ResourceWarning};
