//! A node cut off from the other two: it answers 503, never a guess, and stops serving its clients before they are
//! declared offline.

use crate::common::has_namespaces;
use rollcall_test_cluster::config::OPERATOR;
use rollcall_test_cluster::mqtt::{Arrival, Connection, Version};
use rollcall_test_cluster::{Cluster, Options, deadline, http};
use std::time::{Duration, Instant};

const SOON: Duration = Duration::from_secs(10);
const PINGREQ: [u8; 2] = [0xc0, 0];

/// Asks the node for the whole time; once the first 503 came, nothing else may come.
fn assert_only_503(cluster: &Cluster, place: usize, id: &str, time: Duration) {
    let began = Instant::now();
    while began.elapsed() < time {
        let asked = Instant::now();
        let response = cluster.status(place, id).unwrap();
        assert_eq!(response.status, 503, "{response:?}");
        assert_eq!(response.header("content-type"), Some("application/problem+json"), "{response:?}");
        assert!(response.header("retry-after").is_some(), "{response:?}");
        assert!(asked.elapsed() < Duration::from_secs(2), "answered only after {:?}", asked.elapsed());
    }
}

/// The minority of one, with its clients still attached to it, in network
/// namespaces.
#[test]
fn a_node_cut_off_from_the_others_answers_503_closes_its_clients_and_heals_by_itself() {
    if !has_namespaces("a node cut off from the others answers 503") {
        return;
    }

    let without_pause = Options { variables: &[("ROLLCALL_CLUSTER__PAUSE_MS", "0")], ..Options::default() };
    let mut cluster = Cluster::in_namespaces(without_pause);

    // Once the leader of the cluster group, once not.
    for round in 0..2 {
        let alone = (cluster.leader() + round) % 3;
        let others = cluster.others(alone);
        let id = format!("islander-{round}");
        let mut islander = cluster.connect(alone, &id);
        let mut elsewhere = cluster.connect(others[0], &format!("elsewhere-{round}"));

        cluster.network.as_ref().unwrap().cut_from_peers(alone);
        let cut = Instant::now();
        // What it answers until it must refuse is still right: the client is online, and nobody else can have it.
        deadline::until("the cut node refuses", Duration::from_secs(3), || {
            let response = cluster.status(alone, &id)?;
            match (response.status, response.text().as_str()) {
                (503, _) => Ok(()),
                (200, r#"{"online":true}"#) => Err("it still answers".to_owned()),
                other => panic!("a guess: {other:?}"),
            }
        });
        assert_only_503(&cluster, alone, &id, Duration::from_secs(1));

        // It closes its clients by itself, before the others may call them offline.
        let mut closed_at = None;
        deadline::until("the others see the islander offline", cluster.offline_within() + SOON, || {
            if closed_at.is_none() && matches!(islander.next(Duration::from_millis(1)), Arrival::Closed(_)) {
                closed_at = Some(cut.elapsed());
            }

            let online = cluster.ask(others[0], &id)?.online;
            assert!(
                online || closed_at.is_some(),
                "offline after {:?}, but its connection is still open",
                cut.elapsed()
            );

            if online { Err("still online".to_owned()) } else { Ok(()) }
        });

        elsewhere.ping().unwrap();

        // Listeners are closed, http and admin stay.
        assert!(Connection::open(cluster.nodes[alone].addresses.mqtt, Version::V5).is_err());

        let admin = cluster.nodes[alone].addresses.admin;
        assert_eq!(http::request(admin, "GET", "/healthz", &[]).unwrap().status, 200);
        assert_eq!(http::request(admin, "GET", "/readyz", &[]).unwrap().status, 503);

        // The majority gives the id to whoever connects.
        let mut moved = cluster.connect(others[1], &id);

        cluster.network.as_ref().unwrap().heal(alone);
        cluster.wait_ready();
        cluster.assert_online(&[0, 1, 2], &id, true);
        moved.ping().unwrap();
        let mut back = cluster.connect(alone, &format!("back-{round}"));
        back.ping().unwrap();
    }
}

#[test]
fn the_clients_of_an_isolated_node_get_no_response_once_they_are_reported_offline() {
    if !has_namespaces("an isolated node pauses its clients") {
        return;
    }
    let mut cluster = Cluster::in_namespaces(Options::default());
    let alone = (cluster.leader() + 1) % 3;
    let other = cluster.others(alone)[0];
    let mut islander = cluster.connect(alone, "islander");

    cluster.network.as_ref().unwrap().cut_from_peers(alone);
    deadline::until("the others see the islander offline", cluster.offline_within() + SOON, || {
        if cluster.ask(other, "islander")?.online { Err("still online".to_owned()) } else { Ok(()) }
    });

    islander.send(&PINGREQ).unwrap();
    assert!(matches!(islander.next(Duration::from_secs(1)), Arrival::Silence));
    assert!(Connection::open(cluster.nodes[alone].addresses.mqtt, Version::V5).is_err());
    assert_only_503(&cluster, alone, "islander", Duration::from_millis(100));

    // The node learns of its retirement long before its pause would end.
    cluster.network.as_ref().unwrap().heal(alone);
    let last = islander.next(SOON);
    assert!(matches!(last, Arrival::Closed(_)), "{last:?}");
    cluster.wait_ready();
}

/// A client whose claim others have ended is offline once its own node has hung up, not before.
#[test]
fn a_kicked_or_taken_over_client_is_not_reported_offline_while_an_isolated_node_serves_it() {
    if !has_namespaces("a client of a node that is cut off is kicked") {
        return;
    }

    let mut cluster = Cluster::in_namespaces(Options::default());
    let alone = (cluster.leader() + 1) % 3;
    let others = cluster.others(alone);
    let ids = ["kicked", "displaced"];
    let mut served: Vec<(&str, Connection)> = ids.into_iter().map(|id| (id, cluster.connect(alone, id))).collect();
    cluster.network.as_ref().unwrap().cut_from_peers(alone);

    let admin = cluster.nodes[others[0]].addresses.admin;
    let kick = std::thread::spawn(move || {
        let authorization = http::basic(OPERATOR.0, OPERATOR.1);
        let headers = [("Authorization", authorization.as_str())];
        http::request_within(admin, "DELETE", "/api/v1/clients/kicked", &headers, Duration::from_secs(30))
    });

    cluster.connect(others[1], "displaced").disconnect().unwrap();
    deadline::until("both are offline", cluster.offline_within() + SOON, || {
        let mut online = Vec::new();
        for (id, connection) in &mut served {
            // Asked first: whoever still answers afterwards was served all the time.
            let answer = cluster.ask(others[0], id);
            let is_served = connection.ping().is_ok();
            match answer {
                Ok(answer) if answer.online => online.push(format!("{id} is online")),
                Ok(_) => assert!(!is_served, "{id} is called offline while it is served"),
                Err(refused) => online.push(refused),
            }
        }

        if online.is_empty() { Ok(()) } else { Err(online.join(", ")) }
    });

    let kicked = kick.join().unwrap().unwrap();
    assert_eq!(kicked.status, 204, "{kicked:?}");

    cluster.network.as_ref().unwrap().heal(alone);
    cluster.wait_ready();
}
