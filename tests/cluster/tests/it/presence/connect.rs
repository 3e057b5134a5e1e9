//! CONNECT and what follows it: every version on one port, refusals, endings.

use crate::common::{ALL, assert_hears};
use rollcall_test_cluster::config::FORBIDDEN_USER;
use rollcall_test_cluster::mqtt::{Arrival, Connect, Connection, Refused, Version, kind};
use rollcall_test_cluster::{Cluster, mqtt::user_connect};
use rollcall_test_cluster::{Options, deadline};
use std::time::{Duration, Instant};

const AT_ONCE: Duration = Duration::from_secs(1);
const SOON: Duration = Duration::from_secs(5);

/// Any node answers for the whole cluster, and alike.
fn every_version_connects_over_tcp_and_websocket_and_is_online_on_every_node(cluster: &Cluster) {
    let mut open = Vec::new();
    for (version, name) in [(Version::V31, "v31"), (Version::V311, "v311"), (Version::V5, "v5")] {
        for place in ALL {
            let id = format!("{name}-tcp-{place}");
            open.push(cluster.connect_as(place, &user_connect(version, &id)));
            cluster.assert_online(&ALL, &id, true);

            let id = format!("{name}-ws-{place}");
            let mut connection = Connection::open_websocket(cluster.nodes[place].addresses.ws, version).unwrap();
            connection.introduce(&user_connect(version, &id)).unwrap();
            open.push(connection);
            cluster.assert_online(&ALL, &id, true);
        }
    }

    for connection in &mut open {
        connection.ping().unwrap();
    }
}

fn a_clean_disconnect_and_a_lost_connection_turn_the_client_offline_everywhere(cluster: &Cluster) {
    let leaving = cluster.connect(0, "leaving");
    let lost = cluster.connect(1, "lost");
    leaving.disconnect().unwrap();
    cluster.wait_online(&ALL, "leaving", false, AT_ONCE);
    drop(lost);
    cluster.wait_online(&ALL, "lost", false, AT_ONCE);
}

fn a_client_is_online_under_the_id_that_it_was_assigned(cluster: &Cluster) {
    let to = cluster.nodes[0].addresses.mqtt;
    let (_v5, connack) = Connection::connect(to, &user_connect(Version::V5, "")).unwrap();
    let assigned = connack.text_property(0x12).expect("MQTT-3.1.3-7: Assigned Client Identifier");
    cluster.assert_online(&ALL, &assigned, true);
}

fn wrong_credentials_and_a_missing_permission_are_refused_with_the_code_of_the_version(cluster: &Cluster) {
    let to = cluster.nodes[1].addresses.mqtt;
    let refusal = |connect: &Connect| match Connection::connect(to, connect) {
        Err(Refused::Code(code)) => code,
        Err(other) => panic!("{other:?}"),
        Ok(_) => panic!("{} was let in", connect.client_id()),
    };
    let wrong = |version| user_connect(version, "intruder").password("wrong");
    assert_eq!(refusal(&wrong(Version::V5)), 0x86);
    assert!([4, 5].contains(&refusal(&wrong(Version::V311))));

    let forbidden = |version| user_connect(version, "intruder").account(Some(FORBIDDEN_USER.0), Some(FORBIDDEN_USER.1));
    assert_eq!(refusal(&forbidden(Version::V5)), 0x87);
    assert_eq!(refusal(&forbidden(Version::V311)), 5);

    let mut anonymous = user_connect(Version::V5, "intruder");
    anonymous.username = None;
    anonymous.password = None;
    assert!([0x86, 0x87].contains(&refusal(&anonymous)));
    cluster.assert_online(&ALL, "intruder", false);
}

fn what_is_no_connect_gets_no_connection(cluster: &Cluster) {
    let to = cluster.nodes[0].addresses.mqtt;
    // MQTT-3.1.0-1: the first packet must be CONNECT.
    let mut ping_first = Connection::open(to, Version::V311).unwrap();
    ping_first.send(&[0xc0, 0]).unwrap();
    assert_eq!(ping_first.to_the_end(SOON).unwrap(), []);

    let mut http = Connection::open(to, Version::V311).unwrap();
    http.send(b"GET / HTTP/1.1\r\n\r\n").unwrap();
    assert_eq!(http.to_the_end(SOON).unwrap(), []);

    // An unknown protocol level: refused with a code of either version, or closed; never let in.
    let mut bytes = user_connect(Version::V311, "future").bytes();
    let level = bytes.windows(4).position(|w| w == b"MQTT").unwrap() + 4;
    bytes[level] = 9;
    let mut future = Connection::open(to, Version::V311).unwrap();
    future.send(&bytes).unwrap();
    for packet in future.to_the_end(SOON).unwrap() {
        assert_eq!(packet.kind(), kind::CONNACK);
        assert!([0x01, 0x84].contains(&packet.body[1]), "{packet:?}");
    }
    cluster.assert_online(&ALL, "future", false);
}

/// A TCP connection that never sends CONNECT is closed in time.
#[test]
fn a_silent_connection_is_closed_after_the_connect_timeout() {
    let cluster = Cluster::start(Options { nodes: 1, connect_timeout_ms: 1_500, ..Options::beside_others() });
    let began = Instant::now();
    let mut silent = Connection::open(cluster.nodes[0].addresses.mqtt, Version::V311).unwrap();
    let mut halting = Connection::open(cluster.nodes[0].addresses.mqtt, Version::V311).unwrap();
    halting.send(&[0x10, 0x20, 0]).unwrap();

    for connection in [&mut silent, &mut halting] {
        assert!(matches!(connection.next(Duration::from_secs(4)), Arrival::Closed(rest) if rest.is_empty()));
    }

    let took = began.elapsed();
    assert!(took >= Duration::from_millis(1_400) && took < Duration::from_secs(3), "closed after {took:?}");
}

/// Every ending but a clean DISCONNECT owes the will.
fn a_will_is_published_once_when_the_connection_is_lost_and_not_after_a_clean_disconnect(cluster: &Cluster) {
    let mut watcher = cluster.connect(2, "watcher");
    watcher.subscribe("wills/#").unwrap();

    let with_will = |id: &str| {
        let mut connect = user_connect(Version::V5, id);
        connect = connect.will(&format!("wills/{id}"), "gone", 0, false);
        cluster.connect_as(0, &connect)
    };

    with_will("polite").disconnect().unwrap();
    cluster.wait_online(&ALL, "polite", false, AT_ONCE);
    drop(with_will("torn"));
    assert_hears(&mut watcher, "wills/torn", b"gone", SOON);
    assert_eq!(watcher.next(AT_ONCE), Arrival::Silence, "one will, once");
}

/// A client that is gone before its CONNACK is not left online.
fn a_client_that_hangs_up_during_its_connect_does_not_stay_online(cluster: &Cluster) {
    for round in 0..50 {
        let id = format!("hasty-{round}");
        let mut connection = Connection::open(cluster.nodes[round % 3].addresses.mqtt, Version::V5).unwrap();
        connection.send(&user_connect(Version::V5, &id).bytes()).unwrap();
        drop(connection);
    }

    for round in 0..50 {
        cluster.wait_online(&ALL, &format!("hasty-{round}"), false, SOON);
    }

    deadline::holds("nobody comes back", AT_ONCE, || {
        let answer = cluster.ask(0, "hasty-7")?;
        if answer.online { Err(format!("{answer:?}")) } else { Ok(()) }
    });
}

#[test]
fn clients_are_online_from_connack_to_disconnect() {
    let cluster = Cluster::beside_others();
    a_clean_disconnect_and_a_lost_connection_turn_the_client_offline_everywhere(&cluster);
    a_will_is_published_once_when_the_connection_is_lost_and_not_after_a_clean_disconnect(&cluster);
    every_version_connects_over_tcp_and_websocket_and_is_online_on_every_node(&cluster);
    a_client_is_online_under_the_id_that_it_was_assigned(&cluster);

    what_is_no_connect_gets_no_connection(&cluster);
    a_client_that_hangs_up_during_its_connect_does_not_stay_online(&cluster);
    wrong_credentials_and_a_missing_permission_are_refused_with_the_code_of_the_version(&cluster);
}
