//! The times that people read are those of their clocks, whatever the cluster went through.

use crate::common::looked_up;
use rollcall_test_cluster::Cluster;
use std::time::{SystemTime, UNIX_EPOCH};

/// By so much a time may be wrong.
const OFF_MS_MAX: u64 = 300;

fn now_ms() -> u64 {
    u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap()
}

fn since(cluster: &Cluster, place: usize, id: &str) -> u64 {
    let answer = looked_up(cluster, place, &format!("/clients/{id}/presence"));
    answer["since"].as_u64().unwrap_or_else(|| panic!("{answer}"))
}

#[test]
fn connect_timestamps_match_the_wall_clock_even_after_full_restarts() {
    let mut cluster = Cluster::beside_others();
    let mut before_stops = None;
    for round in 0..3 {
        let id = format!("device-{round}");
        let before = now_ms();
        let device = cluster.connect(round, &id);
        let after = now_ms();
        for place in 0..3 {
            let since = since(&cluster, place, &id);
            let is_right = (before - OFF_MS_MAX..=after + OFF_MS_MAX).contains(&since);
            assert!(is_right, "round {round}: {since} is told of a connect between {before} and {after}");
        }

        device.disconnect().unwrap();
        cluster.wait_online(&[0, 1, 2], &id, false, cluster.offline_within());

        let ended = since(&cluster, 0, &id);
        let (first, told) = before_stops.get_or_insert_with(|| (id.clone(), ended)).clone();
        assert_eq!(since(&cluster, 1, &first), told, "what is past stays where it was");

        for node in &mut cluster.nodes {
            node.kill();
        }

        cluster.start_all();
    }
}
