//! More nodes than replicas: a node answers, claims and learns for partitions of which it holds no replica.

use crate::common::assert_closed;
use rollcall_test_cluster::metrics::Sample;
use rollcall_test_cluster::mqtt::Connection;
use rollcall_test_cluster::{Cluster, Options, deadline, metrics};
use std::collections::BTreeSet;
use std::time::Duration;

const ALL: [usize; 4] = [0, 1, 2, 3];
const PARTITIONS: u16 = 6;
/// Nothing here is about times, and two such clusters may run at once: a busy machine can leave eight nodes without a quorum
/// for longer than a few seconds.
const WITHIN: Duration = Duration::from_secs(60);

/// As a client does whose node cannot serve it for a moment: it comes again.
fn connect(cluster: &Cluster, place: usize, client_id: &str) -> Connection {
    deadline::until(&format!("{client_id} is let in"), WITHIN, || cluster.try_connect(place, client_id))
}

/// Whether a client of a living node is connected still. On a busy machine a node may lose its lease, and hangs up all its
/// clients then: it says so, and has no other reason.
fn is_there(cluster: &Cluster, place: usize, client: &mut Connection) -> bool {
    let is_there = client.ping().is_ok();
    let lost = || metrics::samples(cluster.nodes[place].addresses.admin, "rollcall_leases_lost_total");
    let leases_lost = |samples: Vec<Sample>| samples.iter().any(|sample| sample.value > 0.0);
    assert!(is_there || leases_lost(deadline::until("metrics", WITHIN, lost)), "n{} hung up", place + 1);
    is_there
}

/// Partitions whose log this node applies.
fn replicas_at(cluster: &Cluster, place: usize) -> BTreeSet<u32> {
    metrics::samples(cluster.nodes[place].addresses.admin, "rollcall_raft_applied_index")
        .unwrap()
        .iter()
        .filter_map(|sample| sample.labels.split("partition-").nth(1)?.trim_end_matches('"').parse().ok())
        .collect()
}

fn each_partition_has_three_replicas_and_leaders_stand_on_at_least_three_nodes(cluster: &Cluster) {
    let copies: usize = ALL.iter().map(|place| replicas_at(cluster, *place).len()).sum();
    assert_eq!(copies, usize::from(PARTITIONS) * 3);

    deadline::until("leaders stand on three nodes", WITHIN, || {
        let led: Vec<Vec<String>> = ALL.iter().map(|place| cluster.led_by(*place)).collect::<Result<_, _>>()?;
        let leading = led.iter().filter(|groups| groups.iter().any(|g| g.contains("partition"))).count();
        let partitions: usize = led.iter().flatten().filter(|group| group.contains("partition")).count();
        if leading >= 3 && partitions == usize::from(PARTITIONS) { Ok(()) } else { Err(format!("{led:?}")) }
    });
}

fn a_node_serves_partitions_of_which_it_holds_no_replica(cluster: &Cluster) {
    let held: Vec<BTreeSet<u32>> = ALL.iter().map(|place| replicas_at(cluster, *place)).collect();
    let mut without_replica = 0;
    for number in 0..48 {
        let id = format!("device-{number}");
        let owner = number % 4;

        // The claim is forwarded where the owner holds no replica.
        let mut old = connect(cluster, owner, &id);
        for place in ALL {
            let answer = cluster.answer(place, &id);
            assert!(answer.online, "{id} at n{}: {answer:?}", place + 1);
            without_replica += usize::from(!held[place].contains(&answer.partition));
        }

        // And it learns that it was displaced.
        let new = connect(cluster, (owner + 1) % 4, &id);
        assert_closed(&mut old, 0x8e, WITHIN);

        new.disconnect().unwrap();
        cluster.wait_online(&ALL, &id, false, WITHIN);
    }
    assert!(without_replica >= 24, "only {without_replica} answers came from nodes without a replica");
}

fn a_killed_node_of_four_takes_no_partition_with_it(cluster: &mut Cluster) {
    for victim in [0, 3] {
        let others = cluster.others(victim);
        let mut devices: Vec<_> =
            (0..24).map(|number| connect(cluster, number % 4, &format!("v{victim}-{number}"))).collect();
        cluster.nodes[victim].kill();

        for (number, device) in devices.iter_mut().enumerate() {
            let id = format!("v{victim}-{number}");
            let owner = number % 4;
            deadline::until(&format!("all agree about {id}"), cluster.offline_within() + WITHIN, || {
                let is_there = owner != victim && is_there(cluster, owner, device);
                for place in &others {
                    let answer = cluster.ask(*place, &id)?;
                    if answer.online != is_there {
                        return Err(format!("connected: {is_there}, and n{} says {answer:?}", place + 1));
                    }
                }

                Ok(())
            });
        }

        cluster.nodes[victim].start();
        cluster.wait_ready();

        for (number, device) in devices.iter_mut().enumerate() {
            let answer = cluster.answer(victim, &format!("v{victim}-{number}"));
            let owner = number % 4;
            // One that is there now was there when the node answered.
            let is_right =
                if owner == victim { !answer.online } else { answer.online || !is_there(cluster, owner, device) };
            assert!(is_right, "v{victim}-{number} of n{}: {answer:?}", owner + 1);
        }
    }
}

#[test]
fn four_nodes_serve_all_partitions_with_three_replicas_of_each() {
    let mut cluster =
        Cluster::start(Options { nodes: 4, partitions: PARTITIONS, replicas: 3, ..Options::beside_others() });
    each_partition_has_three_replicas_and_leaders_stand_on_at_least_three_nodes(&cluster);
    a_node_serves_partitions_of_which_it_holds_no_replica(&cluster);
    a_killed_node_of_four_takes_no_partition_with_it(&mut cluster);
}
