//! Reads the memory limit and the memory usage of this process.

use crate::cgroups;
use parking_lot::Mutex;
use rollcall_broker::MemoryProbe;
use rollcall_quota::MemoryUsage;
use std::{
    fs,
    path::PathBuf,
    time::{Duration, Instant},
};

/// How long a measurement of the usage is reused.
const USAGE_AGE_MAX: Duration = Duration::from_millis(50);
/// How long the limit is reused. It can change while the process runs.
const LIMIT_AGE_MAX: Duration = Duration::from_secs(10);
/// The memory size to assume if none of the files gives a limit.
const FALLBACK_BYTES: u64 = 1024 * 1024 * 1024;
/// By default, queued messages may use the available memory divided by this number.
const QUEUE_MEMORY_DIVISOR: u64 = 4;

/// Returns the memory budget for queued messages in bytes: `configured`, or a fraction of the available memory if that
/// is 0.
pub(crate) fn queue_budget(configured: u64) -> usize {
    let bytes = match configured {
        0 => read_limit().unwrap_or(FALLBACK_BYTES) / QUEUE_MEMORY_DIVISOR,
        configured => configured,
    };
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// Measures anonymous resident memory, which the kernel cannot reclaim.
#[derive(Default)]
pub(crate) struct ProcessMemory {
    used: CachedReading,
    limit: CachedReading,
}

impl MemoryProbe for ProcessMemory {
    fn usage(&self) -> Option<MemoryUsage> {
        let read_used = || parse_field(&fs::read_to_string("/proc/self/status").ok()?, "RssAnon:");
        Some(MemoryUsage {
            used: self.used.get(USAGE_AGE_MAX, read_used)?,
            limit: self.limit.get(LIMIT_AGE_MAX, read_limit)?,
        })
    }
}

#[derive(Default)]
struct CachedReading(Mutex<Option<(Instant, u64)>>);

impl CachedReading {
    /// A read fails when no file is free. The previous value then stays, and the next call reads again.
    fn get(&self, age_max: Duration, read: impl FnOnce() -> Option<u64>) -> Option<u64> {
        let mut cached = self.0.lock();
        if cached.is_none_or(|(at, _)| at.elapsed() >= age_max) {
            *cached = read().map(|value| (Instant::now(), value)).or(*cached);
        }
        cached.map(|(_, value)| value)
    }
}

fn read_limit() -> Option<u64> {
    let files = limit_files(&fs::read_to_string("/proc/self/cgroup").unwrap_or_default());
    files.iter().filter_map(|path| parse_limit(&fs::read_to_string(path).ok()?)).min()
}

/// Returns the files with the machine's memory and with the limits of this process's cgroup and its ancestors.
fn limit_files(own_cgroups: &str) -> Vec<PathBuf> {
    let mut files = vec![PathBuf::from("/proc/meminfo")];
    for (controller, file) in [("", "memory.max"), ("memory", "memory.limit_in_bytes")] {
        files.extend(cgroups::directories(own_cgroups, controller).iter().map(|cgroup| cgroup.join(file)));
    }
    files
}

/// Parses a line such as `MemTotal: 2048 kB` into bytes.
fn parse_field(text: &str, name: &str) -> Option<u64> {
    let kibibytes = text.lines().find_map(|line| line.strip_prefix(name)?.strip_suffix("kB"))?;
    kibibytes.trim().parse::<u64>().ok()?.checked_mul(1024)
}

/// Parses a cgroup limit file or `/proc/meminfo` into bytes. Returns `None` if there is no limit.
fn parse_limit(text: &str) -> Option<u64> {
    parse_field(text, "MemTotal:").or_else(|| text.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_the_configured_value_or_a_fraction_of_memory() {
        assert_eq!(queue_budget(7), 7);
        assert!((1024 * 1024..usize::MAX / 4).contains(&queue_budget(0)));
    }

    #[test]
    fn the_limit_of_a_service_or_its_slice_is_found() {
        let expected = [
            "/proc/meminfo",
            "/sys/fs/cgroup/a.slice/b.service/memory.max",
            "/sys/fs/cgroup/a.slice/memory.max",
            "/sys/fs/cgroup/memory.max",
            "/sys/fs/cgroup/memory/memory.limit_in_bytes",
        ];
        assert_eq!(limit_files("3:cpu:/other\n0::/a.slice/b.service\n"), expected.map(PathBuf::from));
    }

    #[test]
    fn each_file_format_is_parsed() {
        assert_eq!(parse_limit("536870912\n"), Some(536_870_912));
        assert_eq!(parse_limit("max\n"), None);
        assert_eq!(parse_limit("MemTotal:        2048 kB\nMemFree:            1 kB\n"), Some(2_097_152));
        assert_eq!(parse_limit(""), None);
    }

    #[test]
    fn a_failed_read_is_not_cached() {
        let reading = CachedReading::default();
        assert_eq!(reading.get(Duration::MAX, || None), None);
        assert_eq!(reading.get(Duration::MAX, || Some(1)), Some(1));
        assert_eq!(reading.get(Duration::ZERO, || None), Some(1));
        assert_eq!(reading.get(Duration::ZERO, || Some(2)), Some(2));
    }
}
