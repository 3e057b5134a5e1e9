//! Replicated resources: named JSON documents that an operator manages and every node compiles.
//!
//! A [`ResourceKind`] describes one kind. The management API, its OpenAPI document and the CLI are derived from the list
//! in `kinds/mod.rs`. Components read the compiled form through the [`ResourceCatalog`].

mod catalog;
mod decode;
mod dynamic;
mod kind;
mod kinds;
mod name;
mod secrets;
mod warning;

pub use catalog::{CompiledResource, ResourceCatalog};
pub use decode::decode as decode_json;
pub use dynamic::DynResourceKind;
pub use kind::{InvalidResource, ResourceKind, ResourceWrite};
pub use kinds::*;
pub use name::{RESOURCE_NAME_CHARS_MAX, validate_resource_name};
pub use secrets::{KeptSecrets, RedactedField};
pub use warning::{ResourceSnapshot, ResourceWarning};
