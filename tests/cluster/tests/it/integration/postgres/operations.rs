//! What operators do to a PostgreSQL sink neither repeats nor drops a row.

use super::{COMMIT_REPLY, RECOVERY, RULE, TABLE, await_result, proxy_to, sink_at};
use crate::integration::{await_sink, connect, examples, get, start, status::run};
use crate::rules::{api, client::Client, put_rule as put};
use rollcall_test_cluster::mqtt::{Publish, properties};
use rollcall_test_cluster::{Cluster, Options, deadline};
use rollcall_test_servers::{PASSWORD, Postgres, PostgresOptions};
use serde_json::{Value, json};

fn the_example_of_the_manual_works(cluster: &Cluster, server: &Postgres) {
    server.query(&examples::block("postgres.md", "CREATE TABLE"));
    let commands = examples::block("postgres.md", "sinks set").replace("change-me-three", PASSWORD);
    examples::run(cluster, &commands, "127.0.0.1:5432", &server.address());
    await_result(
        server,
        "SELECT device, celsius, time BETWEEN now() - interval '1h' AND now() FROM temperatures",
        "boiler|21.5|t",
    );

    let mut sink = sink_at(&server.address(), "temperatures");
    sink["columns"] = json!({"celsius": "Celsius", "device": "clientid", "time": "ts"});
    let saved = api(cluster, 0, "PUT", "sinks/temperatures", &sink).text();
    assert!(saved.contains(r#"has no output \"ts\""#), "{saved}");
}

fn a_retry_evaluates_the_corrected_rule(cluster: &Cluster, server: &Postgres) {
    server.query("CREATE TABLE parts (clientid text, n int CHECK (n <> 10))");
    let link = proxy_to(server.address());
    let sql = |n: &str| format!("FOREACH payload DO clientid, {n} AS n FROM 'parts'");
    connect(cluster, "parts", &sql("10 div item"), &sink_at(&link.address.to_string(), "parts"));
    let mut device = Client::clean(cluster, 0, "press");
    // The rule fails for 0, and the database rejects the output for 1.
    for payload in ["[0,0,0]", "[0,1,2]"] {
        device.publish(Publish::new("parts", payload).at(1, 1));
    }
    await_sink(cluster, "parts", RECOVERY, |status| status["dead"] == 3 && status["delivered"] == 1);
    let retried = api(cluster, 0, "POST", "sinks/parts/dead-letters/retry", &Value::Null).text();
    assert!(retried.contains("division by zero"), "{retried}");
    await_sink(cluster, "parts", RECOVERY, |status| status["dead"] == 3 && status["pending"] == 0);

    put(cluster, "rules/parts", &json!({"sql": sql("100 + item"), "sinks": ["parts"]}));
    link.cut_at_response(COMMIT_REPLY);
    run(cluster, 0, &["sinks", "retry-dead-letters", "parts"]);
    await_sink(cluster, "parts", RECOVERY, |status| status["accepted"] == 6 && status["delivered"] == 6);
    assert!(link.has_cut());
    await_result(
        server,
        "SELECT clientid, array_agg(n ORDER BY n) FROM parts GROUP BY 1",
        "press|{5,100,100,100,100,101}",
    );
}

#[test]
fn retries_skips_and_a_recreated_sink_write_each_row_once() {
    let Some(server) = Postgres::start("operating a PostgreSQL sink", &PostgresOptions::default()) else { return };
    server.query(&format!("{TABLE}; ALTER TABLE readings ADD CONSTRAINT positive CHECK (n > 0)"));

    let cluster = &start(Options { nodes: 1, replicas: 1, ..Options::beside_others() });
    the_example_of_the_manual_works(cluster, &server);
    a_retry_evaluates_the_corrected_rule(cluster, &server);

    let link = proxy_to(server.address());
    let sink = sink_at(&link.address.to_string(), "readings");
    connect(cluster, "db", RULE, &sink);
    let mut device = Client::clean(cluster, 0, "device");

    // These are the properties of a rule's output, whose `clientid` would count.
    let marks =
        [[properties::PAYLOAD_FORMAT, 1, properties::CONTENT_TYPE, 0, 16].as_slice(), b"application/json"].concat();
    let mut publish = |n: u64| {
        device
            .publish(Publish::new("readings", json!({"n": n, "clientid": "forged"}).to_string()).with(&marks).at(1, 1));
    };

    link.cut_at_response(COMMIT_REPLY);
    (0..2).for_each(&mut publish);
    await_sink(cluster, "db", RECOVERY, |status| status["dead"] == 1 && status["delivered"] == 1);
    assert!(link.has_cut() && get(cluster, 0, "sinks/db/dead-letters").to_string().contains("positive"));

    server.query("ALTER TABLE readings DROP CONSTRAINT positive; ALTER TABLE readings RENAME TO hidden");
    (2..4).for_each(&mut publish);
    let blocking = deadline::until("the missing table blocks a record", RECOVERY, || {
        let first = get(cluster, 0, "sinks/db/blocking-records")["blocking_records"][0].clone();
        if first["error"].to_string().contains("does not exist") { Ok(first) } else { Err(first.to_string()) }
    });
    run(cluster, 0, &["sinks", "skip", "db", blocking["position"].as_str().unwrap()]);
    server.query("ALTER TABLE hidden RENAME TO readings");
    run(cluster, 0, &["sinks", "retry-dead-letters", "db"]);
    await_sink(cluster, "db", RECOVERY, |status| status["dead"] == 0 && status["pending"] == 0);

    for path in ["rules/db", "sinks/db"] {
        assert!(api(cluster, 0, "DELETE", path, &Value::Null).status < 300);
    }
    put(cluster, "sinks/db", &sink);
    put(cluster, "rules/db", &json!({"sql": RULE, "dialect": "emqx", "sinks": ["db"]}));
    publish(4);
    await_result(&server, "SELECT clientid, array_agg(n ORDER BY n) FROM readings GROUP BY 1", "device|{0,1,2,3,4}");
}
