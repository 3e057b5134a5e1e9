//! `rollcall rebalance`, and a drain that waits for its clients to reconnect.

use crate::common::{assert_hears, cli, total};
use rollcall_test_cluster::{
    Cluster,
    config::OPERATOR,
    deadline,
    mqtt::{Connect, Connection, Version, user_connect},
};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the exit code and all output.
fn run(cluster: &Cluster, place: usize, arguments: &[&str]) -> (Option<i32>, String) {
    let output = cli(cluster, (place, OPERATOR), arguments).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn wait_for_status(cluster: &Cluster, expected: &str) {
    deadline::until(expected, TIMEOUT, || {
        let (_, text) = run(cluster, 2, &["rebalance", "--status"]);
        if text.contains(expected) { Ok(()) } else { Err(text) }
    });
}

fn persistent(number: usize) -> Connect {
    Connect { clean: false, ..user_connect(Version::V311, &format!("persistent-{number}")) }
}

fn subscribed(mut client: Connection) -> Connection {
    client.subscribe_at("commands", 1).unwrap();
    client
}

#[test]
fn a_rebalance_moves_only_clients_that_keep_their_messages_and_can_be_cancelled() {
    let cluster = Cluster::beside_others();
    let mut clean: Vec<_> = (0..3).map(|n| subscribed(cluster.connect(0, &format!("clean-{n}")))).collect();
    let (code, text) = run(&cluster, 1, &["rebalance"]);
    assert!(
        code == Some(1) && text.contains("incomplete: 0 disconnected") && text.contains("clean sessions"),
        "{text}"
    );

    let mut moving: Vec<_> = (0..6).map(|n| subscribed(cluster.connect_as(0, &persistent(n)))).collect();
    assert_eq!(run(&cluster, 1, &["rebalance", "--no-wait"]).0, Some(0));
    for client in &mut moving {
        assert_eq!(client.to_the_end(TIMEOUT).unwrap(), []);
    }
    assert!(run(&cluster, 0, &["rebalance"]).1.contains("already running"));
    clean[0].begin_publish("commands", b"meanwhile", false).unwrap();
    for (number, client) in moving.iter_mut().enumerate() {
        *client = cluster.connect_as(1 + number % 2, &persistent(number));
        assert_hears(client, "commands", b"meanwhile", TIMEOUT);
    }
    wait_for_status(&cluster, "balanced: 6 disconnected at up to 100/s, 6 reconnected; connections: n1 3, n2 3, n3 3");

    drop(moving);
    wait_for_status(&cluster, "n1 3, n2 0, n3 0");
    assert_eq!(run(&cluster, 0, &["rebalance", "--no-wait", "--include-clean-sessions"]).0, Some(0));
    let disconnect = clean[2].to_the_end(TIMEOUT).unwrap().pop().unwrap().body;
    let emptier = cluster.nodes[1].addresses.mqtt.to_string();
    assert!(disconnect[0] == 0x9c && String::from_utf8_lossy(&disconnect).contains(&emptier), "{disconnect:?}");
    assert!(run(&cluster, 1, &["rebalance", "--cancel"]).1.starts_with("cancelled"));
}

#[test]
fn a_drain_that_is_undone_keeps_the_clients_that_it_has_not_moved() {
    let mut cluster = Cluster::beside_others();
    let mut clients: Vec<_> = (0..260).map(|n| cluster.connect(0, &format!("device-{n}"))).collect();
    assert_eq!(run(&cluster, 1, &["drain", "n1"]).0, Some(0));

    clients[255].to_the_end(TIMEOUT).unwrap();
    let _moved = cluster.connect(1, "device-255");
    clients[256].to_the_end(TIMEOUT).unwrap();
    assert_eq!(run(&cluster, 1, &["drain", "n1", "--undo"]).0, Some(0));

    cluster.wait_ready();
    clients[259].ping().unwrap();
    cluster.connect(0, "late").ping().unwrap();
}

#[test]
fn a_drain_warns_if_the_other_nodes_lack_open_files() {
    let mut cluster = Cluster::beside_others();
    cluster.nodes[2].kill();
    cluster.nodes[2].limit_open_files(640);
    cluster.start_all();

    let count = total(&cluster, 2, "rollcall_connections_capacity", "") as usize + 3;
    let _clients: Vec<_> = (0..count).map(|n| cluster.connect(1, &format!("device-{n}"))).collect();
    let (code, text) = run(&cluster, 2, &["drain", "n1"]);
    assert!(code == Some(0) && !text.contains("open files"), "{text}");

    wait_for_status(&cluster, &format!("connections: n2 {count}, n3 0"));
    let (code, text) = run(&cluster, 2, &["drain", "n2"]);
    assert!(code == Some(0) && text.contains("open files for only") && text.contains("about 3 of its"), "{text}");
}
