//! Logins, TLS, privileges and the number of connections.

use super::{Target, config, numbers};
use crate::batches::{PROMPTLY, WRONG_PASSWORD, assert_unusable, context, identity, send, send_with_retries};
use futures_util::future::join_all;
use rollcall_connectors::{Context, postgres};
use rollcall_postgres::{Pool, Sizing};
use rollcall_test_servers::{DATABASE, PASSWORD, PgBouncer, PostgresOptions, free_port};
use serde_json::json;

#[tokio::test]
async fn a_sink_needs_few_privileges_and_connections_and_explains_failures() {
    let tls = identity();
    let hba = vec!["hostssl all writer 127.0.0.1/32 md5".to_owned(), "host all writer 127.0.0.1/32 reject".to_owned()];
    let options = PostgresOptions { tls: Some(tls.clone()), hba, ..PostgresOptions::default() };
    let Some(mut target) = Target::start(&options) else { return };

    target.sql("CREATE SCHEMA iot; CREATE TABLE iot.data (n int, topic text)");
    target.server.admin_query(&format!(
        "CREATE ROLE reader LOGIN PASSWORD '{PASSWORD}'; ALTER ROLE reader SET default_transaction_read_only = on;
         SET password_encryption = md5; CREATE ROLE writer LOGIN PASSWORD '{PASSWORD}';
         GRANT USAGE ON SCHEMA iot TO writer, reader"
    ));

    each_failure_names_its_cause(&target, &tls.certificate).await;
    a_user_with_only_insert_gets_the_statements_for_the_position_table(&target, &tls.certificate).await;
    many_sinks_share_connections_and_survive_a_restart(&mut target).await;
}

#[tokio::test]
async fn a_sink_follows_the_writable_host() {
    let [Some(mut first), Some(mut second)] = [(); 2].map(|()| Target::start(&PostgresOptions::default())) else {
        return;
    };

    let set_read_only = |target: &mut Target, value: bool| {
        target.server.admin_query(&format!("ALTER SYSTEM SET default_transaction_read_only = {value}"));
        target.server.restart();
    };

    for target in [&first, &second] {
        target.sql("CREATE TABLE data (n int)");
    }

    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let hosts = format!("{},{},{}", silent.local_addr().unwrap(), first.address, second.address);
    let mut sink = first.sink("data", json!({"url": format!("postgres://{hosts}/{DATABASE}")}));
    set_read_only(&mut first, true);
    assert_eq!(send_with_retries(&mut *sink, &numbers([1])).await, []);

    silent.set_nonblocking(true).unwrap();
    let attempts = || silent.incoming().map_while(Result::ok).count();
    assert!(attempts() > 0);

    set_read_only(&mut first, false);
    set_read_only(&mut second, true);
    assert_eq!(send_with_retries(&mut *sink, &numbers([2])).await, []);
    assert_eq!([first.numbers("data"), second.numbers("data")], ["2", "1"]);

    drop(sink);
    for (wanted, expected) in [("read-only", Some("1")), ("prefer-standby", Some("2")), ("standby", None)] {
        let config =
            config(&format!("{},{}", first.address, second.address), &format!("target_session_attrs={wanted}"));
        let rows =
            Pool::new(1, Sizing::Logins, move || Ok(config.clone())).query(&["TABLE data".into()], PROMPTLY).await;
        assert_eq!(rows.as_ref().ok().and_then(|rows| rows[0].get(0, "n")), expected, "{wanted}");
    }

    // A pooler accepts logins without its database.
    let Some(pooler) = PgBouncer::start("a host list with a pooler", &second.server) else { return };
    let hosts = format!("{},{},{}", silent.local_addr().unwrap(), pooler.address(), first.address);
    let config = config(&hosts, "connect_timeout=2");
    let pool = Pool::new(2, Sizing::Logins, move || Ok(config.clone()));
    let _busy = pool.acquire(PROMPTLY).await.unwrap();
    assert!(attempts() > 0);

    second.server.stop();
    assert_eq!(pool.query(&["TABLE data".into()], PROMPTLY).await.unwrap()[0].get(0, "n"), Some("2"));
    assert_eq!(attempts(), 0, "a silent host is tried last");
}

async fn each_failure_names_its_cause(target: &Target, ca: &str) {
    let by_name = format!("postgres://localhost:{}/{DATABASE}", target.server.port());
    let with = |query: &str, ca: &str| json!({"url": format!("{by_name}?{query}"), "tls": {"ca": ca}});
    let other_ca = identity().certificate;
    let mut md5 = with("sslmode=verify-ca&channel_binding=require", ca);
    md5["username"] = json!("writer");

    for (query, ca) in [("sslmode=verify-ca&channel_binding=require", ca), ("sslmode=no-verify", &other_ca)] {
        let more = with(&format!("{query}&options=-c%20search_path%3Diot"), ca);
        assert_eq!(postgres::test(&target.settings("data", more), context()).await, Ok(()), "{query}");
    }

    for (more, phrase) in [
        (json!({"url": format!("postgres://127.0.0.1:{}", free_port())}), "connection refused"),
        (json!({"url": format!("postgres://{}/other", target.address)}), "database \"other\" does not exist"),
        (json!({"password": WRONG_PASSWORD}), "password authentication failed"),
        (json!({"password": null}), "requires a password"),
        (json!({"tls": {}}), "set tls.ca"),
        (json!({"url": by_name, "tls": {"ca": ca}}), "host in subjectAltName"),
        (
            json!({"url": by_name.replace("//", &format!("//127.0.0.1:{},", free_port())), "tls": {"ca": ca}}),
            "host in subjectAltName",
        ),
        (with("sslmode=verify-ca", &other_ca), "not signed by a trusted authority"),
        (md5, "remove channel_binding"),
        (json!({"username": "reader"}), "read-only"),
        (json!({"table": "data"}), "does not exist"),
        (json!({"columns": {"m": "n"}}), "it has n, topic"),
        (json!({"upsert_key": ["n"]}), "unique index"),
    ] {
        assert_unusable(target.sink("iot.data", more), phrase).await;
    }

    let creating = target.settings("iot.new", json!({"create_table": [{"name": "n", "type": "bigint"}]}));
    assert_eq!(postgres::test(&creating, context()).await, Ok(()));
    assert_eq!(target.sql("SELECT tablename FROM pg_tables WHERE schemaname IN ('iot', 'public')"), "data");
}

async fn a_user_with_only_insert_gets_the_statements_for_the_position_table(target: &Target, ca: &str) {
    let mut sink = target.sink("iot.data", json!({"username": "writer", "tls": {"ca": ca}}));
    let error = sink.check().await.unwrap_err().message;
    target.sql(error.split_once("can run: ").expect(&error).1);
    assert!(sink.check().await.unwrap_err().message.contains("permission denied for table data"));
    target.sql("GRANT INSERT (n) ON iot.data TO writer");
    assert_eq!(send(&mut *sink, &numbers([1])).await, []);
    assert_eq!(target.sql("DELETE FROM iot.data RETURNING *"), "1|");
}

async fn many_sinks_share_connections_and_survive_a_restart(target: &mut Target) {
    let settings = target.settings("iot.data", json!({"position_table": "progress"}));
    let sink = |stream: u32| postgres::sink(&settings, Context { name: (stream / 6).to_string().into(), ..context() });
    let mut sinks: Vec<_> = (0..120).map(sink).collect();
    for rows in ["120", "240"] {
        target.server.restart();
        join_all(sinks.iter_mut().map(async |sink| send_with_retries(&mut **sink, &numbers([1])).await)).await;
        assert_eq!(target.sql("SELECT count(*) FROM iot.data"), rows);
    }
    assert_eq!(target.sql("SELECT count(*) <= 12 FROM pg_stat_activity WHERE application_name = 'rollcall'"), "t");
}
