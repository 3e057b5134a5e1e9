//! Commands that search for bugs with random seeds: simulations, property tests, fuzzing and chaos.

use super::{build, build_binaries, step};
use crate::step::{Program, Step};

/// Runs the cluster simulation with a range of seeds or a single seed.
pub(crate) fn simulate(first: u64, seeds: u64, seed: Option<u64>, fleet: bool) -> Vec<Step> {
    let repair = "rerun a failing seed with --seed to find the cause";
    let mut run = Step { program: Some(Program::Built("simulate")), ..step("seeds", &[], repair) };
    match seed {
        Some(seed) => run.arguments.extend(["--seed".to_owned(), seed.to_string()]),
        None => run.arguments.extend([format!("--first={first}"), format!("--seeds={seeds}")]),
    }

    run.arguments.extend(fleet.then(|| "--fleet".to_owned()));
    vec![build_binaries(), run]
}

/// Runs the simulation of the raft crate with a range of seeds or a single seed.
pub(crate) fn raft_simulate(first: u64, seeds: u64, seed: Option<u64>) -> Vec<Step> {
    let environment = match seed {
        Some(seed) => vec![("ROLLCALL_SIMULATION_SEED", seed.to_string())],
        None => {
            vec![("ROLLCALL_SIMULATION_FIRST", first.to_string()), ("ROLLCALL_SIMULATION_SEEDS", seeds.to_string())]
        }
    };

    let filter = "raft::fuzz";
    let test = ["test", "--workspace", "--test", "simulation", filter, "--", "--nocapture"];
    vec![Step {
        environment,
        test_filters: vec![filter.to_owned()],
        ..step("seeds", &test, "rerun a failing seed with --seed to find the cause")
    }]
}

/// Returns the Unix time in seconds, so that each run gets a different seed.
pub(crate) fn new_seed() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(1, |since| since.as_secs())
}

/// Runs the property tests with a new seed instead of the fixed one in `.cargo/config.toml`.
pub(crate) fn properties(test: Option<String>, cases: u32) -> Vec<Step> {
    let keep = "find the cause, and commit the fix together with the failing case in proptest-regressions/";
    let mut run = step("properties", &["test", "--workspace", "--no-fail-fast", "--lib", "--test", "it", "--"], keep);
    run.test_filters.extend(test.clone());
    run.arguments.extend(test.map_or_else(|| crate::properties::filters(&["crates", "tests"]), |test| vec![test]));
    run.environment = vec![("PROPTEST_CASES", cases.to_string()), ("PROPTEST_RNG_SEED", new_seed().to_string())];
    vec![run]
}

/// Runs the fuzz targets (see `tests/fuzzing`) for a fixed time instead of a fixed number of inputs.
pub(crate) fn fuzz(target: Option<&str>, seconds: u64, seed: Option<u64>) -> Vec<Step> {
    let seed = seed.unwrap_or_else(new_seed);
    let filter = target.unwrap_or("fuzzed_");
    let test = ["test", "--workspace", "--lib", "--tests", filter, "--", "--nocapture"];
    vec![Step {
        environment: vec![("ROLLCALL_FUZZ_SECONDS", seconds.to_string()), ("ROLLCALL_FUZZ_SEED", seed.to_string())],
        test_filters: vec![filter.to_owned()],
        ..step("targets", &test, "replay the reported input with ROLLCALL_FUZZ_INPUT to find the cause")
    }]
}

/// Runs the fault-injection (chaos) test cases. With `mutants`, builds a server that contains deliberate bugs, and
/// afterwards rebuilds the normal server and checks that it contains none.
pub(crate) fn chaos(arguments: &[String], mutants: bool) -> Vec<Step> {
    if !mutants {
        return vec![build(), chaos_step("cells", arguments.to_vec())];
    }

    // Include one test target so that dependencies get the same features as in every other build.
    let with_mutants =
        ["build", "--workspace", "--bins", "--test", "histories", "--features", "rollcall-server/mutants"];
    vec![
        step("build with mutants", &with_mutants, "fix the compiler errors"),
        chaos_step("mutants", [&["--mutants".to_owned()], arguments].concat()),
        build(),
        chaos_step("no mutants in the program", vec!["--without-mutants".to_owned()]),
    ]
}

pub(super) fn chaos_step(name: &'static str, arguments: Vec<String>) -> Step {
    Step {
        program: Some(Program::Built("rollcall-chaos")),
        arguments,
        ..step(name, &[], "read the anomalies printed above; the full history is in target/chaos/")
    }
}
