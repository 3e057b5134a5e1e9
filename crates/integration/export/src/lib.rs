//! Applies the rules and the history settings to messages, wills and events, and writes the resulting records to the
//! spools of the client's inbox group.
//!
//! Start reading at [`Exporter::plan`]. `rollcall-integration` delivers the spools.

#![forbid(unsafe_code)]

mod bridged;
mod chains;
mod evaluation;
mod exporter;
mod lookalikes;
mod matching;
mod oversized;
mod planned;
pub mod receipts;
mod retry;
mod rule_counters;
mod shares;
mod via_proof;
mod withheld;

pub use chains::Hop;
pub use exporter::usage::{SinkKey, SinkProgress};
pub use exporter::{Accounting, ExportConfig, Exporter};
pub use planned::{FullSink, IfFull, PlannedExports};
pub use retry::RetriedRecord;
pub use rule_counters::{RuleCounters, describe_metrics};
pub use shares::DiskLimit;
pub use via_proof::ViaKey;
