//! `cargo xtask simulate`: many seeds, or one with its whole trace.

#![forbid(unsafe_code)]

use clap::Parser;
use rollcall_test_simulation::{Plan, campaign, run};
use std::process::ExitCode;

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
}

fn main() -> ExitCode {
    let Arguments { seeds, first, seed } = Arguments::parse();
    match seed {
        Some(seed) => one(seed),
        None => many(first, seeds),
    }
}

fn one(seed: u64) -> ExitCode {
    let outcome = run(Plan::new(seed), None);
    println!("{:?}\n{}\n{}", outcome.plan, outcome.trace.join("\n"), outcome.verdict());
    if outcome.failure.is_none() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn many(first: u64, seeds: u64) -> ExitCode {
    let summary = campaign(first, seeds);
    for failure in &summary.failures {
        println!("{failure}\n");
    }
    println!("{}", summary.report());
    if summary.failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
