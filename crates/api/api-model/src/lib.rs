//! The request and response bodies of the management API and the data port, shared by the handlers and the commands.
//!
//! A type's name and doc comments are its name and descriptions in the OpenAPI document. Fields are serialized in the
//! order of their declaration.
//!
//! The commands also talk to nodes of other releases. Therefore:
//!
//! * A response allows unknown fields. A new field has `#[serde(default)]`, and `#[schema(required = true)]` if this
//!   release always sends it.
//! * A response wraps each enum in [`OpenEnum`].
//! * A request rejects unknown fields and values. A new field is not serialized while it has its default value.

#![forbid(unsafe_code)]

mod alert_webhooks;
mod audit;
mod authenticators;
mod backup;
mod block_rules;
mod calls;
mod certificates;
mod clients;
mod cluster;
#[cfg(test)]
mod compatibility_test;
mod consent;
mod conversions;
mod data_plane;
mod device_sheets;
mod devices;
mod diagnostics;
mod events;
mod explain;
mod fault_tolerance;
mod findings;
mod fleets;
mod history;
mod identities;
mod integration;
mod known_fields;
mod manifests;
mod messages;
mod monitoring;
mod names;
mod node_status;
mod open_enum;
mod policies;
mod problem;
mod resources;
mod revocation_lists;
mod roll_call;
mod rules;
mod search;
mod sessions;
mod sign_in;
mod subscriptions;
mod topic_counters;
mod users;
mod weak_passwords;

pub use alert_webhooks::*;
pub use audit::*;
pub use authenticators::*;
pub use backup::*;
pub use block_rules::*;
pub use calls::*;
pub use certificates::*;
pub use clients::*;
pub use cluster::*;
pub use consent::*;
pub use data_plane::*;
pub use device_sheets::*;
pub use devices::*;
pub use diagnostics::*;
pub use events::*;
pub use explain::*;
pub use fault_tolerance::*;
pub use findings::*;
pub use fleets::*;
pub use history::*;
pub use identities::*;
pub use integration::*;
pub use manifests::*;
pub use messages::*;
pub use monitoring::*;
pub use node_status::*;
pub use open_enum::*;
pub use policies::*;
pub use problem::*;
pub use resources::*;
pub use revocation_lists::*;
pub use roll_call::*;
pub use rollcall_cluster::RetainCondition;
pub use rules::*;
pub use search::*;
pub use sessions::*;
pub use sign_in::*;
pub use subscriptions::*;
pub use topic_counters::*;
pub use users::*;
pub use weak_passwords::password_weakness;
