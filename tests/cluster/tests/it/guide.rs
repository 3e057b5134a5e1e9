//! Runs the commands of a documentation page in one shell, and compares their output with what the page shows.

use crate::common::Process;
use rollcall_test_cluster::{binary, deadline, tools};
use std::{
    env,
    fs::{self, File},
    os::unix::fs::symlink,
    path::{self, Path},
    process::{Command, Stdio},
    time::Duration,
};

const TIMEOUT: Duration = Duration::from_secs(180);
/// Printed after each step, to split the shell's output by step.
const SEPARATOR: &str = "--- end of step ---";

/// One `sh` block of a page.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) commands: String,
    /// The text of the other blocks between this `sh` block and the next.
    pub(crate) expected: String,
}

impl Step {
    /// Panics unless `output` is what the page shows. Empty lines are ignored.
    pub(crate) fn assert_output(&self, output: &str) {
        let lines = |text: &str| text.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(lines(output), lines(&self.expected), "output of:\n{}", self.commands);
    }
}

/// Returns true if this machine has what [`run`] needs, and also `programs`.
pub(crate) fn can_run(programs: &[&str]) -> bool {
    tools::namespaces() && ["unshare", "bash"].iter().chain(programs).all(|name| tools::program(name))
}

/// Reads the steps of a page, given its path from the workspace root.
pub(crate) fn steps(page: &str) -> Vec<Step> {
    let page = fs::read_to_string(binary::workspace_root().join(page)).unwrap();
    let mut steps = Vec::new();
    let mut language = None;
    for line in page.lines() {
        match (line.strip_prefix("```"), language) {
            (Some(_), Some(_)) => language = None,
            (Some(opened), None) => {
                language = Some(opened);
                if opened == "sh" {
                    steps.push(Step { commands: String::new(), expected: String::new() });
                }
            }
            (None, Some(language)) => {
                let step = steps.last_mut().expect("the first block of the page is an `sh` block");
                let text = if language == "sh" { &mut step.commands } else { &mut step.expected };
                text.extend([line, "\n"]);
            }
            (None, None) => {}
        }
    }
    steps
}

/// Runs the steps in a temporary directory and returns the standard output of each. Panics if a command fails.
///
/// Pages use fixed ports, so the shell gets its own network namespace. Its `PATH` starts with the `rollcall` under test,
/// followed by `extra_path`.
pub(crate) fn run(steps: &[Step], extra_path: Option<&Path>) -> Vec<String> {
    let folder = tempfile::tempdir().unwrap();
    let [script, output, errors, bin] = ["script", "output", "errors", "bin"].map(|name| folder.path().join(name));
    let mut text = String::from("set -e\nip link set lo up\n");
    for step in steps {
        text.extend([&step.commands, "echo '", SEPARATOR, "'\n"]);
    }
    fs::write(&script, text).unwrap();

    // The file in `ROLLCALL_BIN` can have any name.
    fs::create_dir(&bin).unwrap();
    symlink(path::absolute(binary::rollcall()).unwrap(), bin.join("rollcall")).unwrap();
    let mut search_path = vec![bin];
    search_path.extend(extra_path.map(Path::to_owned));
    search_path.extend(env::split_paths(&env::var_os("PATH").unwrap()));

    // When the shell exits, the kernel kills the other processes in its PID namespace.
    let shell = Command::new("unshare")
        .args(["--net", "--pid", "--mount-proc", "--fork", "--kill-child", "bash"])
        .arg(&script)
        .current_dir(folder.path())
        .env("PATH", env::join_paths(search_path).unwrap())
        .stdin(Stdio::null())
        .stdout(File::create(&output).unwrap())
        .stderr(File::create(&errors).unwrap())
        .spawn()
        .unwrap();
    let mut shell = Process(shell);
    let transcript = || fs::read_to_string(&output).unwrap() + &fs::read_to_string(&errors).unwrap();
    let status = deadline::until("the shell exits", TIMEOUT, || match shell.0.try_wait() {
        Ok(Some(status)) => Ok(status),
        other => Err(format!("{other:?}: {}", transcript())),
    });
    assert!(status.success(), "{status}: {}", transcript());

    let output = fs::read_to_string(&output).unwrap();
    let outputs: Vec<String> = output.split_terminator(&format!("{SEPARATOR}\n")).map(str::to_owned).collect();
    assert_eq!(outputs.len(), steps.len(), "one output per step: {}", transcript());
    outputs
}
