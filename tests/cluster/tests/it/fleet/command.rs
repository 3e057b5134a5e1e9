//! `rollcall bench fleet` itself: it detects faults, rejects bad input, and deletes exactly what it has created.

use super::{
    bench::{Bench, CONNECTED},
    default_cluster, manage,
};
use crate::common::{call, next_publish, parsed};
use rollcall_test_cluster::{
    Cluster,
    cluster::READY_WITHIN,
    config::{ADMIN, USER},
    deadline::until,
    mqtt::{Version, user_connect},
};
use serde_json::Value;

fn stored(cluster: &Cluster) -> Vec<Value> {
    let names = |(collection, key): (&str, &str)| {
        let page = parsed(&call(cluster, (0, ADMIN), "GET", collection, &Value::Null));
        page[collection].as_array().unwrap().iter().map(|item| item[key].clone()).collect::<Vec<_>>()
    };
    [("users", "username"), ("sessions", "client_id"), ("retained", "topic")].into_iter().flat_map(names).collect()
}

#[test]
fn bench_fleet_detects_lost_messages_and_deletes_only_its_own_data() {
    let cluster = default_cluster(1);
    manage(&cluster, &["users", "set", "bench-fleet-other", "--new-password", "another password"]);
    let mut other = cluster.connect_as(0, &user_connect(Version::V311, "bench-fleet-other").persistent(false));
    other.publish_acknowledged("bench-fleet/other", b"kept", true).unwrap();
    let before = stored(&cluster);

    let small = "--devices 21 --interval 300ms --duration 1s";
    let own_users = Bench::start(&cluster, ADMIN, &format!("{small} --processes 2 --mqtt-version 5"));
    let shared_user = Bench::start(&cluster, USER, &format!("{small} --shared-user"));
    for bench in [own_users, shared_user] {
        assert_eq!(bench.assert_passes()["online"], 20);
    }
    let audit = call(&cluster, (0, ADMIN), "GET", "audit", &Value::Null).text();
    assert_eq!(audit.matches("delete_user").count(), 1, "{audit}");
    for (account, flags, message) in [(USER, small, "403: "), ((ADMIN.0, "wrong"), small, "401: ")] {
        let rejected = Bench::start(&cluster, account, flags).finish();
        assert!(rejected.code == Some(1) && rejected.stderr.contains(message), "{}", rejected.stderr);
    }
    deleted_sessions_fail_the_verdict(&cluster);

    until("only the earlier data remains", READY_WITHIN, || match stored(&cluster) {
        now if now == before => Ok(()),
        now => Err(format!("{now:?}")),
    });
}

#[test]
fn a_fleet_that_exceeds_the_capacity_of_a_node_leaves_no_data() {
    let mut cluster = default_cluster(1);
    cluster.nodes[0].kill();
    cluster.nodes[0].limit_open_files(512);
    cluster.start_all();

    let before = stored(&cluster);
    let failed = Bench::start(&cluster, USER, "--devices 400 --shared-user --offline-percent 0 --timeout 1s").finish();
    assert!(failed.report["not_connected"]["count"].as_u64() > Some(0));
    assert!(!failed.stderr.contains("--clean-up"), "{}", failed.stderr);

    until("only the earlier data remains", READY_WITHIN, || match stored(&cluster) {
        now if now == before => Ok(()),
        now => Err(format!("{now:?}")),
    });
}

fn deleted_sessions_fail_the_verdict(cluster: &Cluster) {
    let mut bench =
        Bench::start(cluster, ADMIN, "--devices 2 --offline-percent 50 --interval 50ms --timeout 5s --keep");
    let first_line = bench.wait_for("starting");
    let run = first_line.split(' ').nth(2).unwrap().trim_end_matches(':');

    bench.wait_for(CONNECTED);
    manage(cluster, &["sessions", "remove", &format!("bench-fleet-{run}-backend")]);
    manage(cluster, &["sessions", "remove", &format!("bench-fleet-{run}-0")]);

    // A device sends a number only after the previous one was acknowledged.
    let mut observer = cluster.connect(0, "observer");
    observer.subscribe_at(&format!("bench-fleet/{run}/data/0"), 0).unwrap();
    for _ in 0..3 {
        next_publish(&mut observer, READY_WITHIN);
    }

    bench.interrupt();

    let failed = bench.finish();
    assert_eq!((failed.code, failed.report["passed"].as_bool()), (Some(1), Some(false)));
    assert_eq!(failed.report["sessions_lost"]["count"], 1);
    assert!(failed.report["lost"]["count"].as_u64() > Some(0));
    assert!(failed.report["wrong_status_topic"]["count"].as_u64() > Some(0));
    assert_eq!(Bench::start(cluster, ADMIN, &format!("--clean-up {run}")).finish().code, Some(0));
}
