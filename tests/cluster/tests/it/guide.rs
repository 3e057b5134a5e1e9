//! Runs the commands of documentation pages in one shell, and compares their output with what the pages show.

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
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Step {
    page: String,
    commands: String,
    /// The `text` or `json` block directly below. Without one, the commands only have to succeed.
    expected: Option<String>,
}

impl Step {
    pub(crate) fn new(page: &str, commands: &str, expected: Option<&str>) -> Self {
        Self { page: page.to_owned(), commands: commands.to_owned(), expected: expected.map(str::to_owned) }
    }

    /// Returns a report if `output` differs from what the page shows. Empty lines are ignored.
    pub(crate) fn mismatch(&self, output: &str) -> Option<String> {
        let expected = self.expected.as_deref()?;
        let lines = |text: &str| text.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect::<Vec<_>>();
        (lines(output) != lines(expected))
            .then(|| format!("{}:\n{}shows:\n{expected}but printed:\n{output}", self.page, self.commands))
    }
}

/// Returns true if this machine has what [`run`] needs, and also `programs`.
pub(crate) fn can_run(programs: &[&str]) -> bool {
    tools::namespaces() && ["unshare", "bash"].iter().chain(programs).all(|name| tools::program(name))
}

/// Returns the `sh` blocks that follow the line `mark` in a page's text.
pub(crate) fn steps(page: &str, text: &str, mark: &str) -> Vec<Step> {
    let step = |rest: &str| {
        let Some((commands, rest)) = leading_block(rest, "sh") else { panic!("{page}: no `sh` block follows {mark}") };
        let shown = leading_block(rest, "text").or_else(|| leading_block(rest, "json"));
        Step::new(page, commands, shown.map(|(output, _)| output))
    };
    text.split(&format!("{mark}\n")).skip(1).map(step).collect()
}

/// If `text` begins with a code block in this language, returns the block's content and the text after it.
fn leading_block<'a>(text: &'a str, language: &str) -> Option<(&'a str, &'a str)> {
    text.trim_start().strip_prefix("```")?.strip_prefix(language)?.strip_prefix('\n')?.split_once("```")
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
        // Commands must neither read nor change the saved contexts of the user who runs the test.
        .env("XDG_CONFIG_HOME", folder.path())
        .stdin(Stdio::null())
        .stdout(File::create(&output).unwrap())
        .stderr(File::create(&errors).unwrap())
        .spawn()
        .unwrap();

    let mut shell = Process(shell);
    let transcript = || {
        let printed = fs::read_to_string(&output).unwrap();
        let current = steps.get(printed.matches(SEPARATOR).count());
        format!("{printed}{}\nstopped at {current:?}", fs::read_to_string(&errors).unwrap())
    };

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
