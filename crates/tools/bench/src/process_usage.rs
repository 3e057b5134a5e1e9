//! Reads the resource usage of Linux processes: CPU time from `/proc/PID/stat` and resident memory from
//! `/proc/PID/smaps_rollup`.

use rollcall_platform::{clock, kernel};
use rollcall_terminal::failure::Failure;
use std::ops::Sub;

/// A sample of CPU time and resident memory, or the difference between two samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    /// User and system time, in microseconds. Linux measures it with a resolution of 10 ms.
    pub(crate) cpu_us: u64,
    /// Resident memory, in bytes. The difference between two samples can be negative.
    pub(crate) rss_bytes: i64,
}

impl Usage {
    /// Returns the total usage of the given processes.
    pub(crate) fn of_processes(pids: &[u32]) -> Result<Usage, Failure> {
        let mut sum = Usage::default();
        for pid in pids {
            let read = |name: &str| {
                let path = format!("/proc/{pid}/{name}");
                kernel::read(&path).map_err(|error| Failure::io(format!("cannot read {path}"), &error))
            };

            let malformed = |name: &str| Failure::new(format!("/proc/{pid}/{name} has an unexpected format"));
            let ticks = parse_cpu_ticks(&read("stat")?).ok_or_else(|| malformed("stat"))?;
            sum.cpu_us += ticks.saturating_mul(1_000_000) / rustix::param::clock_ticks_per_second().max(1);
            sum.rss_bytes += parse_rss_bytes(&read("smaps_rollup")?).ok_or_else(|| malformed("smaps_rollup"))?;
        }

        Ok(sum)
    }

    /// Returns the CPU time of this process in microseconds.
    pub(crate) fn own_cpu_us() -> u64 {
        u64::try_from(clock::cpu_time().as_micros()).unwrap_or(u64::MAX)
    }
}

impl Sub for Usage {
    type Output = Usage;

    fn sub(self, earlier: Usage) -> Usage {
        Usage { cpu_us: self.cpu_us.saturating_sub(earlier.cpu_us), rss_bytes: self.rss_bytes - earlier.rss_bytes }
    }
}

/// Returns user plus system time in clock ticks: fields 14 and 15 in proc_pid_stat(5). Fields are counted from the end
/// of the process name, which may contain spaces and parentheses.
fn parse_cpu_ticks(stat: &str) -> Option<u64> {
    let mut fields = stat.get(stat.rfind(')')? + 1..)?.split_ascii_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

fn parse_rss_bytes(rollup: &str) -> Option<i64> {
    let line = rollup.lines().find_map(|line| line.strip_prefix("Rss:"))?;
    let kib: i64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib * 1_024)
}

#[cfg(test)]
mod tests {
    use super::{Usage, parse_cpu_ticks, parse_rss_bytes};

    #[test]
    fn a_process_name_with_parentheses_does_not_shift_the_fields() {
        let stat = "42 (a) b (c) S 1 42 42 0 -1 4194560 900 0 0 0 17 5 0 0 20 0 8 0 100 1 2 3";
        assert_eq!(parse_cpu_ticks(stat), Some(22));
        assert_eq!(parse_cpu_ticks("42 (a"), None);
    }

    #[test]
    fn resident_memory_is_in_bytes() {
        assert_eq!(
            parse_rss_bytes("55d0-7ffe ---p 0 00:00 0 [rollup]\nRss:               1234 kB\nPss: 1 kB\n"),
            Some(1_263_616)
        );
        assert_eq!(parse_rss_bytes("Pss: 1 kB\n"), None);
    }

    #[test]
    fn memory_usage_is_read_and_a_missing_process_is_reported() {
        if !rollcall_test_platforms::linux_provides("/proc") {
            return;
        }
        let usage = Usage::of_processes(&[std::process::id()]).unwrap_or_default();
        assert!(usage.rss_bytes > 100_000, "{usage:?}");
        let gone = Usage::of_processes(&[u32::MAX]).map(|_| ()).map_err(|failure| failure.messages().join(""));
        assert!(gone.is_err_and(|sentence| sentence.contains("/proc/4294967295/stat")));
    }
}
