//! Compares the rate at which a backlog is written with that of `pgbench`, for the same rows, batches and connections.

use super::publisher::{PUBLISHERS, publish_all};
use super::{RECOVERY, RULE, TABLE, cluster_options, full_size, sink_at};
use crate::integration::{await_sink, connect, start};
use crate::rules::put_rule as put;
use rollcall_test_servers::{Postgres, PostgresOptions};
use std::time::Instant;

/// The sink's default.
const BATCH_ROWS: u64 = 2_000;
const RATIO_MIN: f64 = 0.5;

#[test]
fn a_backlog_is_written_at_half_the_rate_of_pgbench() {
    let options = PostgresOptions { settings: vec!["fsync = on".to_owned()], ..PostgresOptions::default() };
    let Some(server) = Postgres::start("the speed of the PostgreSQL sink", &options) else { return };
    server.query(TABLE);
    let mut cluster = start(cluster_options());
    let count = full_size().unwrap_or(50 * PUBLISHERS);
    let mut sink = sink_at(&server.address(), "readings");
    sink["enabled"] = false.into();
    connect(&cluster, "readings", RULE, &sink);
    publish_all(&mut cluster, count, |_, _| {});

    sink["enabled"] = true.into();
    server.admin_query("CHECKPOINT");
    let began = Instant::now();
    put(&cluster, "sinks/readings", &sink);
    await_sink(&cluster, "readings", RECOVERY, |status| status["delivered"] == count);
    let rate = count as f64 / began.elapsed().as_secs_f64();
    assert_eq!(server.query("SELECT count(*) FROM readings").trim(), count.to_string());

    let streams: u64 = server.query("SELECT count(*) FROM rollcall_positions").trim().parse().unwrap();
    let batches: u64 = server.query("SELECT count(DISTINCT xmin::text) FROM readings").trim().parse().unwrap();
    // Otherwise the nodes would take CPU time from pgbench.
    drop(cluster);
    let reference = pgbench_rate(&server, streams, count);
    println!(
        "{count} rows, {batches} batches, {streams} streams: sink {rate:.0}/s, pgbench {reference:.0}/s, ratio {:.2}",
        rate / reference
    );
    // A small run measures only how soon the sink starts.
    assert!(full_size().is_none() || rate >= RATIO_MIN * reference);
}

fn pgbench_rate(server: &Postgres, connections: u64, rows: u64) -> f64 {
    let values = server.query(&format!(
        "SELECT string_agg(format('(%L,%L,%L,%L)', timestamp, clientid, n, temp), ',')
         FROM (TABLE readings LIMIT {BATCH_ROWS}) batch; TRUNCATE readings"
    ));

    server.admin_query("CHECKPOINT");
    let script = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(script.path(), format!("INSERT INTO readings VALUES {values};")).unwrap();

    let transactions = rows.div_ceil(BATCH_ROWS * connections);
    let mut pgbench = server.client("pgbench");
    pgbench.args([format!("--client={connections}"), format!("--transactions={transactions}")]);

    let output = pgbench.args(["--no-vacuum", "--jobs=2", "--file"]).arg(script.path()).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let report = String::from_utf8(output.stdout).unwrap();
    let per_second: f64 = report.split_once("tps = ").unwrap().1.split(' ').next().unwrap().parse().unwrap();
    per_second * BATCH_ROWS as f64
}
