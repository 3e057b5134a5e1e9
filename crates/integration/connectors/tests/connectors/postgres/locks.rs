//! Rows and tables that another session has locked.

use super::{Target, config, numbers, stream};
use crate::batches::{PROMPTLY, assert_outage, assert_rejected, context, send, send_with_retries};
use rollcall_connectors::{Context, postgres};
use rollcall_postgres::Connection;
use rollcall_resources::integration::RecordOutcome::{Delivered, Rejected, Unavailable, Unsettled};
use rollcall_test_servers::DATABASE;
use serde_json::json;
use std::time::Duration;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

async fn hold(target: &Target, sql: &str) -> Connection {
    let mut connection = Connection::connect(&config(&target.server.address(), "")).await.unwrap();
    connection.query(&["BEGIN".into(), sql.into()], PROMPTLY).await.unwrap();
    connection
}

pub(super) async fn locked_rows_delay_only_their_keys(target: &Target) {
    target.sql(
        "CREATE TABLE held (k int PRIMARY KEY, n int CHECK (n >= 0)); INSERT INTO held SELECT generate_series(1, 300);
         CREATE TABLE updates (LIKE held, at serial);
         CREATE FUNCTION log_update() RETURNS trigger LANGUAGE plpgsql
         AS 'BEGIN INSERT INTO updates VALUES (NEW.k, NEW.n); RETURN NEW; END';
         CREATE TRIGGER log AFTER UPDATE ON held FOR EACH ROW EXECUTE FUNCTION log_update()",
    );

    // Key, row and value. The second record of key 3 has a row that is not locked.
    let mut records = vec![(0, 0, -1), (3, 3, 1), (3, 2, 2), (3, 3, 3), (1, 1, 4)];
    records.extend((4..=300).map(|k| (k, k, 5)));

    let mut batch = stream(records.iter().map(|(_, k, n)| json!({"k": k, "n": n}).to_string()));
    batch.iter_mut().zip(records).for_each(|(record, (key, ..))| record.key = key.to_string());

    let mut holder = hold(target, "SELECT FROM held WHERE k >= 3 FOR UPDATE").await;
    let sink = || target.sink("held", json!({"upsert_key": ["k"]}));
    for _leader in 0..2 {
        let outcome = timeout(PROMPTLY, sink().send(&batch)).await.unwrap();
        assert_eq!(outcome.error, None);
        let (first, rest) = outcome.records.split_at(5);
        assert!(matches!(first, [Rejected(_), Unavailable(_), Unsettled, Unsettled, Delivered]), "{first:?}");
        assert!(rest.iter().all(|one| matches!(one, Unavailable(_))));
        assert_eq!(target.numbers("updates"), "4");
    }

    holder.query(&["COMMIT".into()], PROMPTLY).await.unwrap();
    assert_rejected(&send(&mut *sink(), &batch).await, &[(0, "held_n_check")]);
    assert_eq!(target.sql("SELECT n FROM updates WHERE k = 3 ORDER BY at"), "1\n3");
    assert_eq!(target.sql("SELECT count(*) FROM updates"), "301");
}

pub(super) async fn a_locked_table_is_an_outage(target: &Target) {
    target.sql("CREATE TABLE locked (n int PRIMARY KEY)");
    let mut sink = target.sink("locked", json!({"upsert_key": ["n"]}));
    sink.check().await.unwrap();
    let _holder = hold(target, "LOCK locked IN SHARE MODE").await;
    assert_outage(&mut *sink, &numbers([1]), "locked the table").await;
}

pub(super) async fn hung_sinks_leave_connections_for_a_healthy_one(target: &Target) {
    target.sql("CREATE TABLE hung (n int, slow text DEFAULT pg_sleep(300)); CREATE TABLE healthy (n int)");

    let url = format!("postgres://{}/{DATABASE}", target.server.address());
    let more = json!({"url": url, "timeout_ms": 300_000});
    let mut hung = JoinSet::new();
    for name in 0..16 {
        let context = Context { name: name.to_string().into(), ..context() };
        let mut sink = postgres::sink(&target.settings("hung", more.clone()), context);
        hung.spawn(async move { sink.send(&numbers([1])).await });
    }

    let await_sleeping = async |condition: &str| {
        let sql = format!("SELECT count(*) {condition} FROM pg_stat_activity WHERE wait_event = 'PgSleep'");
        while target.sql(&sql) != "t" {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(PROMPTLY, await_sleeping(">= 6")).await.unwrap();

    let mut healthy = target.sink("healthy", more);
    assert_eq!(timeout(PROMPTLY, send_with_retries(&mut *healthy, &numbers([1]))).await.unwrap(), []);

    hung.shutdown().await;
    if cfg!(target_os = "linux") {
        timeout(PROMPTLY, await_sleeping("= 0")).await.unwrap();
    }
}
