//! The comparison and the repair of a status table.

use super::Target;
use crate::batches::{context, record};
use rollcall_connectors::{
    Context,
    postgres::{
        ExpectedRows,
        RowState::{Different, Equal, Invalid, Missing},
        StatusTable,
    },
};
use rollcall_resources::integration::PostgresSinkSettings;
use serde_json::json;

fn create(target: &Target, table: &str, key_type: &str, rows: &str) -> PostgresSinkSettings {
    target.sql(&format!(
        "CREATE TABLE {table} (k {key_type} PRIMARY KEY, online boolean, n numeric(9, 2), exported int);
         INSERT INTO {table} VALUES {rows}"
    ));
    target.settings(table, json!({"upsert_key": ["k"], "online_column": "online", "upsert_version": "n"}))
}

fn online(keys: &[impl AsRef<str>]) -> ExpectedRows {
    let row =
        |key: &str, at| record("", "", json!({"k": key, "online": true, "n": 1, "exported": at}).to_string()).record;
    ExpectedRows {
        records: keys.iter().map(|key| row(key.as_ref(), 1)).collect(),
        variants: vec![[row("", 1), row("", 2)]],
    }
}

pub(super) async fn rows_are_compared_in_the_types_of_their_columns(target: &Target) {
    let ids = ["A", "B", "C", "no uuid"].map(|end| format!("6F9619FF-8B86-4011-B42D-00C04FC964F{end}"));
    let settings =
        create(target, "by_uuid", "uuid", &format!("('{}', true, 1, 7), ('{}', true, 2, 1)", ids[0], ids[1]));
    let states = StatusTable::new(&settings, context()).compare(&online(&ids)).await.unwrap();
    assert_eq!(states[..3], [Equal { key: ids[0].to_lowercase() }, Different { key: ids[1].to_lowercase() }, Missing]);
    assert!(matches!(&states[3], Invalid(reason) if reason.contains("22P02")));

    let settings = create(target, "by_short_text", "varchar(2)", "('ab', true, 1, 1)");
    let states = StatusTable::new(&settings, context()).compare(&online(&["ab", "abc"])).await.unwrap();
    assert!(matches!(states[..], [Equal { .. }, Invalid(_)]), "{states:?}");
}

pub(super) async fn a_repair_overwrites_any_version_but_no_newer_event(target: &Target) {
    let settings =
        create(target, "repaired", "text CHECK (k <> 'rejected')", "('future', false, 99), ('changed', false, 2)");
    let mut table = StatusTable::new(&settings, context());
    let expected = online(&["changed", "future", "inserted", "missing", "rejected"]);
    let states = table.compare(&expected).await.unwrap();

    let current = async {
        assert_eq!(target.sql("TABLE repaired FOR UPDATE SKIP LOCKED"), "");
        target.sql("INSERT INTO repaired VALUES ('inserted', false, 0)");
        [1, 2, 3, 4].into()
    };
    let repairs = table.repair(&expected, &states, &[0, 1, 2, 3, 4], current).await.unwrap();
    assert!(repairs.rows == 2 && repairs.failure.as_ref().unwrap().contains("23514"), "{repairs:?}");
    assert_eq!(target.sql("SELECT k, online FROM repaired ORDER BY k"), "changed|f\nfuture|t\ninserted|f\nmissing|t");
}

pub(super) async fn only_an_unchanged_row_is_set_offline(target: &Target) {
    let settings = create(target, "swept", "text", "('a', true, 1), ('b', true, 1), ('c', true, 1), ('d', false, 1)");
    let mut table = StatusTable::new(&settings, context());
    let rows: Vec<_> = table.online_rows(None).await.unwrap().rows.into_iter().map(|row| (row, None)).collect();
    target.sql("UPDATE swept SET n = 2 WHERE k = 'b'");
    assert_eq!((rows.len(), table.set_offline(&rows, async { [0, 1].into() }).await.unwrap().rows), (3, 1));
    assert_eq!(target.sql("SELECT k FROM swept WHERE online ORDER BY k"), "b\nc");
}

pub(super) async fn a_heartbeat_is_visible_to_other_clusters(target: &Target) {
    let settings = create(target, "two_writers", "text", "('a')");
    let mut own = StatusTable::new(&settings, context());
    let mut other = StatusTable::new(&settings, Context { cluster_id: "other".into(), ..context() });
    assert_eq!(own.other_writer(true).await, Ok(None));
    assert!(other.other_writer(false).await.unwrap().is_some());
    assert_eq!(own.other_writer(true).await, Ok(None));

    target.sql("UPDATE rollcall_positions SET updated_at = now() - interval '1 minute'");
    assert_eq!(other.other_writer(false).await, Ok(None));
}

pub(super) async fn types_may_be_outside_the_search_path(target: &Target) {
    target
        .sql("CREATE SCHEMA ext; CREATE EXTENSION citext SCHEMA ext; CREATE SCHEMA closed; CREATE DOMAIN closed.n int");
    let settings = create(target, "extended", "ext.citext", "('Aa', true, 1), ('b', true, 2)");
    target.sql("ALTER TABLE extended ALTER n TYPE closed.n; REVOKE USAGE ON SCHEMA closed FROM current_user");
    let states = StatusTable::new(&settings, context()).compare(&online(&["aA", "b"])).await.unwrap();
    assert_eq!(states, [Equal { key: "Aa".into() }, Different { key: "b".into() }]);
}

pub(super) async fn a_repair_that_a_trigger_skips_is_a_failure(target: &Target) {
    let settings = create(target, "guarded", "text", "('a', false, 1)");
    target.sql(
        "CREATE FUNCTION skip_row() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
         CREATE TRIGGER guard BEFORE UPDATE ON guarded FOR EACH ROW EXECUTE FUNCTION skip_row()",
    );

    let mut table = StatusTable::new(&settings, context());
    let expected = online(&["a"]);
    let states = table.compare(&expected).await.unwrap();
    let repairs = table.repair(&expected, &states, &[0], async { [0].into() }).await.unwrap();
    assert!(repairs.rows == 0 && repairs.failure.unwrap().contains("triggers"));
}
