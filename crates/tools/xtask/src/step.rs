//! Runs the external commands (steps) that make up an xtask command. Shows each one's output, its duration, and a hint
//! if it fails.

use crate::{descendants::Descendants, failures, test_filters};
use std::ffi::OsString;
use std::process::{Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};

/// Makes cargo use a wrapper instead of rustc for workspace crates. One compilation then builds the code and fails on
/// clippy or rustdoc warnings. A step that used a different compiler would recompile these crates.
const COMPILER_ENVIRONMENT: [(&str, &str); 2] = [
    ("RUSTC_WORKSPACE_WRAPPER", concat!(env!("CARGO_MANIFEST_DIR"), "/compile")),
    ("CLIPPY_ARGS", "-Dwarnings__CLIPPY_HACKERY__"),
];

/// One command that xtask runs, with its settings.
pub(crate) struct Step {
    pub(crate) name: &'static str,
    /// The program to run; `None` runs cargo.
    pub(crate) program: Option<Program>,
    pub(crate) arguments: Vec<String>,
    pub(crate) environment: Vec<(&'static str, String)>,
    /// Advice that is printed if the step fails.
    pub(crate) failure_hint: &'static str,
    /// A program that must be installed, such as `cargo-deny`.
    pub(crate) required_tool: Option<&'static str>,
    /// If true, a missing required tool skips the step with a notice instead of failing it.
    pub(crate) skippable: bool,
    pub(crate) timeout: StepTimeout,
    /// If true, this command runs at low priority in parallel with the following commands. It is awaited after the
    /// last command.
    pub(crate) background: bool,
    /// If true, each test binary lists its slowest tests when it finishes.
    pub(crate) timings: bool,
    /// If true, cargo compiles with [`COMPILER_ENVIRONMENT`]; otherwise with plain rustc.
    pub(crate) lints: bool,
    /// For `cargo test`: the step fails unless each of these is part of a test's name.
    pub(crate) test_filters: Vec<String>,
}

/// The timeout after which a hung step is terminated.
#[derive(Clone, Copy)]
pub(crate) enum StepTimeout {
    /// No timeout: the step compiles, or runs for as long as the user requested.
    None,
    /// Limits the total duration of the step.
    Total(Duration),
    /// For `cargo test`: limits how long each test binary may run without finishing a test.
    BetweenTests(Duration),
}

/// A program other than cargo that a step runs.
#[derive(Clone, Copy)]
pub(crate) enum Program {
    /// A workspace binary in the same directory as the xtask binary.
    Built(&'static str),
    /// A script, given by its path from the repository root.
    Script(&'static str),
}

impl Program {
    fn name(self) -> &'static str {
        let (Program::Built(name) | Program::Script(name)) = self;
        name
    }

    fn path(self) -> OsString {
        match self {
            Program::Built(name) => sibling_binary(name),
            Program::Script(name) => name.into(),
        }
    }
}

enum StepOutcome {
    Passed(Duration),
    MissingTool(&'static str),
    /// The command failed. Holds any error output that has not been printed yet.
    Failed(Option<String>),
}

/// Runs the steps in order, stops at the first failure, and returns true if all passed. Prints the durations before the
/// last step (usually the tests), so that the output ends with the test results.
pub(crate) fn run_all(steps: &[Step]) -> bool {
    let mut times: Vec<(&str, String)> = Vec::new();
    std::thread::scope(|scope| {
        let mut beside: Vec<(&Step, ScopedJoinHandle<'_, StepOutcome>)> = Vec::new();
        for (number, step) in steps.iter().enumerate() {
            if number > 0 && number + 1 == steps.len() {
                print_times(&times);
            }

            let program = step.program.map_or("cargo", Program::name);
            println!(
                "xtask: {} ({} of {}): {program} {}",
                step.name,
                number + 1,
                steps.len(),
                step.arguments.join(" ")
            );

            if step.background {
                beside.push((step, scope.spawn(|| run(step))));
            } else if !report_outcome(step, run(step), &mut times) {
                return false;
            }
        }

        beside.into_iter().all(|(step, running)| {
            report_outcome(step, running.join().unwrap_or(StepOutcome::Failed(None)), &mut times)
        })
    })
}

/// Prints the step's outcome and records its duration. Returns false if the step failed.
fn report_outcome(step: &Step, ending: StepOutcome, times: &mut Vec<(&str, String)>) -> bool {
    let has_failed = matches!(ending, StepOutcome::Failed(_));
    match ending {
        StepOutcome::Passed(time) => {
            println!("xtask: {} passed in {:.1} s", step.name, time.as_secs_f64());
            times.push((step.name, format!("{:.1} s", time.as_secs_f64())));
        }
        StepOutcome::MissingTool(tool) if step.skippable => {
            println!("xtask: {} LEFT OUT: {tool} is not installed (cargo install --locked {tool})", step.name);
            times.push((step.name, "left out".to_owned()));
        }
        StepOutcome::MissingTool(tool) => {
            eprintln!("xtask: {} FAILED: {tool} is not installed (cargo install --locked {tool})", step.name);
            return false;
        }
        StepOutcome::Failed(said) => {
            eprintln!("{}xtask: {} FAILED; next step: {}", said.unwrap_or_default(), step.name, step.failure_hint);
        }
    }

    !has_failed
}

fn print_times(times: &[(&str, String)]) {
    let list: Vec<String> = times.iter().map(|(name, time)| format!("{name} {time}")).collect();
    println!("xtask: step times so far: {}", list.join(", "));
}

/// Returns the step's program with the build environment, without the step's arguments.
fn base_command(step: &Step) -> Command {
    let program = step.program.map_or_else(cargo_path, Program::path);
    let mut command = if step.background { Command::new("nice") } else { Command::new(&program) };
    if step.background {
        command.args(["-n", "19"]).arg(&program);
    }

    // Remove the variables that cargo set for xtask itself. Build scripts that depend on them would rerun, and trigger
    // recompilation, on every switch between xtask and plain cargo.
    let of_this = |name: &OsString| {
        name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
    };
    std::env::vars_os().map(|(name, _)| name).filter(of_this).for_each(|name| {
        command.env_remove(name);
    });

    if step.program.is_none() && step.lints {
        command.envs(COMPILER_ENVIRONMENT);
    }

    command
}

fn run(step: &Step) -> StepOutcome {
    if let Some(tool) = step.required_tool
        && !is_installed(tool)
    {
        return StepOutcome::MissingTool(tool);
    }

    let began = Instant::now();
    if !step.test_filters.is_empty()
        && let Err(error) = test_filters::check(base_command(step), &step.arguments, &step.test_filters)
    {
        return StepOutcome::Failed(Some(format!("xtask: {error}\n")));
    }

    let mut command = base_command(step);
    let mut failures_file = None;

    if let StepTimeout::BetweenTests(silent_at_most) = step.timeout {
        let file = failures_file.insert(sibling_binary(&format!("xtask-failures-{}", std::process::id())));
        // An interrupted run with the same process id may have left it.
        drop(std::fs::remove_file(&*file));
        command.env(failures::FILE_VARIABLE, file);
        command.arg("--config").arg(runner_config(silent_at_most, step.timings));
    }

    command.args(&step.arguments).envs(step.environment.iter().map(|(name, value)| (name, value)));

    // The output of a background step is captured; its standard error is printed only if it fails.
    if step.background {
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    }

    let descendants = Descendants::track(&mut command);
    let child = match command.spawn() {
        Ok(child) => child,
        Err(error) => return StepOutcome::Failed(Some(format!("xtask: cannot start the command: {error}\n"))),
    };

    let (sender, ended) = channel();
    std::thread::spawn(move || sender.send(child.wait_with_output()));

    let output = match step.timeout {
        StepTimeout::Total(limit) => match ended.recv_timeout(limit) {
            Err(RecvTimeoutError::Timeout) => {
                descendants.terminate(&ended);
                return StepOutcome::Failed(Some(format!(
                    "xtask: {} TIMED OUT: terminated after {limit:?}\n",
                    step.name
                )));
            }
            output => output.ok(),
        },
        StepTimeout::None | StepTimeout::BetweenTests(_) => ended.recv().ok(),
    };

    let mut summary = String::new();
    if let Some(file) = failures_file {
        summary = std::fs::read_to_string(&file).unwrap_or_default();
        drop(std::fs::remove_file(file));
    }

    match output {
        Some(Ok(output)) if output.status.success() => StepOutcome::Passed(began.elapsed()),
        Some(Ok(output)) => StepOutcome::Failed(Some(String::from_utf8_lossy(&output.stderr).into_owned() + &summary)),
        Some(Err(error)) => {
            StepOutcome::Failed(Some(format!("xtask: cannot get the command's exit status: {error}\n")))
        }
        None => StepOutcome::Failed(None),
    }
}

/// Returns the cargo setting that runs each test binary through `cargo xtask watched`. It uses the array form, because
/// the path may contain spaces.
fn runner_config(silent_at_most: Duration, timings: bool) -> OsString {
    let mut setting = OsString::from("target.'cfg(all())'.runner=['");
    if std::env::consts::OS == "macos" {
        // The default limit of 256 open files is too low for parallel tests.
        setting.push("sh', '-c', 'ulimit -S -n 10240; exec \"$0\" \"$@\"', '");
    }

    setting.push(sibling_binary("rollcall-xtask"));
    let timings = if timings { "'--timings', " } else { "" };
    setting.push(format!("', 'watched', '{}', {timings}'--']", silent_at_most.as_secs()));
    setting
}

/// Returns true if the cargo subcommand `tool`, such as `cargo-deny`, responds to `--version`.
fn is_installed(tool: &str) -> bool {
    let output = match tool.strip_prefix("cargo-") {
        Some(subcommand) => Command::new(cargo_path()).args([subcommand, "--version"]).output(),
        None => Command::new(tool).arg("--version").output(),
    };
    output.is_ok_and(|output| output.status.success())
}

/// Returns the path of a workspace binary in the same directory as the running executable.
pub(crate) fn sibling_binary(program: &str) -> OsString {
    std::env::current_exe().map_or_else(|_| program.into(), |this| this.with_file_name(program).into_os_string())
}

/// Returns the cargo binary that started xtask, or else `cargo` from `PATH`.
pub(crate) fn cargo_path() -> OsString {
    std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(script: &str, argument: &str) -> Step {
        Step {
            name: "drill",
            program: Some(Program::Script("sh")),
            arguments: vec!["-c".to_owned(), script.to_owned(), argument.to_owned()],
            environment: Vec::new(),
            failure_hint: "",
            required_tool: None,
            skippable: false,
            timeout: StepTimeout::None,
            background: false,
            timings: false,
            lints: true,
            test_filters: Vec::new(),
        }
    }

    #[test]
    fn a_hung_step_is_reported_and_killed_with_its_children() {
        if !rollcall_test_platforms::linux_provides("/proc") {
            return;
        }

        let file = std::env::temp_dir().join(format!("xtask-step-{}", std::process::id()));
        let mut hangs = step("setsid sleep 600 & echo $! >\"$0\"; wait", &file.display().to_string());
        hangs.timeout = StepTimeout::Total(Duration::from_secs(1));
        let StepOutcome::Failed(Some(said)) = run(&hangs) else { panic!("it did not fail") };
        assert_eq!(said, "xtask: drill TIMED OUT: terminated after 1s\n");

        let child = std::fs::read_to_string(&file).unwrap();
        std::fs::remove_file(&file).unwrap();

        // Of one that nobody has waited for yet there is a number, but no environment.
        let environment = std::fs::read(format!("/proc/{}/environ", child.trim())).unwrap_or_default();
        assert!(environment.is_empty(), "{child} lives");
    }

    #[test]
    fn a_step_whose_tool_is_missing_fails_unless_it_may_be_left_out() {
        let mut lacking = step("exit 0", "");
        assert!(run_all(std::slice::from_ref(&lacking)));
        lacking.required_tool = Some("cargo-that-nobody-has");
        assert!(!run_all(std::slice::from_ref(&lacking)));
        lacking.skippable = true;
        assert!(run_all(std::slice::from_ref(&lacking)));
    }
}
