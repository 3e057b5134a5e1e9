//! Which steps there are, and in which order.
//!
//! Everything builds with the dev profile over the whole workspace: another profile, or another choice of packages,
//! would compile the dependencies once more.

use crate::step::{Bound, Program, Step};
use std::path::Path;
use std::time::Duration;

/// The longest time in which no test of a test program may come to an end. The longest test takes two minutes on two
/// processors, and machines differ by a factor of three.
const BETWEEN_TESTS: Duration = Duration::from_secs(10 * 60);
/// The longest time for a drill: they take up to eight minutes on two processors.
const DRILL_WITHIN: Duration = Duration::from_secs(25 * 60);

fn step(name: &'static str, cargo: &[&str], repair: &'static str) -> Step {
    let cargo = cargo.iter().map(|argument| (*argument).to_owned()).collect();
    Step {
        name,
        program: None,
        cargo,
        environment: Vec::new(),
        repair,
        needs: None,
        may_be_left_out: true,
        bound: Bound::None,
        gives_way: false,
        timings: false,
    }
}

/// All programs and tests.
fn build() -> Step {
    step("build", &["build", "--workspace", "--bins", "--tests"], "mend what the compiler names")
}

/// The programs, with one of the tests, so that the libraries have the features that the others ask for.
fn programs() -> Step {
    let programs = ["build", "--workspace", "--bins", "--test", "histories"];
    step("programs", &programs, "mend what the compiler, clippy or rustdoc names")
}

/// The proof. Quick steps first; the tests last. `cargo test --workspace --tests` holds the unit tests, the transcripts
/// (compared, not rewritten), the architecture and the process clusters.
pub(crate) fn verify() -> Vec<Step> {
    vec![
        step("format", &["fmt", "--all", "--check"], "cargo xtask fix --only format"),
        Step {
            needs: Some("cargo-deny"),
            ..step(
                "dependencies",
                &["deny", "--all-features", "check", "bans", "licenses", "sources"],
                "take the library out again, or allow it with a reason in deny.toml",
            )
        },
        Step {
            program: Some(Program::Script("tests/lint/run")),
            ..step("scripts", &[], "mend what ruff, shellcheck, eslint or tsc names")
        },
        deployment("chart", &["checks"], "mend what it names; the chart's README: python3 tests/deploy/readme.py"),
        step(
            "build",
            &["build", "--workspace", "--bins", "--tests", "--examples"],
            "mend what the compiler, clippy or rustdoc names; cargo xtask fix --only lints does some of it",
        ),
        Step {
            bound: Bound::BetweenTests(BETWEEN_TESTS),
            ..step(
                "tests",
                &["test", "--workspace", "--tests", "--no-fail-fast"],
                "mend it; if transcripts or generated pages differ and the new text is right: cargo xtask fix",
            )
        },
    ]
}

/// Names the one crate whose test programs run. Naming it to cargo would change the features, and compile the libraries again.
pub(crate) const TESTED_CRATE: &str = "XTASK_TESTED_CRATE";

/// A first look at a change in one crate.
pub(crate) fn verify_crate(folder: String) -> Vec<Step> {
    let mut steps = verify();
    steps.retain(|step| matches!(step.name, "format" | "build" | "tests"));
    if let Some(tests) = steps.last_mut() {
        tests.environment.push((TESTED_CRATE, folder));
    }
    steps
}

/// Whether the test programs in this folder run, where one crate is wanted.
pub(crate) fn is_tested(folder: &Path, wanted: &str) -> bool {
    folder == Path::new(wanted) || folder.ends_with("tests/architecture")
}

/// The same steps, which tell where their time goes: cargo writes a page on the packages, and each test program ends with its
/// slowest tests.
pub(crate) fn with_timings(mut steps: Vec<Step>) -> Vec<Step> {
    for step in &mut steps {
        step.timings = matches!(step.bound, Bound::BetweenTests(_));
        step.cargo.extend((step.name == "build").then(|| "--timings".to_owned()));
    }
    steps
}

/// What `.ci/run` calls: the proof, and between build and tests the short run of chaos, the chart in namespaces, the console
/// in a browser and the management API's description. The tests compile beside these, which mostly wait. The compose cluster
/// is a campaign of its own: it wants an engine and a base image. The tests stay last, so that the output ends with what they
/// say. Nothing is left out: what did not run is not green.
pub(crate) fn ci() -> Vec<Step> {
    let mut steps = verify();
    let tests = steps.pop();
    let build = steps.pop();
    steps.push(programs());
    steps.extend(build.map(|build| Step { gives_way: true, ..build }));
    // The same choices each time: other ones are for campaigns.
    let chaos = chaos_program("chaos", vec!["--short".to_owned(), "--seed=1".to_owned()]);
    steps.push(Step { bound: Bound::Whole(DRILL_WITHIN), ..chaos });
    steps.push(chart_drill());
    steps.push(console_drill());
    steps.push(described());
    steps.extend(tests);
    steps.iter_mut().for_each(|step| step.may_be_left_out = false);
    steps
}

/// The tests that write pages instead of comparing them, in the crates whose facts the pages tell.
const GENERATED_PAGES: [&str; 18] = [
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
    "config::tests::reference",
    "the_page_about_the_program",
    "the_page_about_conformance",
    "every_metric_that_the_code_counts",
    "the_generated_code",
    "--quiet",
];

/// What can be repaired by rote.
pub(crate) fn fix() -> Vec<Step> {
    vec![
        step(
            "lints",
            &["clippy", "--workspace", "--all-targets", "--fix", "--allow-dirty", "--allow-staged"],
            "mend what the compiler names",
        ),
        step("format", &["fmt", "--all"], "mend what the formatter names"),
        Step {
            environment: vec![("UPDATE_TRANSCRIPTS", "1".to_owned())],
            ..step(
                "transcripts",
                &["test", "--workspace", "--test", "it", "transcripts"],
                "see what the test says, and read `git diff`",
            )
        },
        Step {
            environment: vec![("ROLLCALL_TEST_REWRITE", "1".to_owned())],
            ..step("generated pages", &GENERATED_PAGES, "add what the message asks for to the page that it names")
        },
    ]
}

/// The scenarios alone. The program is built with all else, since the choice of packages decides on the features of
/// the dependencies.
pub(crate) fn cluster(scenario: Option<&str>) -> Vec<Step> {
    let mut run = Step {
        bound: Bound::BetweenTests(BETWEEN_TESTS),
        ..step("scenarios", &["test", "--workspace", "--test", "scenarios"], "read the logs it prints")
    };
    run.cargo.extend(scenario.map(str::to_owned));
    vec![build(), run]
}

/// One scenario with the program of an earlier release. This one's is built first, as for all of them.
pub(crate) fn upgrade(before: &Path) -> Vec<Step> {
    let mut steps = cluster(Some("gets_another_program"));
    if let Some(run) = steps.last_mut() {
        run.cargo.extend(["--", "--nocapture"].map(str::to_owned));
        run.environment = vec![("ROLLCALL_BIN_BEFORE", before.display().to_string())];
    }
    steps
}

/// One scenario for long. The program is built first, as for all of them.
pub(crate) fn soak(minutes: u64, rate: u64) -> Vec<Step> {
    let mut steps = cluster(Some("under_the_same_load_for_long"));
    if let Some(run) = steps.last_mut() {
        run.cargo.extend(["--", "--nocapture"].map(str::to_owned));
        run.bound = Bound::None;
        run.environment =
            vec![("ROLLCALL_SOAK_MINUTES", minutes.to_string()), ("ROLLCALL_SOAK_RATE", rate.to_string())];
    }
    steps
}

/// One scenario with many clients. The program is built first, as for all of them.
pub(crate) fn storm(clients: u32, events: u64) -> Vec<Step> {
    let mut steps = cluster(Some("in_a_storm_with_kills"));
    if let Some(run) = steps.last_mut() {
        run.cargo.extend(["--", "--nocapture"].map(str::to_owned));
        run.bound = Bound::None;
        run.environment =
            vec![("ROLLCALL_STORM_CLIENTS", clients.to_string()), ("ROLLCALL_STORM_EVENTS", events.to_string())];
    }
    steps
}

/// The model-based scenario with these seeds. It bounds each of its steps itself.
pub(crate) fn model(first: u64, seeds: u64) -> Vec<Step> {
    let mut steps = cluster(Some("model::generated_operations"));
    if let Some(run) = steps.last_mut() {
        run.cargo.extend(["--", "--nocapture"].map(str::to_owned));
        run.bound = Bound::None;
        run.environment =
            vec![("ROLLCALL_MODEL_FIRST", first.to_string()), ("ROLLCALL_MODEL_SEEDS", seeds.to_string())];
    }
    steps
}

/// Seeds of faults over whole members.
pub(crate) fn simulate(first: u64, seeds: u64, seed: Option<u64>) -> Vec<Step> {
    let repair = "run a failing one again with --seed, and find its cause";
    let mut run = Step { program: Some(Program::Built("simulate")), ..step("seeds", &[], repair) };
    match seed {
        Some(seed) => run.cargo.extend(["--seed".to_owned(), seed.to_string()]),
        None => run.cargo.extend([format!("--first={first}"), format!("--seeds={seeds}")]),
    }
    vec![programs(), run]
}

/// Seeds of faults in the simulated raft crate.
pub(crate) fn raft_simulate(first: u64, seeds: u64, seed: Option<u64>) -> Vec<Step> {
    let environment = match seed {
        Some(seed) => vec![("ROLLCALL_SIMULATION_SEED", seed.to_string())],
        None => {
            vec![("ROLLCALL_SIMULATION_FIRST", first.to_string()), ("ROLLCALL_SIMULATION_SEEDS", seeds.to_string())]
        }
    };
    let test = ["test", "--workspace", "--test", "simulation", "raft::fuzz", "--", "--nocapture"];
    vec![Step { environment, ..step("seeds", &test, "run a failing one again with --seed, and find its cause") }]
}

/// A seed that no run had before.
pub(crate) fn new_seed() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(1, |since| since.as_secs())
}

/// The property tests with other cases than those that `.cargo/config.toml` fixes for all other runs.
pub(crate) fn properties(test: Option<String>, cases: u32) -> Vec<Step> {
    let keep = "find the cause, and commit the repair with the file in proptest-regressions/ that keeps the case";
    let mut run = step("properties", &["test", "--workspace", "--no-fail-fast", "--lib", "--test", "it", "--"], keep);
    run.cargo.extend(test.map_or_else(|| crate::properties::filters(&["crates", "tests"]), |test| vec![test]));
    run.environment = vec![("PROPTEST_CASES", cases.to_string()), ("PROPTEST_RNG_SEED", new_seed().to_string())];
    vec![run]
}

/// The targets of `tests/fuzzing`, with time in place of a number of inputs.
pub(crate) fn fuzz(target: Option<&str>, seconds: u64, seed: Option<u64>) -> Vec<Step> {
    let seed = seed.unwrap_or_else(new_seed);
    let test = ["test", "--workspace", "--lib", "--tests", target.unwrap_or("fuzzed_"), "--", "--nocapture"];
    vec![Step {
        environment: vec![("ROLLCALL_FUZZ_SECONDS", seconds.to_string()), ("ROLLCALL_FUZZ_SEED", seed.to_string())],
        ..step("targets", &test, "try the input that the message names alone, and find its cause")
    }]
}

/// The cells of chaos. Mutants want a program that has them; the one without them is built again afterwards, and proved
/// to be without.
pub(crate) fn chaos(arguments: &[String], mutants: bool) -> Vec<Step> {
    if !mutants {
        return vec![build(), chaos_program("cells", arguments.to_vec())];
    }
    // A test among the targets, so that dependencies have the features that they have in every other build.
    let with_mutants =
        ["build", "--workspace", "--bins", "--test", "histories", "--features", "rollcall-server/mutants"];
    vec![
        step("build with mutants", &with_mutants, "mend what the compiler names"),
        chaos_program("mutants", [&["--mutants".to_owned()], arguments].concat()),
        build(),
        chaos_program("no mutants in the program", vec!["--without-mutants".to_owned()]),
    ]
}

/// The checks of the chart, then what it renders as processes.
pub(crate) fn chart() -> Vec<Step> {
    let mut steps = verify();
    steps.retain(|step| matches!(step.name, "chart" | "build"));
    steps.push(chart_drill());
    steps
}

/// The chart on a real Kubernetes. The sources of the earlier release lie beside its program.
pub(crate) fn kubernetes(before: &Path) -> Vec<Step> {
    let (program, sources) = (before.display().to_string(), before.with_file_name("sources").display().to_string());
    let drill = step("kubernetes", &["target/debug/rollcall", &program, &sources], "read target/kubernetes/log/");
    // The script bounds the drill, and not the build before it.
    vec![programs(), Step { program: Some(Program::Script("tests/kubernetes/run")), ..drill }]
}

/// The compose cluster, with the program that is built here or one that the container compiles.
pub(crate) fn containers(from_source: bool) -> Vec<Step> {
    let mut steps = verify();
    steps.retain(|step| step.name == "build" && !from_source);
    steps.push(container_drill(from_source));
    steps
}

/// The console in a browser, with the program that is built here.
pub(crate) fn console() -> Vec<Step> {
    let mut steps = verify();
    steps.retain(|step| step.name == "build");
    steps.push(console_drill());
    steps
}

fn console_drill() -> Step {
    let pictures = "see target/console-screenshots/failed.png, the browser's console and the logs that it prints";
    Step {
        program: Some(Program::Script("tests/console/run")),
        bound: Bound::Whole(DRILL_WITHIN),
        ..step("console", &["target/debug/rollcall"], pictures)
    }
}

/// The third-party suites, in these two folders, against nodes of the program that is built here.
pub(crate) fn suites(paho: &str, mosquitto: &str) -> Vec<Step> {
    let mut steps = verify();
    steps.retain(|step| step.name == "build");
    steps.push(Step {
        program: Some(Program::Script("tests/conformance/outside/run")),
        bound: Bound::Whole(DRILL_WITHIN),
        ..step("suites", &["target/debug/rollcall", paho, mosquitto], "read target/suites/")
    });
    steps
}

/// What the management API says of itself, asked of a real node.
pub(crate) fn openapi() -> Vec<Step> {
    let mut steps = verify();
    steps.retain(|step| step.name == "build");
    steps.push(described());
    steps
}

fn described() -> Step {
    Step {
        program: Some(Program::Script("tests/openapi/run")),
        bound: Bound::Whole(DRILL_WITHIN),
        ..step(
            "openapi",
            &["target/debug/rollcall"],
            "mend the description in crates/http-gateway/src/management, or the answer",
        )
    }
}

fn chart_drill() -> Step {
    deployment("chart drill", &["chart", "target/debug/rollcall"], "read the logs in the folder that it names")
}

fn container_drill(from_source: bool) -> Step {
    let program = if from_source { "--from-source" } else { "target/debug/rollcall" };
    let mut drill =
        deployment("containers", &["containers", program], "read target/containers/nodes.log and dockerd.log");
    if from_source {
        // Most of it is a compilation.
        drill.bound = Bound::None;
    }
    drill
}

fn deployment(name: &'static str, arguments: &[&str], repair: &'static str) -> Step {
    Step {
        program: Some(Program::Script("tests/deploy/run")),
        bound: Bound::Whole(DRILL_WITHIN),
        ..step(name, arguments, repair)
    }
}

fn chaos_program(name: &'static str, arguments: Vec<String>) -> Step {
    Step {
        program: Some(Program::Built("rollcall-chaos")),
        cargo: arguments,
        ..step(name, &[], "read the anomalies it prints; target/chaos/ has the whole history")
    }
}
