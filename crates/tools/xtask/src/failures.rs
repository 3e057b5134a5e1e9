//! Collects the end of each failed test's output, which is its panic message. A failed step prints them last, where a
//! truncated log still shows them.

use std::collections::VecDeque;
use std::fs::File;
use std::io::Write;

/// Names the file to which the watchdog of each test binary appends its summary.
pub(crate) const FILE_VARIABLE: &str = "XTASK_FAILURES_FILE";
const LINES_MAX: usize = 20;
const LINE_CHARS_MAX: usize = 400;

/// Parses the output of Rust's standard test runner.
#[derive(Default)]
pub(crate) struct Failures {
    tests: Vec<(String, VecDeque<String>)>,
    /// The runner prints `failures:` before and after the output of the failed tests.
    in_failures: bool,
    in_backtrace: bool,
}

impl Failures {
    pub(crate) fn record_line(&mut self, line: &str) {
        self.in_failures ^= line == "failures:";
        self.in_backtrace = line == "stack backtrace:" || (self.in_backtrace && line.starts_with(' '));

        let is_hint = line.starts_with("note: ") && line.contains("RUST_BACKTRACE");
        if !self.in_failures || self.in_backtrace || is_hint || line.is_empty() {
            return;
        }

        if let Some(name) = line.strip_prefix("---- ").and_then(|rest| rest.strip_suffix(" stdout ----")) {
            self.tests.push((name.to_owned(), VecDeque::new()));
        } else if let Some((_, lines)) = self.tests.last_mut() {
            if lines.len() == LINES_MAX {
                lines.pop_front();
            }
            lines.push_back(line.chars().take(LINE_CHARS_MAX).collect());
        }
    }

    /// Appends the summary to the step's file, if a test has failed.
    pub(crate) fn save(&self) -> std::io::Result<()> {
        let Some(path) = std::env::var_os(FILE_VARIABLE).filter(|_| !self.tests.is_empty()) else { return Ok(()) };
        self.write_summary(&mut File::options().create(true).append(true).open(path)?)
    }

    fn write_summary(&self, to: &mut dyn Write) -> std::io::Result<()> {
        for (name, lines) in &self.tests {
            writeln!(to, "xtask: {name} failed with:")?;
            lines.iter().try_for_each(|line| writeln!(to, "    {line}"))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_has_the_end_of_each_panic_message_without_its_backtrace() {
        let output = format!(
            "test a ... FAILED\nfailures:\n\n---- a stdout ----\n{}cause\nstack backtrace:\n   0: frame\n\
             note: run with `RUST_BACKTRACE=full`\n\n---- b stdout ----\nother\n\nfailures:\n    a\n    b\n",
            "step\n".repeat(100)
        );

        let mut failures = Failures::default();
        let mut summary = Vec::new();
        output.lines().for_each(|line| failures.record_line(line));
        failures.write_summary(&mut summary).unwrap();

        let steps = "    step\n".repeat(LINES_MAX - 1);
        let expected = format!("xtask: a failed with:\n{steps}    cause\nxtask: b failed with:\n    other\n");
        assert_eq!(String::from_utf8(summary).unwrap(), expected);
    }
}
