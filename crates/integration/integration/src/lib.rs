//! Runs data integration: delivers spools to sinks, consumes sources, exports wills and events, and trims the history.
//!
//! The leader of an inbox group does this work for that group, once per Raft term and on threads of its own. All progress
//! is in the group's replicated state, so the next leader continues from there. The broker fills the spools.
//!
//! Start reading at [`Integration`], then `sink/mod.rs`.

#![forbid(unsafe_code)]

mod admin;
mod alarms;
mod backoff;
mod bridge;
mod client_ids;
mod clock;
mod compaction_mark;
mod coverage;
mod egress;
mod failing_keys;
mod failing_node;
mod feed_records;
mod feeds;
mod findings;
mod group;
mod group_spools;
mod history_retention;
mod leader;
mod maintenance;
mod metrics;
mod overtaken_wills;
mod placement;
mod republish;
mod republish_attempts;
mod republish_flow;
mod resync;
mod retain_only;
mod retried_records;
mod retried_retained;
mod shared;
mod sink;
mod sink_task;
mod source;
mod source_limits;
mod source_state;
mod status_table;
mod supervisor;
mod table_checks;
mod window;

pub use admin::handle_test_request;
pub use alarms::IntegrationAlarms;
pub use clock::Clock;
pub use egress::handle_egress_request;
pub use shared::{CatchUp, Integration, IntegrationConfig};
pub use sink::{Connectors, SinkLog, Straggler, deliver};
pub use source::{Dispatched, RetainedTopics, SourceHost, consume, source_client_id};
pub use source_limits::SourceLimits;
