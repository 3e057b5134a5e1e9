//! Measures the memory, disk space, open files and CPU time of nodes.

use rollcall_test_cluster::Cluster;
use std::{fs, os::unix::fs::MetadataExt as _, path::Path};

pub(super) const MIB: u64 = 1 << 20;

/// The usage of one node. Sizes are in bytes.
#[derive(Clone, Copy, Default)]
pub(super) struct Usage {
    pub(super) memory: u64,
    pub(super) journal: u64,
    /// The rest of the data directory, mainly sled and snapshots.
    pub(super) other_disk: u64,
    pub(super) open_files: u64,
}

/// Returns the usage of each node that has not been killed.
pub(super) fn measure(cluster: &Cluster) -> Vec<Usage> {
    let of_node = |node: usize| {
        let process = cluster.nodes[node].process_id()?;
        let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap();
        let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("a node has exited");
        let mut usage = Usage {
            memory: resident.trim_end_matches("kB").trim().parse::<u64>().unwrap() << 10,
            open_files: fs::read_dir(format!("/proc/{process}/fd")).unwrap().count() as u64,
            ..Usage::default()
        };

        for entry in fs::read_dir(cluster.data_dir(node)).unwrap().flatten() {
            let sum = if entry.file_name() == "journal" { &mut usage.journal } else { &mut usage.other_disk };
            *sum += allocated_bytes(&entry.path());
        }

        Some(usage)
    };

    (0..cluster.nodes.len()).filter_map(of_node).collect()
}

/// A file that is deleted meanwhile counts as empty.
fn allocated_bytes(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| allocated_bytes(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |metadata| metadata.blocks() * 512),
    }
}

/// Returns the CPU time that the running nodes have used together.
pub(crate) fn cpu_ms(cluster: &Cluster) -> u64 {
    const TICK_MS: u64 = 10;

    let ticks = |process: u32| {
        let stat = fs::read_to_string(format!("/proc/{process}/stat")).unwrap();
        // Fields 14 and 15 are the user and system time. Field 2, the name, may contain spaces.
        let times = stat.rsplit_once(") ").unwrap().1.split(' ').skip(11).take(2);
        times.map(|field| field.parse::<u64>().unwrap()).sum::<u64>()
    };

    cluster.nodes.iter().filter_map(|node| node.process_id()).map(ticks).sum::<u64>() * TICK_MS
}
