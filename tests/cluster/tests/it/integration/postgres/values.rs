//! A value that reaches no column shows in the sink's test, its status and an alarm.

use super::{RECOVERY, await_alarm, await_result, sink_at};
use crate::common::{cli, outcome};
use crate::integration::{await_sink, connect, status::run};
use rollcall_test_cluster::{Cluster, Options, config::ADMIN};
use rollcall_test_servers::{Postgres, PostgresOptions};

#[test]
fn a_renamed_column_is_reported() {
    let Some(server) = Postgres::start("discarded values", &PostgresOptions::default()) else { return };
    let cluster = Cluster::start(Options { nodes: 1, replicas: 1, ..Options::beside_others() });
    server.query("CREATE TABLE versions (topic text, firmware text)");
    connect(&cluster, "db", r#"SELECT topic, payload AS firmware FROM "in""#, &sink_at(&server.address(), "versions"));
    let url = format!("mqtt://{}", cluster.nodes[0].addresses.mqtt);
    let test = || outcome(cli(&cluster, (0, ADMIN), &["sinks", "test", "db"]).output());
    run(&cluster, 0, &["pub", "in", "1.10", "--url", &url]);
    await_result(&server, "TABLE versions", "in|1.10");
    assert!(!test().1.contains("warning"));

    server.query("ALTER TABLE versions RENAME firmware TO version");
    let (code, text) = test();
    assert!(code == Some(0) && text.contains("warning: no column takes the output \"firmware\""), "{text}");
    run(&cluster, 0, &["pub", "in", "1.11", "--url", &url]);
    let status = await_sink(&cluster, "db", RECOVERY, |status| status["incomplete_rows"] == 1 && status["dead"] == 1);
    assert_eq!(server.query("SELECT count(*) FROM versions"), "1");
    assert!(status["problems"].to_string().contains("firmware"), "{status}");
    assert!(await_alarm(&cluster, "sink_discarding_values", "db").contains("firmware"));
}
