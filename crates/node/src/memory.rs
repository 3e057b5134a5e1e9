//! Derives the default memory budget for message queues from the container's limit or the machine's memory.

use std::fs;

/// Where Linux reports the container's limit (cgroups of either version) and the machine's memory.
const LIMIT_FILES: [&str; 3] =
    ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes", "/proc/meminfo"];
/// The memory size to assume if none of the files gives a limit.
const FALLBACK_BYTES: u64 = 1024 * 1024 * 1024;
/// By default, queued messages may use the available memory divided by this number.
const QUEUE_MEMORY_DIVISOR: u64 = 4;

/// Returns the memory budget for queued messages in bytes: `configured`, or a fraction of the available memory if that
/// is 0.
pub(crate) fn queue_budget(configured: u64) -> usize {
    let bytes = match configured {
        0 => {
            let limits = LIMIT_FILES.iter().filter_map(|path| parse_limit(&fs::read_to_string(path).ok()?));
            limits.min().unwrap_or(FALLBACK_BYTES) / QUEUE_MEMORY_DIVISOR
        }
        configured => configured,
    };
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// Parses a cgroup limit file or `/proc/meminfo` into bytes. Returns `None` if there is no limit.
fn parse_limit(text: &str) -> Option<u64> {
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix("kB"));
    match total {
        Some(kibibytes) => kibibytes.trim().parse::<u64>().ok()?.checked_mul(1024),
        None => text.trim().parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_configured_holds_and_otherwise_a_part_of_the_memory() {
        assert_eq!(queue_budget(7), 7);
        assert!((1024 * 1024..usize::MAX / 4).contains(&queue_budget(0)));
    }

    #[test]
    fn each_file_format_is_parsed() {
        assert_eq!(parse_limit("536870912\n"), Some(536_870_912));
        assert_eq!(parse_limit("max\n"), None);
        assert_eq!(parse_limit("MemTotal:        2048 kB\nMemFree:            1 kB\n"), Some(2_097_152));
        assert_eq!(parse_limit(""), None);
    }
}
