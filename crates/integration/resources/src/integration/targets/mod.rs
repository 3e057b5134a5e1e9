//! The settings that are specific to one kind of external system.

mod host_port;
mod http;
mod kafka;
mod mqtt;
mod postgres;
mod postgres_names;
mod prefixes;
mod republish;
mod rocketmq;
mod url;

pub use host_port::split_host_port;
pub use http::*;
pub use kafka::*;
pub use mqtt::*;
pub use postgres::{PostgresColumn, PostgresSinkSettings};
pub use postgres_names::{FieldPath, TableName};
pub use prefixes::PrefixMappings;
pub use republish::*;
pub use rocketmq::*;
pub use url::TargetUrl;

use crate::{InvalidResource, ResourceWarning};
use serde::{Serialize, de::DeserializeOwned};

/// The settings of one type of sink or source. They share a JSON object with the settings of all types, and must reject
/// unknown fields.
pub trait TargetSettings: Serialize + DeserializeOwned {
    /// An error must not quote a secret.
    fn validate(&self) -> Result<(), InvalidResource>;

    /// Returns the ways in which valid settings do not do what they appear to say.
    fn warnings(&self) -> Vec<ResourceWarning> {
        Vec::new()
    }

    /// Returns the address of the external system without credentials, for status reports and logs.
    fn endpoint(&self) -> String;
}
