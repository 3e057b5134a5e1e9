//! Nodes killed with `kill -9`: what stays, how soon the answers are right, and that everything heals without help.

use crate::common::ALL;
use rollcall_test_cluster::mqtt::Connection;
use rollcall_test_cluster::{Cluster, deadline};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Queries on surviving nodes may be interrupted for this long.
const INTERRUPTED_AT_MOST: Duration = Duration::from_secs(2);

/// A device on each node, several times over: id, place, connection.
fn devices(cluster: &Cluster, prefix: &str, per_node: usize) -> Vec<(String, usize, Connection)> {
    (0..per_node * 3)
        .map(|number| {
            let id = format!("{prefix}-{number}");
            let place = number % 3;
            let connection = cluster.connect(place, &id);
            (id, place, connection)
        })
        .collect()
}

fn epochs(cluster: &Cluster, place: usize, devices: &[(String, usize, Connection)]) -> BTreeMap<String, u64> {
    devices.iter().map(|(id, ..)| (id.clone(), cluster.ask(place, id).unwrap().epoch.unwrap())).collect()
}

/// Kills the node and holds the rest to their promises; then starts it again.
fn kill_and_heal(cluster: &mut Cluster, victim: usize, round: &str) {
    let mut devices = devices(cluster, round, 4);
    let before = epochs(cluster, victim, &devices);
    let survivors = cluster.others(victim);

    cluster.nodes[victim].kill();
    let killed = Instant::now();

    let mut last_answer = killed;
    let mut longest = Duration::ZERO;
    let offline_within = cluster.offline_within();
    deadline::until(&format!("{round}: the clients of the dead node are offline"), offline_within, || {
        let mut still_online = Vec::new();
        for (id, place, _) in &devices {
            for survivor in &survivors {
                match cluster.ask(*survivor, id) {
                    Ok(answer) => {
                        longest = longest.max(last_answer.elapsed());
                        last_answer = Instant::now();
                        assert_eq!(answer.epoch, before.get(id).copied(), "{id}: {answer:?}");

                        if *place == victim && answer.online {
                            still_online.push(id.clone());
                        }
                        assert!(answer.online || *place == victim, "{id} lives on n{}: {answer:?}", place + 1);
                    }
                    Err(reason) => still_online.push(reason),
                }
            }
        }

        if still_online.is_empty() { Ok(()) } else { Err(format!("{still_online:?}")) }
    });

    assert!(longest <= INTERRUPTED_AT_MOST, "{round}: no query was answered for {longest:?}");

    // The majority serves: the displaced clients connect elsewhere, with a higher epoch.
    for (id, place, connection) in &mut devices {
        if *place == victim {
            *connection = cluster.connect(survivors[0], id);
            let answer = cluster.ask(survivors[1], id).unwrap();
            assert!(answer.online && answer.epoch > before.get(id).copied(), "{id}: {answer:?}");
        } else {
            // Clients of other nodes are not disturbed.
            connection.ping().unwrap();
        }
    }

    cluster.nodes[victim].start();
    cluster.wait_node_ready(victim);
    for (id, ..) in &devices {
        assert!(cluster.ask(victim, id).unwrap().online, "{id} as the restarted node sees it");
    }
    let mut back = cluster.connect(victim, &format!("{round}-back"));
    back.ping().unwrap();
    cluster.assert_online(&ALL, &format!("{round}-back"), true);
}

/// Any one node dies, the leader of the cluster group first; the majority serves, and the node comes back.
#[test]
fn each_node_in_turn_is_killed_and_comes_back() {
    let mut cluster = Cluster::beside_others();
    let leader = cluster.leader();
    for victim in [leader, (leader + 1) % 3, (leader + 2) % 3] {
        kill_and_heal(&mut cluster, victim, &format!("n{}", victim + 1));
    }
}

/// With the quorum gone, every query ends in 503 within its deadline; with it back, in an answer.
#[test]
fn the_last_of_three_nodes_returns_503_until_a_second_one_restarts() {
    let mut cluster = Cluster::beside_others();
    let _device = cluster.connect(0, "VIN0000001");

    for place in [1, 2] {
        cluster.nodes[place].kill();
    }

    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(5) {
        let asked = Instant::now();
        let response = cluster.status(0, "VIN0000001").unwrap();
        assert_eq!(response.status, 503, "{response:?}");
        assert!(response.header("retry-after").is_some_and(|wait| wait.parse::<u32>().is_ok()), "{response:?}");
        assert!(asked.elapsed() < Duration::from_secs(2), "answered only after {:?}", asked.elapsed());
    }

    let healthy =
        rollcall_test_cluster::http::request(cluster.nodes[0].addresses.admin, "GET", "/healthz", &[]).unwrap();
    assert_eq!(healthy.status, 200, "a lost quorum is no illness of the process");

    cluster.nodes[2].start();
    cluster.wait_node_ready(2);
    cluster.wait_node_ready(0);
}
