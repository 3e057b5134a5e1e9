//! Runs a seed so that it can be repeated exactly.
//!
//! Hash maps, message ids and the order in which tokio wakes tasks take their randomness from the operating system. Each
//! seed therefore runs in a child process, in which libfaketime derives that randomness from the seed and stops the
//! wall clock.

use crate::{cluster::campaign::Summary, world::chance::mix};
use std::{
    io,
    path::{Path, PathBuf},
    process::Command,
};

/// Returns the path of the library that makes a process's randomness repeatable, if it is installed.
#[must_use]
pub fn libfaketime() -> Option<PathBuf> {
    let path = PathBuf::from(format!("/usr/lib/{}-linux-gnu/faketime/libfaketime.so.1", std::env::consts::ARCH));
    path.exists().then_some(path)
}

/// Returns a seed's trace and summary. `program` is the `simulate` executable.
pub fn run_seed(program: &Path, seed: u64, fleet: bool) -> (String, Summary) {
    run_child(program, seed, fleet).unwrap_or_else(|error| {
        let failure = format!("seed {seed} fails: {error}");
        (failure.clone(), Summary { seeds: 1, failures: vec![failure], ..Summary::default() })
    })
}

fn run_child(program: &Path, seed: u64, fleet: bool) -> io::Result<(String, Summary)> {
    let mut command = Command::new(program);
    command.args(["--child", "--seed", &seed.to_string()]).args(fleet.then_some("--fleet"));
    if let Some(library) = libfaketime() {
        // The library's generator needs a large odd seed that fits a signed integer.
        command.env("LD_PRELOAD", library).env("FAKERANDOM_SEED", ((mix(seed) >> 1) | 1).to_string());
        command.env("FAKETIME", "2026-01-01 00:00:00").env("TZ", "UTC").env("FAKETIME_DISABLE_SHM", "1");
        // The calibration of the CPU counter never ends if the monotonic clock stands still.
        command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    }

    let output = command.output()?;

    // A panic in a node's task shows only on stderr.
    let errors = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() || errors.contains("panicked") {
        return Err(io::Error::other(format!("{}\n{errors}", output.status)));
    }

    Ok(serde_json::from_slice(&output.stdout)?)
}
