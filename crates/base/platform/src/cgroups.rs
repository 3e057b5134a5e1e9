//! Finds the cgroups that limit this process, and reads its CPU limit.

use crate::kernel;
use std::path::{Path, PathBuf};

/// Returns the directories of this process's cgroup and its ancestors. `controller` is empty for cgroups version 2. A
/// container sees its cgroup at the mount point; a systemd service does not.
pub(crate) fn directories(own_cgroups: &str, controller: &str) -> Vec<PathBuf> {
    let mut entries = own_cgroups.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
    let own = entries.find(|(names, _)| names.split(',').any(|name| name == controller)).map_or("", |(_, path)| path);
    Path::new(own).ancestors().map(|cgroup| Path::new("/sys/fs/cgroup").join(controller).join(cgroup)).collect()
}

/// Returns the cores that this process may use. The standard library rounds a quota such as 0.5 or 1.9 to one core.
#[must_use]
pub fn cpu_cores() -> f64 {
    let read = |path: PathBuf| kernel::read(path).unwrap_or_default();
    let own = read("/proc/self/cgroup".into());
    let v2 = directories(&own, "").into_iter().map(|cgroup| read(cgroup.join("cpu.max")));
    let v1 = directories(&own, "cpu")
        .into_iter()
        .map(|cgroup| [read(cgroup.join("cpu.cfs_quota_us")), read(cgroup.join("cpu.cfs_period_us"))].join(" "));
    let whole = std::thread::available_parallelism().map_or(1, usize::from) as f64;
    let quota = v2.chain(v1).filter_map(|text| parse_quota(&text)).reduce(f64::min);

    // A higher quota exceeds the machine's cores.
    quota.filter(|quota| *quota < whole + 1.0).unwrap_or(whole)
}

/// Parses a quota and its period into cores. Returns `None` if there is no limit.
fn parse_quota(text: &str) -> Option<f64> {
    let mut numbers = text.split_whitespace().map(|word| word.parse::<f64>().ok().filter(|number| *number > 0.0));
    let quota = numbers.next()??;
    let period = numbers.next()??;
    Some(quota / period)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cpu_quota_can_be_a_fraction_of_a_core() {
        let texts = ["50000 100000\n", "150000\n 100000\n", "max 100000\n", "-1\n 100000\n", " "];
        assert_eq!(texts.map(parse_quota), [Some(0.5), Some(1.5), None, None, None]);
    }
}
