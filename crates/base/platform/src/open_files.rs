//! Counts open files and raises their limit. Each connection uses one descriptor, and the usual soft limit of 1024 is
//! far too low for a node.

use crate::kernel;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::fs;

/// macOS reports an unlimited hard limit, but guarantees only this many files.
const OPEN_MAX: u64 = 10_240;
const OPEN_FILES_PATH: &str = "/proc/self/fd";
/// Before Linux 6.2, open files must be listed to be counted. Beyond this number that is too slow for a scrape.
const LISTED_FILES_MAX: usize = 10_000;

/// Returns the limit in effect. `None` means unlimited.
#[must_use]
pub fn limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Raises the soft limit as far as the system allows, and returns the limit in effect. `None` means unlimited.
pub fn raise_limit() -> Option<u64> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = if kernel::is_linux() { maximum } else { current.map(|soft| portable_limit(soft, maximum)) };
    if setrlimit(Resource::Nofile, Rlimit { current: raised, maximum }).is_ok() { raised } else { current }
}

fn portable_limit(soft: u64, hard: Option<u64>) -> u64 {
    soft.max(hard.map_or(OPEN_MAX, |hard| hard.min(OPEN_MAX)))
}

/// Returns the number of open files, or of `sockets` if the files are too many to list. The fallback cannot count them.
#[must_use]
pub fn count(sockets: usize) -> Option<u64> {
    if !kernel::is_linux() {
        return None;
    }

    let reported = fs::metadata(OPEN_FILES_PATH).ok()?.len();
    if reported > 0 {
        return Some(reported);
    }

    let count = if sockets < LISTED_FILES_MAX { fs::read_dir(OPEN_FILES_PATH).ok()?.count() } else { sockets };
    Some(count as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fallback_stops_at_open_max_and_never_lowers_the_limit() {
        assert_eq!(portable_limit(256, None), OPEN_MAX);
        assert_eq!(portable_limit(256, Some(4096)), 4096);
        assert_eq!(portable_limit(50_000, None), 50_000);
    }
}
