//! `rollcall bench`: a load generator with low CPU overhead. It works with any MQTT broker and any status URL, so
//! Rollcall and other brokers can be measured with the same tool.
//!
//! Latencies are recorded in HDR histograms with three significant digits. At a fixed rate, latency counts from an
//! operation's scheduled time, not from when it was sent. This avoids coordinated omission: a server stall shows in
//! every operation that it delayed.

#![forbid(unsafe_code)]

mod api;
mod arguments;
mod connect;
mod devices;
mod fleet;
mod ids;
mod latency;
mod pace;
mod process_usage;
mod progress;
mod publish;
mod report;
mod request;
mod runtime;
mod sessions;
mod source_address;
mod status;
mod storm;
mod suite;
mod tally;
mod target;

pub use arguments::BenchArguments;

use arguments::BenchCommand;
use rollcall_terminal::failure::Failure;

/// Runs one benchmark and prints its report.
pub fn run(arguments: &BenchArguments) -> Result<(), Failure> {
    match &arguments.command {
        BenchCommand::Status(arguments) => status::run(arguments),
        BenchCommand::Connect(arguments) => connect::run(arguments),
        BenchCommand::Publish(arguments) => publish::run(arguments),
        BenchCommand::Storm(arguments) => storm::run(arguments),
        BenchCommand::Sessions(arguments) => sessions::run(arguments),
        BenchCommand::Fleet(arguments) => fleet::run(arguments),
        BenchCommand::FleetWorker => fleet::run_worker(),
        BenchCommand::Suite(arguments) => suite::run(arguments),
    }
}
