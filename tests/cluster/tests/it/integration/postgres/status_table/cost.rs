//! Measures the period of the comparison and its load on the database, while nothing is wrong.
//!
//! `ROLLCALL_FLEET_RECORDS` clients connect once. Rows of retired devices fill the table up to `ROLLCALL_FLEET_ROWS`.

use super::create_table;
use crate::fleet::{
    alerts::many_records::{CONNECTIONS_MAX, visit},
    scale, usage,
};
use crate::integration::{
    await_sink,
    postgres::{RECOVERY, await_result},
};
use rollcall_test_cluster::{Cluster, Options, deadline, open_files};
use rollcall_test_servers::{Postgres, PostgresOptions};
use std::time::{Duration, Instant};

/// The manual's pace and pause.
const ROWS_PER_SECOND_MAX: f64 = 5_000.0;
const PAUSE: Duration = Duration::from_secs(8);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
const COUNTERS: &str = "\
SELECT json_build_array(sum(rows) FILTER (WHERE query LIKE 'SELECT e.n, %'), \
sum(rows) FILTER (WHERE query LIKE '% AS fingerprint FROM %'), sum(total_plan_time + total_exec_time), \
sum(shared_blks_hit + shared_blks_read), sum(wal_bytes)) FROM pg_stat_statements WHERE query NOT LIKE '%pg_stat%'";

fn counters(server: &Postgres) -> [f64; 5] {
    serde_json::from_str::<[Option<f64>; 5]>(&server.admin_query(COUNTERS)).unwrap().map(Option::unwrap_or_default)
}

/// Returns the counters once this many rows were looked up.
fn await_lookups(server: &Postgres, lookups: f64, limit: Duration) -> [f64; 5] {
    let mut sampled = Instant::now();
    deadline::until("the rows are compared", limit, || {
        (sampled.elapsed() >= SAMPLE_INTERVAL).then(|| sampled = Instant::now()).ok_or("too few lookups")?;
        Some(counters(server)).filter(|now| now[0] >= lookups).ok_or_else(|| "too few lookups".to_owned())
    })
}

#[test]
fn comparing_a_correct_table_is_paced_and_writes_no_row() {
    if !rollcall_test_platforms::linux_provides("/proc") {
        return;
    }

    let settings = ["shared_preload_libraries=pg_stat_statements", "pg_stat_statements.track_planning=on"];
    let options = PostgresOptions { settings: settings.map(str::to_owned).into(), ..PostgresOptions::default() };
    let Some(server) = Postgres::start("the cost of a status table", &options) else { return };
    server.admin_query("CREATE EXTENSION pg_stat_statements");

    let records = scale("RECORDS").unwrap_or(60) as usize;
    let rows = (scale("ROWS").unwrap_or(2_500) as usize).max(records);
    assert!(open_files::raised() > records.min(CONNECTIONS_MAX), "the limit of open files is too low");

    let server_defaults = scale("RECORDS").is_some();
    let cluster = &Cluster::start(Options { nodes: 1, replicas: 1, server_defaults, ..Options::beside_others() });
    create_table(cluster, &server);
    server.query(&format!(
        "INSERT INTO device_status SELECT 'VIN' || lpad((n % {records})::text, 7, '0') || '-' || n, false, now(), 'normal' \
         FROM generate_series({records} + 1, {rows}) n"
    ));

    for first in (0..records).step_by(CONNECTIONS_MAX) {
        visit(cluster, "VIN", first, CONNECTIONS_MAX.min(records - first));
    }

    await_result(&server, "SELECT count(*) FROM device_status WHERE NOT online", &rows.to_string());
    server.query("VACUUM ANALYZE device_status");

    let row_versions = || server.query("SELECT sum(xmin::text::bigint) FROM device_status");
    let versions = row_versions();

    // Between two moments in the same phase, every record is looked up once.
    let shortest = Duration::from_secs_f64(records as f64 / ROWS_PER_SECOND_MAX);
    let before = await_lookups(&server, counters(&server)[0] + 1.0, RECOVERY);
    let began = Instant::now();

    let cpu_ms = usage::cpu_ms(cluster);
    let after = await_lookups(&server, before[0] + records as f64, RECOVERY + shortest * 3);
    let period = began.elapsed();
    let node_ms = (usage::cpu_ms(cluster) - cpu_ms) as f64;
    let [lookups, scanned, busy_ms, buffers, wal] =
        [0, 1, 2, 3, 4].map(|at| (after[at] - before[at]) / period.as_secs_f64());

    println!("{records} records, {rows} rows: a period of {period:.1?}, including a pause of {PAUSE:?}");
    println!(
        "each second: {lookups:.0} lookups, {scanned:.0} scanned rows, {buffers:.0} buffers, {wal:.0} bytes of WAL"
    );

    let node = node_ms / period.as_secs_f64() / 10.0;
    println!("statements keep the database busy for {:.1} % of a core; the node uses {node:.1} %", busy_ms / 10.0);
    assert!(period >= shortest && scanned <= ROWS_PER_SECOND_MAX * 1.1);

    let status = await_sink(cluster, "status-table", RECOVERY, |status| status["pending"] == 0);
    assert!(status["repaired_rows"] == 0 && row_versions() == versions, "{status}");
}
