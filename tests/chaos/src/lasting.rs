//! Faults of one node or zone that last ten leases, so that `check::contained` can judge the other nodes meanwhile.

use crate::backlog::Backlog;
use crate::placement::{PARTITIONS, REPLICAS};
use crate::zones;
use rollcall_test_cluster::{Cluster, deadline};
use std::time::{Duration, Instant};

const DURATION: Duration = Duration::from_secs(30);
/// A message that uses up the space that a node has preallocated.
const LARGE_BYTES: usize = 500_000;
/// With this many for each offline session, they exceed the 64 MiB that a node queues for its disk.
const QUEUE_FILLING_MESSAGES: u16 = 12;

/// What is wrong with the node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LastingFault {
    /// No free space on its disk.
    DiskFull,
    /// Every access to its disk fails.
    DiskFailed,
    /// Every write to its disk hangs.
    DiskHung,
    /// It reaches its clients and no peer.
    Isolated,
    /// The same for all nodes of the first zone.
    ZoneIsolated,
}

/// Lets the fault begin, last and heal.
pub(crate) fn strike(fault: LastingFault, cluster: &mut Cluster, target: usize, backlog: &mut Backlog) {
    // In a larger cluster, the target stores only the sessions of its own groups.
    let shares = cluster.nodes.len().div_ceil(REPLICAS).min(PARTITIONS.into()) as u16;
    let messages = shares * if fault == LastingFault::DiskHung { QUEUE_FILLING_MESSAGES } else { 1 };
    let nodes = cluster.nodes.len();
    let healthy = if fault == LastingFault::ZoneIsolated { zones::first(nodes).end } else { cluster.others(target)[0] };
    let mut endure = |cluster: &Cluster| {
        let began = Instant::now();
        backlog.queue(cluster, healthy, messages, LARGE_BYTES);
        last(DURATION.saturating_sub(began.elapsed()));
    };

    match fault {
        LastingFault::DiskFull => {
            cluster.disks[target].fill();
            endure(cluster);
            cluster.disks[target].make_room();
        }
        LastingFault::DiskFailed => {
            cluster.disks[target].cut_power();
            endure(cluster);
            cluster.nodes[target].kill();
            cluster.disks[target].restore_power();
            cluster.nodes[target].start();
        }
        LastingFault::DiskHung => cluster.disks[target].frozen(|| endure(cluster)),
        LastingFault::Isolated => {
            let network = cluster.network.as_ref().expect("the cell has a network");
            network.cut_from_peers(target);
            endure(cluster);
            network.heal(target);
        }
        LastingFault::ZoneIsolated => {
            let network = cluster.network.as_ref().expect("the cell has a network");
            zones::first(nodes).for_each(|node| network.cut_from_peers(node));
            endure(cluster);
            zones::first(nodes).for_each(|node| network.heal(node));
        }
    }
}

/// Lets time pass while a fault lasts: the one thing here that is no condition.
pub fn last(time: Duration) {
    let began = Instant::now();
    while began.elapsed() < time {
        deadline::pause();
    }
}
