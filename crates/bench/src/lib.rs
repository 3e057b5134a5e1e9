//! `rollcall bench`: a load generator that is cheap on processor time, for any MQTT broker and any status URL, so that
//! Rollcall and its peers are measured with the same tool.
//!
//! Latencies go into HDR histograms with three significant digits. With a fixed rate they count from the moment each
//! operation was due, not from the moment a free connection got round to it: a stall of the server is then seen by all
//! that had to wait for it.

#![forbid(unsafe_code)]

mod arguments;
mod connect;
mod devices;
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
    }
}
