//! Reports the slowest tests of a test binary, and its CPU time, which shows how much of the run was spent waiting.

use std::fmt;
use std::process::Command;
use std::time::{Duration, Instant};

/// Tests that take less time than this are not listed among the slowest tests.
const MIN_REPORTED_DURATION: Duration = Duration::from_secs(1);
/// Maximum number of tests listed per test binary.
const MAX_REPORTED_TESTS: usize = 15;
/// Linux reports process times in hundredths of a second on every machine.
const TICKS_PER_SECOND: f64 = 100.0;

/// Makes a test binary print each test's duration. On stable Rust this option requires `RUSTC_BOOTSTRAP`.
pub(crate) fn enable_report_time(program: &mut Command) {
    program.env("RUSTC_BOOTSTRAP", "1").args(["-Z", "unstable-options", "--report-time"]);
}

/// The test durations of one test binary.
pub(crate) struct Timings {
    started_at: Instant,
    tests: Vec<(String, Duration)>,
}

impl Timings {
    pub(crate) fn start() -> Self {
        Timings { started_at: Instant::now(), tests: Vec::new() }
    }

    /// Records the duration from a test runner line such as `test a::b ... ok <1.234s>`.
    pub(crate) fn record_line(&mut self, line: &str) {
        let test = line.strip_prefix("test ").and_then(|rest| rest.split_once(" ... "));
        let seconds = line.rsplit_once(" <").and_then(|(_, time)| time.strip_suffix("s>")?.parse::<f64>().ok());
        if let (Some((name, _)), Some(seconds)) = (test, seconds)
            && let Ok(time) = Duration::try_from_secs_f64(seconds)
            && time >= MIN_REPORTED_DURATION
        {
            self.tests.push((name.to_owned(), time));
        }
    }
}

impl fmt::Display for Timings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.1} s", self.started_at.elapsed().as_secs_f64())?;
        if let Some(busy) = children_cpu_seconds() {
            write!(f, ", {busy:.1} s of CPU time")?;
        }

        let mut slowest: Vec<_> = self.tests.iter().collect();
        slowest.sort_by_key(|(_, time)| std::cmp::Reverse(*time));
        slowest
            .iter()
            .take(MAX_REPORTED_TESTS)
            .try_for_each(|(name, time)| write!(f, "\n  {:7.1} s  {name}", time.as_secs_f64()))
    }
}

/// Returns the CPU seconds used by all child processes that have exited, including their descendants.
fn children_cpu_seconds() -> Option<f64> {
    let of_this = std::fs::read_to_string("/proc/self/stat").ok()?;
    // In `/proc/self/stat`, field 2 is the process name in parentheses and may contain any character. Count the fields
    // from field 3, which follows the closing parenthesis.
    let mut fields = of_this.rsplit_once(") ")?.1.split(' ').skip(13);
    let ticks = fields.next()?.parse::<u32>().ok()?.checked_add(fields.next()?.parse().ok()?)?;
    Some(f64::from(ticks) / TICKS_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slowest_tests_are_named_first() {
        let mut timings = Timings::start();
        for line in [
            "test quick ... ok <0.900s>",
            "test a::b ... ok <1.500s>",
            "test c ... FAILED <61.200s>",
            "test d ... ok",
            "a word of a node <7.0s>",
        ] {
            timings.record_line(line);
        }

        let told = timings.to_string();
        assert!(told.ends_with("\n     61.2 s  c\n      1.5 s  a::b"), "{told}");
    }

    #[test]
    fn the_processor_time_is_that_of_children_that_have_ended() {
        if !rollcall_test_platforms::linux_provides("/proc") {
            return;
        }

        let before = children_cpu_seconds().unwrap();
        let works = "i=0; while [ $i -lt 100000 ]; do i=$((i + 1)); done";
        while children_cpu_seconds().unwrap() < before + 0.05 {
            assert!(Command::new("sh").args(["-c", works]).status().unwrap().success());
        }
    }
}
