//! Reads the memory limit and the memory usage of this process, in bytes. The fallback knows neither.

use crate::{cgroups, kernel};
use std::path::PathBuf;

/// Returns the anonymous resident memory, which the kernel cannot reclaim.
#[must_use]
pub fn anonymous() -> Option<u64> {
    status_field("RssAnon:")
}

/// Returns the resident memory, including mapped files.
#[must_use]
pub fn resident() -> Option<u64> {
    status_field("VmRSS:")
}

/// Returns the size of the address space.
#[must_use]
pub fn virtual_size() -> Option<u64> {
    status_field("VmSize:")
}

fn status_field(name: &str) -> Option<u64> {
    parse_field(&kernel::read("/proc/self/status").ok()?, name)
}

/// Returns the lowest limit of this process's cgroups, or the machine's memory.
#[must_use]
pub fn limit() -> Option<u64> {
    let files = limit_files(&kernel::read("/proc/self/cgroup").unwrap_or_default());
    files.iter().filter_map(|path| parse_limit(&kernel::read(path).ok()?)).min()
}

/// Returns the files with the machine's memory and with the limits of this process's cgroup and its ancestors.
/// Above `memory.high`, the kernel slows a process down so much that it loses its lease.
fn limit_files(own_cgroups: &str) -> Vec<PathBuf> {
    let mut files = vec![PathBuf::from("/proc/meminfo")];
    for (controller, file) in [("", "memory.max"), ("", "memory.high"), ("memory", "memory.limit_in_bytes")] {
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
    fn the_limit_of_a_service_or_its_slice_is_found() {
        let expected = [
            "/proc/meminfo",
            "/sys/fs/cgroup/a.slice/b.service/memory.max",
            "/sys/fs/cgroup/a.slice/memory.max",
            "/sys/fs/cgroup/memory.max",
            "/sys/fs/cgroup/a.slice/b.service/memory.high",
            "/sys/fs/cgroup/a.slice/memory.high",
            "/sys/fs/cgroup/memory.high",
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
}
