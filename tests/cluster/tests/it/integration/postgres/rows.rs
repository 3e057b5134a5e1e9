//! Numbered messages give one row each, through failures of the database, the link and the nodes.

use super::publisher::{PUBLISHERS, await_acknowledged, publish_all};
use super::{COMMIT_REPLY, RECOVERY, RULE, TABLE, await_result, cluster_options, full_size, proxy_to, sink_at};
use crate::integration::{await_sink, connect, inbox_leader, start, status::run};
use rollcall_test_cluster::{Cluster, Options, deadline};
use rollcall_test_servers::{PgBouncer, Postgres, PostgresOptions};
use std::sync::atomic::Ordering;

const ROWS_DEFAULT: u64 = 6_000;
const PHASES: u64 = 5;

/// Both sinks see the same faults. The one behind PgBouncer gets the messages of a quarter of the publishers.
#[test]
fn each_message_is_one_row_through_faults_a_pooler_and_a_restore() {
    let Some(mut server) = Postgres::start("exactly one row per message", &PostgresOptions::default()) else { return };
    let Some(pooler) = PgBouncer::start("exactly one row per message", &server) else { return };
    server.query(&format!("{TABLE}; CREATE TABLE pooled (LIKE readings)"));
    let mut cluster = start(cluster_options());
    let count = full_size().unwrap_or(ROWS_DEFAULT);
    let links = [server.address(), pooler.address()].map(proxy_to);
    connect(&cluster, "readings", RULE, &sink_at(&links[0].address.to_string(), "readings"));
    let quarter = format!("{RULE} WHERE clientid LIKE 'device-_'");
    connect(&cluster, "pooled", &quarter, &sink_at(&links[1].address.to_string(), "pooled"));

    publish_all(&mut cluster, count, |cluster, pace| {
        // Returns early in the phase, so that its fault hits messages in flight.
        let begin = |phase: u64| {
            pace.allowed.store(count / PUBLISHERS * (phase + 1) / PHASES, Ordering::SeqCst);
            await_acknowledged(pace, count * (10 * phase + 1) / (10 * PHASES));
        };
        links.iter().for_each(|link| link.cut_at_response(COMMIT_REPLY));
        begin(0);
        deadline::until("a commit's reply is lost on each link", RECOVERY, || {
            if links.iter().all(|link| link.has_cut()) { Ok(()) } else { Err(String::new()) }
        });
        begin(1);
        server.crash();
        server.restart();

        let leader = inbox_leader(cluster);
        begin(2);
        cluster.nodes[leader].pause();
        let paused_at = server.query("SELECT now()");
        begin(3);
        let streams = "rollcall_positions WHERE stream LIKE '%/readings/%'";
        await_result(&server, &format!("SELECT bool_and(updated_at > '{}') FROM {streams}", paused_at.trim()), "t");
        cluster.nodes[leader].resume();
        cluster.wait_ready();

        let leader = inbox_leader(cluster);
        begin(4);
        cluster.nodes[leader].kill();
        cluster.start_all();
    });
    assert_rows(&cluster, &server, count);

    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup").display().to_string();
    run(&cluster, 0, &["backup", "--output", &backup]);
    drop(cluster);
    server.query("TRUNCATE readings, pooled");
    let mut restored = Cluster::awaiting_restore(Options { nodes: 1, replicas: 1, ..cluster_options() });
    run(&restored, 0, &["restore", &backup]);
    restored.wait_ready();
    publish_all(&mut restored, PUBLISHERS, |_, _| {});
    assert_rows(&restored, &server, PUBLISHERS);
}

#[track_caller]
fn assert_rows(cluster: &Cluster, server: &Postgres, messages: u64) {
    for (name, expected) in [("readings", messages), ("pooled", messages / 4)] {
        let status = await_sink(cluster, name, RECOVERY, |status| status["pending"] == 0);
        let counts = server.query(&format!("SELECT count(*), count(DISTINCT n) FROM {name}"));
        assert_eq!(counts.trim(), format!("{expected}|{expected}"), "{name}: {status}");
        assert_eq!(status["delivered"], expected, "{name}: {status}");
        println!("{name}: {expected} messages, {expected} rows, no duplicate");
    }
}
