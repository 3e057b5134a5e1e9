//! Another keep-alive for a live connection, asked for on any node.

use crate::common::{ALL, json_of, looked_up};
use rollcall_test_cluster::config::USER;
use rollcall_test_cluster::http::{Response, basic, post};
use rollcall_test_cluster::mqtt::{Arrival, Version};
use rollcall_test_cluster::{Cluster, mqtt::user_connect};
use std::time::{Duration, Instant};

fn change(cluster: &Cluster, place: usize, query: &str) -> Response {
    let headers = [("Authorization", &*basic(USER.0, USER.1))];
    post(cluster.nodes[place].addresses.http, &format!("/keep-alive?{query}"), &headers, b"").unwrap()
}

/// Keep-alive and half-open bound as a node tells them.
fn told(cluster: &Cluster, place: usize, client: &str) -> (Option<u64>, Option<u64>) {
    let body = looked_up(cluster, place, &format!("/clients/{client}/presence"));
    (body["keep_alive"].as_u64(), body["half_open_bound_ms"].as_u64())
}

fn it_is_in_force_at_once_wherever_the_connection_is_and_every_node_tells_it(cluster: &Cluster) {
    for place in ALL {
        let version = [Version::V31, Version::V311, Version::V5][place];
        let mut silent = cluster.connect_as(place, &user_connect(version, "silent").keep_alive(2));
        let connected = Instant::now();
        assert_eq!(told(cluster, place, "silent"), (Some(2), Some(3_000)));

        let answer = change(cluster, (place + 1) % 3, "client-id=silent&interval=30");
        assert_eq!((answer.status, answer.text().as_str()), (200, r#"{"success": true, "keepalive": 30}"#));
        assert_eq!(answer.header("content-type"), Some("application/json"));

        for asked in ALL {
            assert_eq!(told(cluster, asked, "silent"), (Some(30), Some(45_000)), "at n{}", asked + 1);
        }

        // With the keep-alive of its CONNECT it would have been closed by now, for it says nothing.
        let past = Duration::from_millis(4_500).saturating_sub(connected.elapsed());
        assert_eq!(silent.next(past), Arrival::Silence, "it is not closed");

        silent.ping().unwrap();

        // The next connection has its own.
        let mut next = cluster.connect_as((place + 2) % 3, &user_connect(version, "silent").keep_alive(60));
        assert_eq!(told(cluster, place, "silent"), (Some(60), Some(90_000)));

        next.ping().unwrap();
        next.disconnect().unwrap();
        cluster.wait_online(&ALL, "silent", false, Duration::from_secs(10));
    }
}

fn what_cannot_be_changed_is_refused_and_leaves_the_connection_as_it_is(cluster: &Cluster) {
    let mut without = cluster.connect_as(0, &user_connect(Version::V5, "without").keep_alive(0));
    let mut with = cluster.connect_as(1, &user_connect(Version::V311, "with").keep_alive(100));

    for place in ALL {
        for (query, status, code) in [
            ("client-id=without&interval=60", 409, "no_keep_alive"),
            ("client-id=never-seen&interval=60", 404, "not_connected"),
            ("client-id=with&interval=29", 400, "bad_parameter"),
            ("client-id=with&interval=1201", 400, "bad_parameter"),
            ("client-id=with&interval=0", 400, "bad_parameter"),
            ("interval=60", 400, "bad_parameter"),
        ] {
            let answer = change(cluster, place, query);
            let body = json_of(&answer);
            let said = (answer.status, body["code"].as_str().unwrap(), body["success"].as_bool());
            assert_eq!(said, (status, code, Some(false)), "{query} at n{}", place + 1);
        }

        assert_eq!(told(cluster, place, "with"), (Some(100), Some(150_000)));
        assert_eq!(told(cluster, place, "without"), (Some(0), None));
    }

    let first = change(cluster, 2, "client-id=with&interval=30");
    assert_eq!(first.status, 200, "{}", first.text());

    with.ping().unwrap();
    without.ping().unwrap();
    with.disconnect().unwrap();
    cluster.wait_online(&ALL, "with", false, Duration::from_secs(10));
    assert_eq!(change(cluster, 0, "client-id=with&interval=60").status, 404, "it was connected, and is no more");
}

/// The first has the passwords checked at every node, for which the second has no time.
#[test]
fn a_keep_alive_is_changed_from_any_node() {
    let cluster = Cluster::beside_others();
    what_cannot_be_changed_is_refused_and_leaves_the_connection_as_it_is(&cluster);
    it_is_in_force_at_once_wherever_the_connection_is_and_every_node_tells_it(&cluster);
}
