//! Defines the steps of each xtask command and their order.
//!
//! Every step builds the whole workspace with the dev profile, because another profile or package selection would
//! recompile the dependencies.

use crate::step::{Program, Step, StepTimeout};
use std::path::Path;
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

/// Returns the commands that `cargo xtask verify` runs: quick checks first, tests last. The tests include the unit
/// tests, the comparison with the recorded transcripts (which are not rewritten), the architecture tests and the
/// cluster scenarios.
pub(crate) fn verify() -> Vec<Step> {
    vec![
        step("format", &["fmt", "--all", "--check"], "cargo xtask fix --only format"),
        Step {
            required_tool: Some("cargo-deny"),
            ..step(
                "dependencies",
                &["deny", "--all-features", "check", "bans", "licenses", "sources"],
                "remove the dependency, or allow it with a reason in deny.toml",
            )
        },
        Step {
            program: Some(Program::Script("tests/lint/run")),
            ..step("scripts", &[], "fix the errors from ruff, shellcheck, eslint or tsc")
        },
        deployment_step(
            "chart",
            &["checks"],
            "fix the reported errors; to regenerate the chart's README, run python3 tests/deploy/readme.py",
        ),
        step(
            "build",
            &["build", "--workspace", "--bins", "--tests", "--examples"],
            "fix the errors from the compiler, clippy or rustdoc; cargo xtask fix --only lints fixes some of them",
        ),
        Step {
            timeout: StepTimeout::BetweenTests(TEST_IDLE_TIMEOUT),
            ..step(
                "tests",
                &["test", "--workspace", "--tests", "--no-fail-fast"],
                "fix the failing tests; if transcripts or generated pages differ and the new text is correct, \
                 run cargo xtask fix",
            )
        },
    ]
}

/// The environment variable that limits testing to one crate. Selecting the package in cargo instead would change the
/// features and recompile the dependencies.
pub(crate) const TESTED_CRATE_VARIABLE: &str = "XTASK_TESTED_CRATE";

/// Returns the steps for a quick check of one crate: format, build and that crate's tests.
pub(crate) fn verify_crate(folder: String) -> Vec<Step> {
    let mut steps = verify();
    steps.retain(|step| matches!(step.name, "format" | "build" | "tests"));
    if let Some(tests) = steps.last_mut() {
        tests.environment.push((TESTED_CRATE_VARIABLE, folder));
    }
    steps
}

/// Returns true if the tests in `folder` run when testing is limited to the crate `wanted`. Architecture tests always
/// run.
pub(crate) fn should_run_tests(folder: &Path, wanted: &str) -> bool {
    folder == Path::new(wanted) || folder.ends_with("tests/architecture")
}

/// Enables timing reports: cargo writes its build timings page, and each test binary lists its slowest tests.
pub(crate) fn with_timings(mut steps: Vec<Step>) -> Vec<Step> {
    for step in &mut steps {
        step.timings = matches!(step.timeout, StepTimeout::BetweenTests(_));
        step.arguments.extend((step.name == "build").then(|| "--timings".to_owned()));
    }
    steps
}

/// Tests that take minutes each. CI skips them, and runs the same faults against Kafka, on a smaller cluster or with
/// fewer seeds; `verify` and the campaign run them.
const LONG_TESTS: [&str; 5] = [
    "seeds::no_seed_breaks_a_promise",
    "a_large_cluster_loses_four_nodes",
    "rocketmq_loses_nothing_through_outages",
    "an_mqtt_bridge_loses_nothing_through_outages",
    "an_http_sink_loses_nothing_through_outages",
];

/// The scenario modules that `cargo xtask test` runs. They need neither root nor other programs, and none runs alone.
const CORE_SCENARIOS: [&str; 8] = [
    "presence::connect::",
    "presence::status::",
    "presence::takeover::",
    "faults::failover::",
    "messages::retained::",
    "inboxes::exactly_once::",
    "access::policies::",
    "operating::backup_and_restore::",
];

/// Holds space-separated filters for the scenarios' test binary only. Cargo would pass arguments to every test binary.
pub(crate) const SCENARIO_FILTERS_VARIABLE: &str = "XTASK_SCENARIO_FILTERS";

/// Builds the server as [`test()`] does. One small test target gives the dependencies the features of a full build.
/// Those include the simulation's hooks, which act only on a thread that runs a simulation.
pub(crate) fn demo(lints: bool) -> Vec<Step> {
    let arguments = ["build", "--workspace", "--bin", "rollcall", "--test", "the_workspace_obeys"];
    vec![Step { lints, ..step("build", &arguments, "fix the compiler errors") }]
}

/// Runs the Rust tests, except for [`LONG_TESTS`] and the scenarios outside [`CORE_SCENARIOS`].
pub(crate) fn test(lints: bool) -> Vec<Step> {
    let mut steps = verify();
    steps.retain(|step| matches!(step.name, "build" | "tests"));
    steps.iter_mut().for_each(|step| step.lints = lints);
    if let Some(tests) = steps.last_mut() {
        tests.arguments.push("--".to_owned());
        tests.arguments.extend(LONG_TESTS.map(|name| format!("--skip={name}")));
        tests.environment.push((SCENARIO_FILTERS_VARIABLE, CORE_SCENARIOS.join(" ")));
        tests.test_filters = LONG_TESTS.into_iter().chain(CORE_SCENARIOS).map(str::to_owned).collect();
    }
    steps
}

/// Runs the scenarios that [`test()`] omits, except for [`LONG_TESTS`].
pub(crate) fn ci_scenarios() -> Vec<Step> {
    let mut steps = cluster(None);
    if let Some(run) = steps.last_mut() {
        run.arguments.push("--".to_owned());
        run.arguments.extend(LONG_TESTS.into_iter().chain(CORE_SCENARIOS).map(|name| format!("--skip={name}")));
    }
    steps
}

/// Returns what CI runs before the Rust tests: the static checks of `verify`, a short chaos run and the end-to-end
/// checks of the chart, the console and the OpenAPI description. These mostly wait, so the Rust tests compile in the
/// background meanwhile.
///
/// The Compose check is not included, because it needs a Docker engine and a base image. A missing tool fails its check
/// instead of skipping it.
pub(crate) fn ci_checks() -> Vec<Step> {
    let mut steps = verify();
    steps.retain(|step| step.name != "tests");
    let build = steps.pop();
    // The static checks use one core at most, so the build starts beside them. The second call waits for cargo's lock.
    steps.insert(0, Step { name: "early build", background: true, ..build_binaries() });
    steps.push(build_binaries());
    steps.extend(build.map(|build| Step { background: true, ..build }));
    // CI uses a fixed random seed; `cargo xtask campaign` tries new ones.
    let chaos = chaos_step("chaos", vec!["--short".to_owned(), "--seed=1".to_owned()]);
    steps.push(Step { timeout: StepTimeout::Total(DRILL_TIMEOUT), ..chaos });
    steps.push(chart_drill());
    steps.push(console_drill());
    // The fuzzing phase takes minutes; the campaign runs it.
    let environment = vec![("ROLLCALL_OPENAPI_PHASES", "examples,coverage".to_owned())];
    steps.push(Step { environment, ..openapi_drill() });
    steps.iter_mut().for_each(|step| step.skippable = false);
    steps
}

/// Cargo arguments that select the tests which generate documentation pages and code. With `ROLLCALL_TEST_REWRITE=1`,
/// these tests write the files instead of comparing them.
const GENERATOR_TEST_ARGUMENTS: [&str; 19] = [
    "test",
    "--workspace",
    "--lib",
    "--test",
    "cli",
    "--test",
    "the_workspace_obeys",
    "--test",
    "conformance",
    "--test",
    "it",
    "--",
    "tests::reference::",
    "the_page_about_the_program",
    "the_page_about_conformance",
    "every_metric_is_described",
    "the_generated_code",
    "console_types_match",
    "--quiet",
];

/// Returns the steps that apply automatic fixes.
pub(crate) fn fix() -> Vec<Step> {
    vec![
        step(
            "lints",
            &["clippy", "--workspace", "--all-targets", "--fix", "--allow-dirty", "--allow-staged"],
            "fix the compiler errors",
        ),
        step("format", &["fmt", "--all"], "fix the errors from rustfmt"),
        Step {
            environment: vec![("UPDATE_TRANSCRIPTS", "1".to_owned())],
            test_filters: vec!["transcripts".to_owned()],
            ..step(
                "transcripts",
                &["test", "--workspace", "--test", "it", "transcripts"],
                "read the test output and `git diff`",
            )
        },
        Step {
            environment: vec![("ROLLCALL_TEST_REWRITE", "1".to_owned())],
            test_filters: GENERATOR_TEST_ARGUMENTS
                .into_iter()
                .skip_while(|argument| *argument != "--")
                .filter(|argument| !argument.starts_with("--"))
                .map(str::to_owned)
                .collect(),
            ..step("generated pages", &GENERATOR_TEST_ARGUMENTS, "update the page as the test failure describes")
        },
    ]
}

/// Runs only the cluster scenarios. The whole workspace is built first, because the package selection determines the
/// features of dependencies.
pub(crate) fn cluster(scenario: Option<&str>) -> Vec<Step> {
    let mut run = Step {
        timeout: StepTimeout::BetweenTests(TEST_IDLE_TIMEOUT),
        ..step("scenarios", &["test", "--workspace", "--test", "scenarios"], "read the logs printed above")
    };
    run.arguments.extend(scenario.map(str::to_owned));
    run.test_filters.extend(scenario.map(str::to_owned));
    vec![build(), run]
}

/// Runs the rolling upgrade scenario, starting from the earlier release's binary at `before`.
pub(crate) fn upgrade(before: &Path) -> Vec<Step> {
    let mut steps = cluster(Some("a_rolling_upgrade_loses_nothing"));
    if let Some(run) = steps.last_mut() {
        run.arguments.extend(["--", "--nocapture"].map(str::to_owned));
        run.environment = vec![("ROLLCALL_BIN_BEFORE", before.display().to_string())];
    }
    steps
}

/// Runs the constant-load scenario for `minutes`, without a timeout.
pub(crate) fn soak(minutes: u64, rate: u64) -> Vec<Step> {
    let mut steps = cluster(Some("sustained_load_keeps_memory"));
    if let Some(run) = steps.last_mut() {
        run.arguments.extend(["--", "--nocapture"].map(str::to_owned));
        run.timeout = StepTimeout::None;
        run.environment =
            vec![("ROLLCALL_SOAK_MINUTES", minutes.to_string()), ("ROLLCALL_SOAK_RATE", rate.to_string())];
    }
    steps
}

/// Runs the reconnect storm scenario, without a timeout.
pub(crate) fn storm(clients: u32, events: u64) -> Vec<Step> {
    let mut steps = cluster(Some("under_churn_and_crashes"));
    if let Some(run) = steps.last_mut() {
        run.arguments.extend(["--", "--nocapture"].map(str::to_owned));
        run.timeout = StepTimeout::None;
        run.environment =
            vec![("ROLLCALL_STORM_CLIENTS", clients.to_string()), ("ROLLCALL_STORM_EVENTS", events.to_string())];
    }
    steps
}

/// Runs the scenario of a Kafka sink under faults with this many messages. It applies its own timeouts.
pub(crate) fn outages(messages: u64, silence_s: u64) -> Vec<Step> {
    let mut steps = cluster(Some("kafka_loses_nothing_through_outages"));
    if let Some(run) = steps.last_mut() {
        run.arguments.extend(["--", "--nocapture"].map(str::to_owned));
        run.timeout = StepTimeout::None;
        run.environment =
            vec![("ROLLCALL_SINK_MESSAGES", messages.to_string()), ("ROLLCALL_SINK_SILENCE_S", silence_s.to_string())];
    }
    steps
}

/// Runs the model-based scenario with these seeds. The scenario applies its own timeout to each operation.
pub(crate) fn model(first: u64, seeds: u64) -> Vec<Step> {
    seeded_scenario("model::generated_operations", [("ROLLCALL_MODEL_FIRST", first), ("ROLLCALL_MODEL_SEEDS", seeds)])
}

/// Compares Mosquitto with the import of its configuration, for these seeds.
pub(crate) fn imports(first: u64, seeds: u64) -> Vec<Step> {
    let variables = [("ROLLCALL_IMPORT_FIRST", first), ("ROLLCALL_IMPORT_SEEDS", seeds)];
    seeded_scenario("comparison::generated_configurations", variables)
}

fn seeded_scenario(name: &str, variables: [(&'static str, u64); 2]) -> Vec<Step> {
    let mut steps = cluster(Some(name));
    if let Some(run) = steps.last_mut() {
        run.arguments.extend(["--", "--nocapture"].map(str::to_owned));
        run.timeout = StepTimeout::None;
        run.environment = variables.map(|(variable, value)| (variable, value.to_string())).into();
    }
    steps
}

/// Runs the cluster simulation with a range of seeds or a single seed.
pub(crate) fn simulate(first: u64, seeds: u64, seed: Option<u64>) -> Vec<Step> {
    let repair = "rerun a failing seed with --seed to find the cause";
    let mut run = Step { program: Some(Program::Built("simulate")), ..step("seeds", &[], repair) };
    match seed {
        Some(seed) => run.arguments.extend(["--seed".to_owned(), seed.to_string()]),
        None => run.arguments.extend([format!("--first={first}"), format!("--seeds={seeds}")]),
    }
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

/// Checks the Helm chart, then runs the rendered cluster as local processes.
pub(crate) fn chart() -> Vec<Step> {
    let mut steps = verify();
    steps.retain(|step| matches!(step.name, "chart" | "build"));
    steps.push(chart_drill());
    steps
}

/// Tests the chart on a real Kubernetes cluster. The earlier release's sources are next to its binary, `before`.
pub(crate) fn kubernetes(before: &Path) -> Vec<Step> {
    let (program, sources) = (before.display().to_string(), before.with_file_name("sources").display().to_string());
    let drill =
        step("kubernetes", &["target/debug/rollcall", &program, &sources], "read the logs in target/kubernetes/log/");
    // No timeout is set here: the script applies its own timeout to the test, excluding the time to build Kubernetes.
    vec![build_binaries(), Step { program: Some(Program::Script("tests/kubernetes/run")), ..drill }]
}

/// Tests the Compose cluster with the locally built binary, or with one compiled in the container if `from_source` is
/// set.
pub(crate) fn containers(from_source: bool) -> Vec<Step> {
    let mut steps = verify();
    steps.retain(|step| step.name == "build" && !from_source);
    steps.push(container_drill(from_source));
    steps
}

/// Builds the Debian package and the archive. Without `binary`, the script compiles one.
pub(crate) fn package(binary: Option<&str>) -> Vec<Step> {
    let arguments = binary.map_or_else(Vec::new, |binary| vec!["--binary", binary]);
    vec![Step {
        program: Some(Program::Script("crates/xtask/packaging/build")),
        ..step("package", &arguments, "fix the error printed above")
    }]
}

/// Tests the packages of the locally built binary on a clean Debian system.
pub(crate) fn package_drill() -> Vec<Step> {
    let mut steps = verify();
    steps.retain(|step| step.name == "build");
    steps.push(Step {
        program: Some(Program::Script("tests/package/run")),
        timeout: StepTimeout::Total(DRILL_TIMEOUT),
        ..step("package drill", &["target/debug/rollcall"], "read the failed check and the journal printed above")
    });
    steps
}

/// Tests the console in a browser, against the locally built binary.
pub(crate) fn console() -> Vec<Step> {
    let mut steps = verify();
    steps.retain(|step| step.name == "build");
    steps.push(console_drill());
    steps
}

fn console_drill() -> Step {
    let pictures = "see target/console-screenshots/failed.png, and the browser console output and logs printed above";
    Step {
        program: Some(Program::Script("tests/console/run")),
        timeout: StepTimeout::Total(DRILL_TIMEOUT),
        ..step("console", &["target/debug/rollcall"], pictures)
    }
}

/// Runs the Paho and Mosquitto test suites from the given directories against the locally built binary.
pub(crate) fn suites(paho: &str, mosquitto: &str) -> Vec<Step> {
    let mut steps = verify();
    steps.retain(|step| step.name == "build");
    steps.push(Step {
        program: Some(Program::Script("tests/conformance/outside/run")),
        timeout: StepTimeout::Total(DRILL_TIMEOUT),
        ..step("suites", &["target/debug/rollcall", paho, mosquitto], "read the output in target/suites/")
    });
    steps
}

/// Tests a real node against the OpenAPI description of the management API.
pub(crate) fn openapi() -> Vec<Step> {
    let mut steps = verify();
    steps.retain(|step| step.name == "build");
    steps.push(openapi_drill());
    steps
}

fn openapi_drill() -> Step {
    Step {
        program: Some(Program::Script("tests/openapi/run")),
        timeout: StepTimeout::Total(DRILL_TIMEOUT),
        ..step(
            "openapi",
            &["target/debug/rollcall"],
            "fix either the OpenAPI description in crates/management/src or the response",
        )
    }
}

fn chart_drill() -> Step {
    deployment_step("chart drill", &["chart", "target/debug/rollcall"], "read the logs in the directory printed above")
}

fn container_drill(from_source: bool) -> Step {
    let program = if from_source { "--from-source" } else { "target/debug/rollcall" };
    let mut drill =
        deployment_step("containers", &["containers", program], "read target/containers/nodes.log and dockerd.log");
    if from_source {
        // No timeout, because most of the time is spent compiling.
        drill.timeout = StepTimeout::None;
    }
    drill
}

fn deployment_step(name: &'static str, arguments: &[&str], repair: &'static str) -> Step {
    Step {
        program: Some(Program::Script("tests/deploy/run")),
        timeout: StepTimeout::Total(DRILL_TIMEOUT),
        ..step(name, arguments, repair)
    }
}

fn chaos_step(name: &'static str, arguments: Vec<String>) -> Step {
    Step {
        program: Some(Program::Built("rollcall-chaos")),
        arguments,
        ..step(name, &[], "read the anomalies printed above; the full history is in target/chaos/")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ci_skips_only_the_long_tests_and_the_scenarios_that_already_ran() {
        let (core, rest) = (test(true).pop().unwrap(), ci_scenarios().pop().unwrap());
        let (_, selected) = core.environment.iter().find(|(name, _)| *name == SCENARIO_FILTERS_VARIABLE).unwrap();
        let skipped = rest.arguments.iter().filter_map(|argument| argument.strip_prefix("--skip="));
        assert_eq!(skipped.collect::<Vec<_>>().join(" "), format!("{} {selected}", LONG_TESTS.join(" ")));
    }

    #[test]
    fn ci_always_lints_and_the_readme_commands_do_not() {
        assert!([ci_checks(), test(true), ci_scenarios()].iter().flatten().all(|step| step.lints));
        assert!([demo(false), test(false)].iter().flatten().all(|step| !step.lints));
    }
}
