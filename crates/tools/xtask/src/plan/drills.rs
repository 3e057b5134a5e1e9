//! Commands that package the built program or test it from outside.

use super::checks::verify;
use super::{DRILL_TIMEOUT, build_binaries, deployment_step, step};
use crate::step::{Program, Step, StepTimeout};
use std::path::Path;

/// Checks the Helm chart, then runs the rendered cluster as local processes.
pub(crate) fn chart() -> Vec<Step> {
    let mut steps = verify();
    steps.retain(|step| matches!(step.name, "chart" | "build"));
    steps.push(chart_drill());
    steps
}

/// Tests the chart on a real Kubernetes cluster. The earlier release's sources are next to its binary, `before`.
pub(crate) fn kubernetes(before: &Path) -> Vec<Step> {
    let program = before.display().to_string();
    let sources = before.with_file_name("sources").display().to_string();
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
        program: Some(Program::Script("crates/tools/xtask/packaging/build")),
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

/// Compiles for the other platforms. Like other builds, these steps have no timeout.
pub(crate) fn platforms() -> Vec<Step> {
    let script = |path, name, arguments: &[&str]| Step {
        program: Some(Program::Script(path)),
        ..step(name, arguments, "fix the error printed above")
    };

    vec![
        build_binaries(),
        script("tests/platforms/macos", "macOS", &[]),
        script("tests/platforms/arm64", "arm64", &["target/debug/rollcall"]),
    ]
}

/// Tests the console in a browser, against the locally built binary.
pub(crate) fn console() -> Vec<Step> {
    let mut steps = verify();
    steps.retain(|step| step.name == "build");
    steps.push(console_drill());

    for (name, argument) in [("single sign-on", "sso"), ("console outages", "outages")] {
        let mut drill = Step { name, ..console_drill() };
        drill.arguments.push(argument.to_owned());
        steps.push(drill);
    }

    steps
}

pub(crate) fn console_drill() -> Step {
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

pub(super) fn openapi_drill() -> Step {
    Step {
        program: Some(Program::Script("tests/openapi/run")),
        timeout: StepTimeout::Total(DRILL_TIMEOUT),
        ..step(
            "openapi",
            &["target/debug/rollcall"],
            "fix either the OpenAPI description in crates/api/management/src or the response",
        )
    }
}

pub(crate) fn speed_step(arguments: &[&str], failure_hint: &'static str) -> Step {
    Step {
        program: Some(Program::Script("tests/load/speed")),
        timeout: StepTimeout::Total(DRILL_TIMEOUT),
        ..step("speed", arguments, failure_hint)
    }
}

/// Builds the binary, and runs a part of `tests/deploy/run` with it.
pub(crate) fn drill_of_binary(part: &'static str) -> Vec<Step> {
    let mut steps = verify();
    steps.retain(|step| step.name == "build");

    let repair = "read the logs in the directory printed above";
    steps.push(deployment_step(part, &[part, "target/debug/rollcall"], repair));
    steps
}

pub(super) fn chart_drill() -> Step {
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
