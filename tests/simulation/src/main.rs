//! `cargo xtask simulate`: many seeds, or one with its whole trace.

#![forbid(unsafe_code)]

use clap::Parser;
use rollcall_test_simulation::{Plan, Summary, campaign, libfaketime, run, run_fleet, run_seed};
use std::{io, process::ExitCode};

/// Runs clusters under faults that seeds decide.
#[derive(Parser)]
#[command(name = "simulate", about)]
struct Arguments {
    /// How many seeds.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// The first of them.
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// Run this seed alone, with everything that happens.
    #[arg(long, conflicts_with_all = ["seeds", "first"])]
    seed: Option<u64>,
    /// Check messages, wills and events on clusters with more nodes than replicas.
    #[arg(long)]
    fleet: bool,
    /// Run the seed in this process, and print its trace and summary as JSON.
    #[arg(long, hide = true, requires = "seed")]
    child: bool,
}

fn main() -> io::Result<ExitCode> {
    let Arguments { seeds, first, seed, fleet, child } = Arguments::parse();
    if let Some(seed) = seed.filter(|_| child) {
        let outcome = if fleet { run_fleet(Plan::for_fleet(seed), None) } else { run(Plan::new(seed), None) };
        let trace = format!("{:?}\n{}\n{}", outcome.plan, outcome.trace.join("\n"), outcome.verdict());
        println!("{}", serde_json::json!([trace, Summary::of(&outcome)]));
        return Ok(ExitCode::SUCCESS);
    }

    if libfaketime().is_none() {
        eprintln!("libfaketime is not installed, so two runs of a seed may differ");
    }

    let program = std::env::current_exe()?;
    let (report, summary) = match seed {
        Some(seed) => run_seed(&program, seed, fleet),
        None => {
            let summary = campaign(first, seeds, |seed| run_seed(&program, seed, fleet).1);
            summary.failures.iter().for_each(|failure| println!("{failure}\n"));
            (summary.report(), summary)
        }
    };

    println!("{report}");
    Ok(if summary.failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
