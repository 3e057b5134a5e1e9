//! What `/metrics` tells of a real cluster while clients come, ask, publish and go, and while a node dies: values, and not only
//! names. Those of limits, drops and relays are read where these are provoked.

use crate::common::total;
use rollcall_test_cluster::mqtt::{Arrival, Connection, Refused, Version, user_connect};
use rollcall_test_cluster::{Cluster, deadline};
use std::collections::BTreeSet;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(10);
/// Histograms take their samples in every few seconds.
const TOLD_WITHIN: Duration = Duration::from_secs(20);
/// Messages at each QoS.
const MESSAGES: u32 = 7;
const QUESTIONS: u32 = 25;

/// Waits until a node tells exactly this.
fn tells(cluster: &Cluster, place: usize, name: &str, labels: &str, wanted: f64) {
    deadline::until(&format!("n{}: {name}{{{labels}}} is {wanted}", place + 1), SOON, || {
        let found = total(cluster, place, name, labels);
        if (found - wanted).abs() < f64::EPSILON { Ok(()) } else { Err(format!("it is {found}")) }
    });
}

fn connections_are_told_by_how_they_came_and_went(cluster: &Cluster) {
    let mut staying: Vec<_> = (0..3).map(|n| cluster.connect(0, &format!("staying-{n}"))).collect();
    let leaving = cluster.connect(0, "leaving");
    let lost = cluster.connect(0, "lost");
    let moving = cluster.connect(0, "moving");
    tells(cluster, 0, "rollcall_sessions_online", "", 6.0);
    tells(cluster, 1, "rollcall_sessions_online", "", 0.0);

    leaving.disconnect().unwrap();
    drop(lost);
    let there = cluster.connect(1, "moving");
    tells(cluster, 0, "rollcall_sessions_online", "", 3.0);
    tells(cluster, 1, "rollcall_sessions_online", "", 1.0);
    for reason in ["normal", "connection_lost", "takeovered"] {
        tells(cluster, 0, "rollcall_disconnects_total", &format!("reason=\"{reason}\""), 1.0);
    }
    tells(cluster, 0, "rollcall_disconnects_total", "", 3.0);

    let wrong = user_connect(Version::V5, "unknown").password("wrong");
    let refused = Connection::connect(cluster.nodes[0].addresses.mqtt, &wrong).map(|_| ());
    assert!(matches!(refused, Err(Refused::Code(0x80..))), "{refused:?}");
    tells(cluster, 0, "rollcall_connects_total", "result=\"accepted\"", 6.0);
    tells(cluster, 0, "rollcall_connects_total", "result=\"bad_credentials\"", 1.0);

    // Sockets and records agree once nothing is on its way.
    for place in 0..3 {
        tells(cluster, place, "rollcall_presence_mismatch", "", 0.0);
    }
    staying.iter_mut().for_each(|client| client.ping().unwrap());
    drop((moving, there));
}

fn questions_messages_and_what_is_stored_for_them_are_counted(cluster: &Cluster) {
    let mut publisher = cluster.connect(0, "publisher");
    let mut subscriber = cluster.connect(1, "subscriber");
    subscriber.subscribe_at("counted", 2).unwrap();

    for qos in 0..3 {
        for number in 0..MESSAGES {
            let id = u16::try_from(number + 1).unwrap();
            publisher.send_publish("counted", b"x", qos, id).unwrap();

            let mut waiting = BTreeSet::new();
            if qos > 0 {
                waiting.insert(id);
            }

            while !waiting.is_empty() {
                let Arrival::Packet(packet) = publisher.next(SOON) else {
                    panic!("message {number} is not acknowledged")
                };
                publisher.settle(&packet, &mut waiting);
            }
        }
    }

    for qos in 0..3 {
        let label = format!("qos=\"{qos}\"");
        tells(cluster, 0, "rollcall_messages_received_total", &label, f64::from(MESSAGES));
        tells(cluster, 1, "rollcall_messages_sent_total", &label, f64::from(MESSAGES));
        tells(cluster, 1, "rollcall_messages_received_total", &label, 0.0);
    }

    let before = total(cluster, 2, "rollcall_read_points_total", "");
    let shared_before = total(cluster, 2, "rollcall_reads_per_read_point_sum", "");
    for _ in 0..QUESTIONS {
        assert!(cluster.ask(2, "subscriber").unwrap().online);
    }
    // One after the other, each needs a read point of its own.
    deadline::until("read points are told", TOLD_WITHIN, || {
        let points = total(cluster, 2, "rollcall_read_points_total", "") - before;
        let questions = total(cluster, 2, "rollcall_reads_per_read_point_sum", "") - shared_before;
        let wanted = f64::from(QUESTIONS);
        if points >= wanted && questions >= wanted { Ok(()) } else { Err(format!("{points} for {questions}")) }
    });

    // Every claim was committed by the leader of its partition, whichever node that is, and synced by each node.
    let commits = [("rollcall_raft_commit_seconds", &[0, 1, 2][..])];
    let syncs = [0, 1, 2].map(|place| ("rollcall_storage_sync_seconds", [place]));
    for (name, places) in commits.into_iter().chain(syncs.iter().map(|(name, place)| (*name, &place[..]))) {
        deadline::until(&format!("{name} has samples at {places:?}"), TOLD_WITHIN, || {
            let sum =
                |part: &str| places.iter().map(|place| total(cluster, *place, &format!("{name}_{part}"), "")).sum();
            let count: f64 = sum("count");
            let seconds: f64 = sum("sum");
            let mean = seconds / count;
            if count > 0.0 && mean > 0.0 && mean < 5.0 { Ok(()) } else { Err(format!("{seconds} s of {count}")) }
        });
    }
}

fn leases_and_fences_are_told(cluster: &mut Cluster) {
    for place in 0..3 {
        let left = total(cluster, place, "rollcall_lease_remaining_seconds", "");
        assert!(left > 0.0 && left <= cluster.lease().as_secs_f64(), "n{}: {left} s of its lease", place + 1);
    }

    let partitions = 3.0;
    let fences = |cluster: &Cluster, places: &[usize]| -> f64 {
        places.iter().map(|place| total(cluster, *place, "rollcall_fences_total", "")).sum()
    };

    let survivors = [0, 1];
    let before = fences(cluster, &survivors);
    cluster.nodes[2].kill();
    deadline::until("each partition has fenced the dead node", cluster.offline_within() + SOON, || {
        let since = fences(cluster, &survivors) - before;
        if since >= partitions { Ok(()) } else { Err(format!("{since} fences")) }
    });
}

/// The first counts all connections since the start, and the last kills a node.
#[test]
fn metrics_reflect_cluster_activity() {
    let mut cluster = Cluster::beside_others();
    connections_are_told_by_how_they_came_and_went(&cluster);
    questions_messages_and_what_is_stored_for_them_are_counted(&cluster);
    leases_and_fences_are_told(&mut cluster);
}
