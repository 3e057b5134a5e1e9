//! Runs a test binary for cargo and terminates it if it hangs, that is, if it prints no test result for too long.
//!
//! The watchdog reads the output of Rust's standard test runner, so it works for every test binary in the workspace.
//! There is no timeout per test, because scenarios queue behind each other for a time that depends on the machine.

use crate::{
    descendants::Descendants,
    failures::Failures,
    timings::{self, Timings},
};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

/// Number of final lines that are printed from each log after a hang.
const LOG_LINES_SHOWN: usize = 60;
/// How long to wait for more output after the test binary exits. A leftover child process may keep the pipe open.
const FINAL_OUTPUT_TIMEOUT: Duration = Duration::from_secs(1);
/// The name prefix of test binaries that spend most of their time waiting, and the number of test threads that they get
/// regardless of the CPU count.
const SCENARIO_THREADS: (&str, &str) = ("scenarios-", "64");
/// The environment variable that sets the number of test threads. A value set by the user is never overridden.
const THREADS_VARIABLE: &str = "RUST_TEST_THREADS";
/// The exit code returned to cargo if the test binary hung or was killed by a signal.
const FAILURE_EXIT_CODE: u8 = 1;

enum ChildEvent {
    Output(Vec<u8>),
    Exited(Option<i32>),
}

/// Runs the test binary, copies its standard output to `out`, and returns its exit code. If it prints nothing for
/// `silent_at_most`, writes diagnostics to `complaints` and terminates it. With `timings`, appends the slowest tests to
/// `out`.
pub(crate) fn run(
    mut program: Command,
    silent_at_most: Duration,
    timings: bool,
    out: &mut dyn Write,
    complaints: &mut dyn Write,
) -> std::io::Result<u8> {
    let name = Path::new(program.get_program()).file_name().unwrap_or_default().to_string_lossy().into_owned();
    if name.starts_with(SCENARIO_THREADS.0) && std::env::var_os(THREADS_VARIABLE).is_none() {
        program.env(THREADS_VARIABLE, SCENARIO_THREADS.1);
    }

    if name.starts_with(SCENARIO_THREADS.0)
        && let Ok(filters) = std::env::var(crate::plan::SCENARIO_FILTERS_VARIABLE)
    {
        program.args(filters.split_whitespace());
    }

    if timings {
        timings::enable_report_time(&mut program);
    }

    let descendants = Descendants::track(&mut program);
    let mut child = program.stdout(Stdio::piped()).spawn()?;
    let (sender, news) = channel();
    if let Some(said) = child.stdout.take() {
        let sender = sender.clone();
        thread::spawn(move || forward_output(said, &sender));
    }

    thread::spawn(move || sender.send(ChildEvent::Exited(child.wait().ok().and_then(|status| status.code()))));

    let mut tests = TestTracker { timings: timings.then(Timings::start), ..TestTracker::default() };
    let mut ended = None;
    loop {
        match news.recv_timeout(if ended.is_some() { FINAL_OUTPUT_TIMEOUT } else { silent_at_most }) {
            Ok(ChildEvent::Output(bytes)) => {
                tests.record_output(&bytes);
                out.write_all(&bytes)?;
                out.flush()?;
            }
            Ok(ChildEvent::Exited(code)) => ended = Some(code),
            Err(RecvTimeoutError::Timeout) if ended.is_none() => {
                let unfinished = tests.unfinished().join(", ");
                writeln!(
                    complaints,
                    "\nxtask: terminating the test binary: no test has finished for {silent_at_most:?}"
                )?;

                writeln!(complaints, "xtask: HUNG TESTS: {unfinished}")?;
                write_log_tails(&descendants, complaints)?;
                descendants.terminate(&news);
                return Ok(FAILURE_EXIT_CODE);
            }
            Err(_) => {
                tests.failures.save()?;
                if let Some(timings) = tests.timings {
                    writeln!(out, "xtask: {name} took {timings}")?;
                }
                return Ok(ended.flatten().and_then(|code| u8::try_from(code).ok()).unwrap_or(FAILURE_EXIT_CODE));
            }
        }
    }
}

fn forward_output(mut said: impl Read, to: &Sender<ChildEvent>) {
    let mut bytes = [0; 4096];
    while let Ok(count @ 1..) = said.read(&mut bytes) {
        if to.send(ChildEvent::Output(bytes[..count].to_vec())).is_err() {
            return;
        }
    }
}

/// Tracks the running tests by parsing the test runner's output.
#[derive(Default)]
struct TestTracker {
    /// The current output line, which has no newline yet.
    partial_line: Vec<u8>,
    /// Unfinished tests that the runner has reported as slow.
    slow: BTreeSet<String>,
    /// The durations of the finished tests, collected only if `--timings` was given.
    timings: Option<Timings>,
    failures: Failures,
}

impl TestTracker {
    fn record_output(&mut self, bytes: &[u8]) {
        for byte in bytes {
            match byte {
                b'\n' => self.finish_line(),
                byte => self.partial_line.push(*byte),
            }
        }
    }

    fn finish_line(&mut self) {
        let line = std::mem::take(&mut self.partial_line);
        let line = String::from_utf8_lossy(&line);
        self.failures.record_line(&line);
        self.timings.iter_mut().for_each(|timings| timings.record_line(&line));

        let Some(rest) = line.strip_prefix("test ") else { return };
        if let Some((name, _)) = rest.split_once(" has been running for over ") {
            self.slow.insert(name.to_owned());
        } else if let Some((name, _)) = rest.split_once(" ... ") {
            self.slow.remove(name);
        }
    }

    /// Returns the tests known to be running. With one thread the runner names a test before it starts; with several,
    /// only once it is slow.
    fn unfinished(&self) -> Vec<String> {
        let line = String::from_utf8_lossy(&self.partial_line);
        let present = line.strip_prefix("test ").and_then(|rest| rest.split_once(" ... "));
        self.slow.iter().cloned().chain(present.map(|(name, _)| name.to_owned())).collect()
    }
}

/// Writes the end of every log file in the directories that the running processes log to. This includes the logs of
/// nodes that have crashed. It finds none without `/proc`.
fn write_log_tails(of: &Descendants, to: &mut dyn Write) -> std::io::Result<()> {
    let is_log = |path: &PathBuf| path.extension().is_some_and(|ending| ending == "log");
    let written =
        of.running_processes().into_iter().filter_map(|id| std::fs::read_link(format!("/proc/{id}/fd/1")).ok());
    let folders: BTreeSet<PathBuf> =
        written.filter(is_log).filter_map(|log| log.parent().map(Path::to_owned)).collect();
    for folder in folders {
        let mut logs: Vec<PathBuf> = std::fs::read_dir(folder)?.flatten().map(|entry| entry.path()).collect();
        logs.retain(is_log);
        logs.sort();

        for log in logs {
            let text = String::from_utf8_lossy(&std::fs::read(&log)?).into_owned();
            let lines: Vec<&str> = text.lines().collect();
            let end = lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n");
            writeln!(to, "----- last lines of {} -----\n{end}", log.display())?;
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;

    /// Set where this test is run once more, by itself, to hang.
    const HANGS: &str = "XTASK_TEST_HANGS_IN";

    #[test]
    fn a_hung_test_is_killed_and_reported_with_its_node_logs() {
        if !rollcall_test_platforms::linux_provides("/proc") {
            return;
        }

        if let Some(folder) = std::env::var_os(HANGS) {
            let log = File::create(Path::new(&folder).join("n1.log")).unwrap();
            let node = ["-c", "echo a node speaks; exec sleep 600"];
            Command::new("sh").args(node).stdout(log).status().unwrap();
        }

        let folder = std::env::temp_dir().join(format!("xtask-hangs-{}", std::process::id()));
        std::fs::create_dir(&folder).unwrap();

        let this = "watchdog::tests::a_hung_test_is_killed_and_reported_with_its_node_logs";
        let mut out = Vec::new();
        let mut complaints = Vec::new();
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", this, "--test-threads=1"]).env(HANGS, &folder);

        let code = run(command, Duration::from_secs(1), false, &mut out, &mut complaints).unwrap();
        std::fs::remove_dir_all(&folder).unwrap();

        let out = String::from_utf8(out).unwrap();
        let complaints = String::from_utf8(complaints).unwrap();
        assert!(out.contains("running 1 test"), "{out}");
        assert_eq!(code, FAILURE_EXIT_CODE);
        assert!(complaints.contains(&format!("HUNG TESTS: {this}")), "{complaints}");
        assert!(complaints.contains("n1.log -----\na node speaks"), "{complaints}");
    }

    #[test]
    fn a_finished_program_returns_its_exit_code_and_output() {
        let mut command = Command::new("sh");
        command.args(["-c", "echo all is well; exit 101"]);
        let mut out = Vec::new();
        let mut complaints = Vec::new();
        assert_eq!(run(command, Duration::from_secs(60), false, &mut out, &mut complaints).unwrap(), 101);
        assert_eq!((out.as_slice(), complaints.len()), (&b"all is well\n"[..], 0));
    }

    #[test]
    fn only_slow_unfinished_tests_are_reported() {
        let mut tests = TestTracker::default();
        for said in ["running 4 tests\ntest a::b ... ok\ntest c has been runn", "ing for over 60 seconds\n"] {
            tests.record_output(said.as_bytes());
        }
        tests.record_output(b"test d has been running for over 60 seconds\ntest c ... FAILED\n");
        assert_eq!(tests.unfinished(), ["d"]);
    }
}
