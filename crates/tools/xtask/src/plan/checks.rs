//! The steps of `verify`, and of `fix`, which repairs what it can.

use super::{TEST_IDLE_TIMEOUT, deployment_step, step};
use crate::step::{Program, Step, StepTimeout};
use std::path::Path;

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
            ..step(
                "scripts",
                &[],
                "fix the errors from ruff, shellcheck, eslint or tsc; for dprint, run cargo xtask fix --only console",
            )
        },
        Step {
            program: Some(Program::Script("crates/tools/xtask/site/build")),
            required_tool: Some("mdbook"),
            ..step("site", &[], "fix the pages that mdBook reports")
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
            program: Some(Program::Script("tests/lint/run")),
            ..step("console", &["format"], "fix the errors from dprint")
        },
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
