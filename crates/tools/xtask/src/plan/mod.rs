//! Defines the steps of each xtask command and their order.
//!
//! Every step builds the whole workspace with the dev profile, because another profile or package selection would
//! recompile the dependencies.

mod checks;
mod ci;
mod drills;
mod randomized;
mod scenarios;

pub(crate) use checks::{TESTED_CRATE_VARIABLE, fix, should_run_tests, verify, verify_crate, with_timings};
pub(crate) use ci::{SCENARIO_FILTERS_VARIABLE, ci_checks, ci_scenarios, demo, test};
pub(crate) use drills::{
    chart, console, console_drill, containers, drill_of_binary, kubernetes, openapi, package, package_drill, platforms,
    speed_step, suites,
};
pub(crate) use randomized::{chaos, fuzz, new_seed, properties, raft_simulate, simulate};
pub(crate) use scenarios::{cluster, imports, model, outages, soak, storm, upgrade};

use crate::step::{Program, Step, StepTimeout};
use std::time::Duration;

/// A test binary is terminated if no test finishes for this long. The slowest test takes two minutes on two cores, and
/// machine speeds vary by a factor of three.
const TEST_IDLE_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// Timeout for one end-to-end test, such as that of the chart or the console. These tests take up to eight minutes on
/// two cores.
const DRILL_TIMEOUT: Duration = Duration::from_secs(25 * 60);

pub(crate) fn step(name: &'static str, arguments: &[&str], failure_hint: &'static str) -> Step {
    let arguments = arguments.iter().map(|argument| (*argument).to_owned()).collect();
    Step {
        name,
        program: None,
        arguments,
        environment: Vec::new(),
        failure_hint,
        required_tool: None,
        skippable: true,
        timeout: StepTimeout::None,
        background: false,
        timings: false,
        lints: true,
        test_filters: Vec::new(),
    }
}

/// Builds all binaries and tests.
fn build() -> Step {
    step("build", &["build", "--workspace", "--bins", "--tests"], "fix the compiler errors")
}

/// Builds the binaries. One test target is included so that dependencies get the same features as in a full build.
fn build_binaries() -> Step {
    let programs = ["build", "--workspace", "--bins", "--test", "histories"];
    step("programs", &programs, "fix the errors from the compiler, clippy or rustdoc")
}

fn deployment_step(name: &'static str, arguments: &[&str], repair: &'static str) -> Step {
    Step {
        program: Some(Program::Script("tests/deploy/run")),
        timeout: StepTimeout::Total(DRILL_TIMEOUT),
        ..step(name, arguments, repair)
    }
}
