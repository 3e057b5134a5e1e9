//! The table is created through PgBouncer under the fleet benchmark, and faults interrupt its load.
//! `ROLLCALL_FLEET_DEVICES` sets the size.

use super::await_equal;
use crate::fleet::{
    bench::{Bench, CONNECTED},
    scale,
};
use crate::integration::{await_sink, postgres::RECOVERY, status::run};
use rollcall_test_cluster::{Cluster, Options, config::ADMIN, deadline};
use rollcall_test_servers::{DATABASE, PASSWORD, PgBouncer, Postgres, PostgresOptions, USERNAME};
use std::time::Instant;

const TEST: &str = "the status table of a fleet";
const MESSAGES_PER_SECOND_MAX: u64 = 200;

fn busiest_leader(cluster: &Cluster) -> usize {
    (0..cluster.nodes.len()).max_by_key(|place| cluster.led_by(*place).unwrap_or_default().len()).unwrap()
}

#[test]
fn after_the_fleet_benchmark_with_faults_the_table_equals_the_status_query() {
    let Some(mut server) = Postgres::start(TEST, &PostgresOptions::default()) else { return };
    let Some(mut pooler) = PgBouncer::start(TEST, &server) else { return };
    let devices = scale("DEVICES").unwrap_or(60);
    let is_scaled = scale("DEVICES").is_some();
    let mut cluster = Cluster::start(Options { server_defaults: is_scaled, ..Options::beside_others() });
    // These have no later event, so only the load can add them.
    (0..20).for_each(|number| drop(cluster.connect(0, &format!("parked-{number}"))));
    let interval_ms = (devices * 1_000 / MESSAGES_PER_SECOND_MAX).max(2_000);
    let users = if is_scaled { "--keep" } else { "--keep --shared-user" };
    let flags = format!("--devices {devices} --interval {interval_ms}ms --connect-rate 400 --duration 900s {users}");
    let mut bench = Bench::start(&cluster, ADMIN, &flags);
    bench.wait_for(CONNECTED);

    let url = format!("postgres://{USERNAME}:{PASSWORD}@{}/{DATABASE}", pooler.address());
    run(&cluster, 0, &["sinks", "status-table", &url, "--no-wait"]);
    server.crash();
    let status = await_sink(&cluster, "status-table", RECOVERY, |status| status["accepted"] != 0);
    println!("killing a node at {status}");
    let killed = busiest_leader(&cluster);
    let _lost = deadline::until("the node accepts a client", RECOVERY, || cluster.try_connect(killed, "lost"));
    cluster.nodes[killed].kill();
    server.restart();
    cluster.wait_online(&[(killed + 1) % cluster.nodes.len()], "lost", false, RECOVERY);
    cluster.start_all();

    let paused = busiest_leader(&cluster);
    let _witness = deadline::until("the node accepts a client", RECOVERY, || cluster.try_connect(paused, "witness"));
    cluster.nodes[paused].pause();
    pooler.restart();
    cluster.wait_online(&[(paused + 1) % cluster.nodes.len()], "witness", false, RECOVERY);
    cluster.nodes[paused].resume();
    cluster.wait_ready();
    let online = await_equal(&cluster, &server, |online| online.len() as u64 >= devices * 95 / 100);
    println!("after the faults, the table equals the query with {online} clients online");

    bench.interrupt();
    bench.assert_passes();
    let ended = Instant::now();
    await_equal(&cluster, &server, <[String]>::is_empty);
    let rows: u64 = server.query("SELECT count(*) FROM device_status").trim().parse().unwrap();
    let status = await_sink(&cluster, "status-table", RECOVERY, |status| status["pending"] == 0);
    assert!(rows > devices + 20 && status["dead"] == 0, "{rows} rows, {status}");
    println!("{devices} devices: all {rows} rows equal the query {:.1?} after the benchmark", ended.elapsed());
}
