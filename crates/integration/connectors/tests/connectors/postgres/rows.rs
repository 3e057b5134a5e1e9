//! How records become rows.

use super::{Target, numbers, stream};
use crate::batches::{assert_rejected, send};
use serde_json::json;
use std::sync::Arc;

pub(super) async fn values_are_converted_to_the_types_of_their_columns(target: &Target) {
    let cases = [
        ("int", "3.0", "3"),
        ("bigint", r#"" 42 ""#, "42"),
        ("smallint", "true", "1"),
        ("numeric", "12345678901234567890.123456789", "12345678901234567890.123456789"),
        ("float8", r#""21.5""#, "21.5"),
        ("boolean", "1", "t"),
        ("text", r#""'); DROP TABLE typed; -- \u00e9""#, "'); DROP TABLE typed; -- é"),
        ("text", r#"{"a":1}"#, r#"{"a":1}"#),
        ("jsonb", r#""{\"a\":1}""#, r#"{"a": 1}"#),
        ("jsonb", r#""on""#, r#""on""#),
        ("bytea", r#""\\x""#, r"\x5c78"),
        ("timestamptz", "1700000000250", "2023-11-14 22:13:20.25+00"),
        ("moment", r#""1700000000""#, "2023-11-14 22:13:20+00"),
        ("timestamp", r#""2026-01-31T12:00:00+02:00""#, "2026-01-31 10:00:00"),
        ("timestamp", r#""2026-01-31 12:00:00 -0500 EST""#, "2026-01-31 17:00:00"),
        ("timestamp", r#""Sat, 31 Jan 2026 12:00:00 +0200""#, "2026-01-31 10:00:00"),
        ("date", r#""20260131""#, "2026-01-31"),
        ("mood", r#""good""#, "good"),
        ("int[]", "[[1.0,null],[3,4]]", "{{1,NULL},{3,4}}"),
        ("int[]", r#""[1,2]""#, "{1,2}"),
        ("text[]", r#"["a\",b","NULL"]"#, r#"{"a\",b","NULL"}"#),
        ("bytea[]", r#"["a"]"#, r#"{"\\x61"}"#),
        ("moment[]", "[0]", r#"{"1970-01-01 00:00:00+00"}"#),
        ("int DEFAULT 7", "null", ""),
        ("int NOT NULL DEFAULT 7", "null", "7"),
    ];

    let named = cases.iter().enumerate().map(|(n, case)| (format!("c{n} {}", case.0), format!("\"c{n}\":{}", case.1)));
    let (columns, fields): (Vec<_>, Vec<_>) = named.unzip();
    target.sql("CREATE TYPE mood AS ENUM ('good'); CREATE DOMAIN moment AS timestamptz");
    target.sql(&format!("CREATE TABLE typed ({})", columns.join(",")));
    assert_eq!(target.write("typed", &stream([format!("{{{}}}", fields.join(","))])).await, []);
    assert_eq!(target.sql("TABLE typed"), cases.map(|case| case.2).join("|"));
}

pub(super) async fn columns_get_the_fields_with_their_names(target: &Target) {
    target.sql(
        "CREATE TABLE named (id int GENERATED ALWAYS AS IDENTITY, clientid text, temp int DEFAULT 0,
         twice int GENERATED ALWAYS AS (2 * temp) STORED, payload bytea)",
    );

    let mut batch = stream([
        br#"{"id":"x","clientid":"forged","Temp":1,"twice":0,"unknown":1}"#.as_slice(),
        b"\xff\0",
        br#"{"id":"0005E2","clientid":"selected","payload":"{\"temp\":2}"}"#,
        br#"{"payload":"/wA=","payload_encoding":"base64"}"#,
    ]);

    for output in &mut batch[2..] {
        let properties = &mut Arc::make_mut(&mut output.record.message).properties;
        properties.utf8_payload = true;
        properties.content_type = Some("application/json".into());
    }

    assert_eq!(target.write("named", &batch).await, []);
    assert_eq!(
        target.sql(r"SELECT id, clientid, twice, payload = '\xff00' FROM named"),
        "1|device|2|f\n2|device|0|t\n3|selected|4|f\n4|device|0|t"
    );
}

pub(super) async fn a_rejected_row_does_not_affect_its_batch(target: &Target) {
    target.sql(
        "CREATE TABLE strict (n int NOT NULL UNIQUE DEFERRABLE INITIALLY DEFERRED CHECK (n >= 0), short varchar(2),
         indexed text, doc jsonb, words tsvector) PARTITION BY RANGE (n); CREATE INDEX ON strict (indexed);
         CREATE TABLE strict_part PARTITION OF strict FOR VALUES FROM (MINVALUE) TO (10000)",
    );

    let long: String = (0..800).map(|_| format!("{:08x}", rand::random::<u32>())).collect();
    let long = json!({"n": 999, "indexed": long}).to_string();
    let bad = [
        (r#"{"n":999,"indexed":"\u0000"}"#, "22021"),
        (r#"{"n":999,"doc":["\u0000"]}"#, "22P05"),
        (r#"{"n":999,"doc":["\ud800"]}"#, "22P02"),
        (r#"{"n":999,"short":"\ud800"}"#, "Unicode"),
        (r#"{"n":999,"short":"abc"}"#, "22001"),
        (r#"{"n":999,"words":"'"}"#, "42601"),
        (r#"{"n":"é"}"#, "column \"n\": invalid input"),
        (r#"{"n":3000000000}"#, "22003"),
        (r#"{"n":-1}"#, "23514"),
        (r#"{"n":10000}"#, "no partition"),
        ("text", "no field"),
        (&long, "54000"),
    ];

    // The duplicate fails only after the statement with the other bad rows was split.
    let good = (0..200).chain([0]).map(|n| json!({"n": n}).to_string());
    let batch = stream(bad.iter().map(|case| case.0.to_owned()).chain(good));
    let expected: Vec<_> = bad.iter().map(|case| case.1).enumerate().chain([(batch.len() - 1, "23505")]).collect();
    let mut sink = target.sink("strict", json!({}));
    assert_rejected(&send(&mut *sink, &batch).await, &expected);
    assert_eq!(send(&mut *sink, &numbers((-2_000..0).chain([200]))).await.len(), 2_000);
    assert_eq!(target.sql("SELECT count(*), max(n) FROM strict"), "201|200");
}

pub(super) async fn an_upsert_keeps_the_last_record_of_each_key(target: &Target) {
    let columns = ["k", "n", "note"].map(|name| json!({"name": name, "type": "numeric"}));
    let mut sink = target.sink("latest", json!({"upsert_key": ["k"], "create_table": columns}));
    let batch = stream([r#"{"k":2,"n":9,"note":7}"#, r#"{"k":1,"n":1}"#, r#"{"k":2,"n":2}"#, r#"{"k":1.0,"n":3}"#]);
    assert_eq!(send(&mut *sink, &batch).await, []);
    assert_eq!(target.sql("TABLE latest ORDER BY k"), "1|3|\n2|2|7");

    let mut sink = target.sink("latest", json!({"upsert_key": ["k"], "upsert_version": "n", "columns": {"note": "x"}}));
    let batch = stream([r#"{"k":1,"n":2}"#, r#"{"k":2,"n":2}"#, r#"{"n":1}"#, r#"{"k":1}"#]);
    assert_rejected(&send(&mut *sink, &batch).await, &[(2, "23502"), (3, "upsert_version")]);
    assert_eq!(target.sql("TABLE latest ORDER BY k"), "1|3|\n2|2|");
}

pub(super) async fn an_upsert_keeps_the_not_null_columns_that_it_does_not_write(target: &Target) {
    target.sql(
        "CREATE TABLE devices (k varchar(9) PRIMARY KEY, name text NOT NULL, site int NOT NULL, n int);
         INSERT INTO devices VALUES ('a', 'pump', 7), ('b', 'fan', 8)",
    );

    for (n, columns) in [(1, json!({})), (2, json!({"n": "n"}))] {
        let mut sink = target.sink("devices", json!({"upsert_key": ["k"], "columns": columns}));
        let batch = stream(["a", "b", "unknown"].map(|key| json!({"k": key, "n": n}).to_string()));
        assert_eq!(send(&mut *sink, &batch[..2]).await, []);
        assert_rejected(&send(&mut *sink, &batch).await, &[(2, "23502")]);
        assert_eq!(target.sql("TABLE devices ORDER BY k"), format!("a|pump|7|{n}\nb|fan|8|{n}"));
    }
}

pub(super) async fn views_and_quoted_names_work(target: &Target) {
    target.sql(
        r#"CREATE TABLE base (id serial, n int DEFAULT 5, "Who ""is""" text);
        CREATE VIEW "A View" AS SELECT *, n + 1 AS topic FROM base"#,
    );
    assert_eq!(target.write(r#""A View""#, &numbers([1])).await, []);

    let columns = json!({"columns": {"N": "${payload.a[1].b}", "Who \"is\"": "${clientid}"}});
    let batch = stream([r#"{"a":[0,{"b":2}]}"#, "{}", r#"{"a":"[0,{\"b\":3}]"}"#]);
    assert_eq!(send(&mut *target.sink(r#""A View""#, columns), &batch).await, []);
    assert_eq!(target.sql("TABLE base"), "1|1|\n2|2|device\n3|5|device\n4|3|device");
}

pub(super) async fn a_payload_cannot_replace_the_client_id(target: &Target) {
    target.sql("CREATE TABLE owned (client_id text)");
    let batch = stream([r#"{"client_id": "other"}"#, r#"{"payload": {"client_id": "other"}}"#]);
    assert_eq!(target.write("owned", &batch).await, []);
    assert_eq!(target.sql("SELECT DISTINCT * FROM owned"), batch[0].record.client_id.as_str());
}
