//! A status table is loaded again only if it has lost rows.

use super::{Target, numbers};
use crate::batches::{context, send_with_retries};
use rollcall_connectors::{
    Context,
    postgres::{self, OnlineRows, TableIdentity},
};
use rollcall_resources::integration::PostgresSinkSettings;
use rollcall_test_servers::PostgresOptions;
use serde_json::json;

/// Returns true if the identity has changed.
async fn store_identity(settings: &PostgresSinkSettings) -> bool {
    let Some(identity) = TableIdentity::if_changed(settings, context()).await.unwrap() else { return false };
    identity.store().await.unwrap();
    true
}

#[tokio::test]
async fn a_truncate_below_a_partitioned_table_or_a_view_changes_its_identity() {
    let Some(target) = Target::start(&PostgresOptions::default()) else { return };
    target.sql(
        "CREATE TABLE parts (n int PRIMARY KEY, online boolean) PARTITION BY LIST (n);
         CREATE TABLE part PARTITION OF parts FOR VALUES IN (0); CREATE TABLE rest PARTITION OF parts DEFAULT;
         CREATE VIEW viewed AS TABLE part; INSERT INTO parts VALUES (0), (1)",
    );
    for table in ["parts", "viewed"] {
        let settings = target.settings(table, json!({"upsert_key": ["n"], "online_column": "online"}));
        assert_eq!([store_identity(&settings).await, store_identity(&settings).await], [true, false], "{table}");
        target.sql("TRUNCATE part; INSERT INTO part VALUES (0)");
        assert!(store_identity(&settings).await, "{table}");
    }
}

#[tokio::test]
async fn only_a_loss_of_rows_changes_the_identity_of_a_table() {
    let Some(mut target) = Target::start(&PostgresOptions::default()) else { return };
    target.sql("CREATE TABLE status (n int PRIMARY KEY, online boolean)");
    let settings = target.settings("status", json!({"upsert_key": ["n"], "online_column": "online"}));
    let needs_load = async || store_identity(&settings).await;
    let batch = numbers(0..3);
    let new_leader = |removed_before| {
        let mut sink = postgres::sink(&settings, context());
        sink.set_removed_before(&batch[0].stream, removed_before);
        sink
    };
    assert!(needs_load().await);
    send_with_retries(&mut *new_leader(0), &batch[..1]).await;
    target.server.crash();
    target.server.restart();
    new_leader(1).check().await.unwrap();
    assert!(!needs_load().await);

    // The second record has left the spool, and the database does not have it.
    for is_first_report in [true, false] {
        new_leader(2).check().await.unwrap();
        assert_eq!(needs_load().await, is_first_report);
    }
    target.server.restart();
    send_with_retries(&mut *new_leader(2), &batch[2..]).await;
    assert!(needs_load().await);

    for (sql, expected) in [
        ("VACUUM FULL status", false),
        ("CLUSTER status USING status_pkey", false),
        ("ALTER TABLE status ALTER n TYPE bigint", false),
        ("TRUNCATE status; INSERT INTO status VALUES (0), (1), (2); VACUUM FULL status", true),
        ("DELETE FROM status WHERE n = 1; VACUUM FULL status", false),
        ("DELETE FROM status WHERE n = 0", false),
        ("DELETE FROM status", true),
        ("TRUNCATE status", true),
    ] {
        target.sql(sql);
        assert_eq!([needs_load().await, needs_load().await], [expected, false], "{sql}");
    }

    // No check runs between the write and the command.
    for (sql, expected) in [("DELETE FROM status", true), ("VACUUM FULL status", false), ("TRUNCATE status", true)] {
        send_with_retries(&mut *postgres::sink(&settings, context()), &numbers(0..3)).await;
        target.sql(sql);
        assert_eq!(needs_load().await, expected, "{sql}");
    }

    // Another cluster must not set this one's clients offline.
    target.sql("INSERT INTO status VALUES (1, true)");
    assert_eq!(OnlineRows::new(&settings, context()).next_page().await, Ok(Some(vec!["1".to_owned()])));
    let mut foreign = OnlineRows::new(&settings, Context { cluster_id: "other".into(), ..context() });
    assert_eq!(foreign.next_page().await, Ok(Some(Vec::new())));
    assert!(!needs_load().await);
    assert!(foreign.next_page().await.unwrap_err().message.contains("another cluster"));
}
