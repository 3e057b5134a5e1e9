//! A value reaches its column unchanged, or the sink reports it.

use super::{Target, numbers, stream};
use crate::batches::{assert_rejected, context, send};
use rollcall_connectors::postgres::{self, DiscardObserver};
use rollcall_resources::integration::{
    NamedOutputs, RecordFields,
    RecordOutcome::{Delivered, Refused, Rejected, Unavailable, Unsettled},
    RuleDialect::{self, Aws, Emqx, Rollcall},
    RuleStatement, SinkRecord,
};
use serde_json::json;
use std::sync::{Arc, Mutex};

struct Observer(NamedOutputs, Mutex<Option<String>>);

impl DiscardObserver for Observer {
    fn named_outputs(&self) -> NamedOutputs {
        self.0.clone()
    }

    fn discarded(&self, rows: u64, cause: String) {
        assert_eq!((rows, self.1.lock().unwrap().replace(cause)), (1, None));
    }
}

/// Returns a rule's outputs, and the batch that it makes of one message.
fn select(dialect: RuleDialect, list: &str, payload: &str) -> (NamedOutputs, Vec<SinkRecord>) {
    let statement = RuleStatement::compile(&format!("SELECT {list} FROM 'sensors/#'"), Some(dialect), "").unwrap();
    let mut batch = stream([payload]);
    let output = statement.evaluate(&RecordFields::new(&batch[0].record)).unwrap();
    if let Some(json) = statement.encode_verbatim(&output, payload.as_bytes(), false).or(output.payloads().pop()) {
        let message = Arc::make_mut(&mut batch[0].record.message);
        message.payload = json;
        message.properties.utf8_payload = true;
        message.properties.content_type = Some("application/json".into());
    }

    (NamedOutputs::of([&statement]), batch)
}

pub(super) async fn a_value_without_a_column_is_reported(target: &Target) {
    target.sql("CREATE TABLE watched (topic text, celsius real, note text)");
    let known = r#"{"celsius":1,"more":2}"#;
    let unknown = r#"{"temp":1}"#;

    let by_name = json!({});
    let output = Some("no column takes the output \"temp\"");
    let payload = Some("a payload has filled no column");
    for (dialect, list, columns, message, expected) in [
        (Rollcall, "payload.temp AS Celsius", &by_name, unknown, None),
        (Rollcall, "payload.temp AS temp", &by_name, unknown, output),
        (Rollcall, "*, payload.temp AS temp", &by_name, unknown, output),
        (Rollcall, "*, payload.temp AS celsius", &by_name, unknown, None),
        (Rollcall, "payload.temp AS celsius", &by_name, known, payload),
        (Rollcall, "topic", &by_name, known, None),
        (Rollcall, "topic, payload", &by_name, known, None),
        (Rollcall, "topic, payload", &by_name, unknown, payload),
        (Rollcall, "*", &by_name, known, None),
        (Rollcall, "*", &by_name, unknown, payload),
        (Rollcall, "*", &by_name, "21.5", payload),
        (Rollcall, "*", &by_name, "", None),
        (Rollcall, "*", &json!({"note": "timestamp", "celsius": "celsius"}), r#"{"timestamp":1,"temp":1}"#, payload),
        (Rollcall, "payload.temp AS temp, qos AS Temp", &json!({"note": "Temp", "celsius": "x"}), unknown, output),
        (Emqx, "*", &by_name, known, None),
        (Emqx, "*", &by_name, unknown, payload),
        (Emqx, "topic, payload.temp AS celsius", &by_name, known, payload),
        (Aws, "*, topic() AS topic", &by_name, known, None),
        (Aws, "temp", &by_name, unknown, output),
        (Rollcall, "*", &json!({"topic": "topic"}), unknown, None),
        (Rollcall, "payload.temp AS temp", &json!({"note": "payload", "celsius": "other"}), unknown, None),
        (Rollcall, "payload.temp AS temp, qos", &json!({"celsius": "temp"}), unknown, None),
        (Rollcall, "payload.temp AS temp", &json!({"topic": "topic", "celsius": "tmp"}), unknown, output),
    ] {
        let settings = target.settings("watched", json!({"columns": columns}));
        let (outputs, batch) = select(dialect, list, message);
        let in_advance = postgres::unused_outputs(&settings, context(), &outputs).await.unwrap();
        let observer = Arc::new(Observer(outputs, Mutex::default()));
        let rejected = send(&mut *postgres::observed_sink(&settings, context(), Some(observer.clone())), &batch).await;

        // A rule that finds no value, and a list of columns, leave nothing that the sink should have stored.
        let loses_value = expected.is_some() && *columns == by_name && !list.ends_with("AS celsius");
        assert_eq!(rejected.len(), usize::from(loses_value), "{list} of {message} into {columns}");

        let reported = observer.1.lock().unwrap().take();
        let causes = [&reported, &in_advance].map(|text| text.as_ref().and_then(|text| text.split(';').next()));
        assert_eq!(causes, [expected, expected.filter(|_| expected == output)], "{list} of {message} into {columns}");
    }
}

pub(super) async fn a_field_that_has_lost_its_column_is_reported(target: &Target) {
    target.sql("CREATE TABLE migrated (a int, b int)");

    let observer = Arc::new(Observer(NamedOutputs::default(), Mutex::default()));
    let settings =
        [json!({}), json!({"columns": {"a": "a", "c": "typo"}})].map(|more| target.settings("migrated", more));
    let mut sinks = settings.map(|one| postgres::observed_sink(&one, context(), Some(observer.clone())));
    sinks[0].check().await.unwrap();
    target.sql("ALTER TABLE migrated RENAME b TO c");

    // A list of columns omits a field on purpose.
    for (mut sink, rejected) in sinks.into_iter().zip([1, 0]) {
        assert_eq!(send(&mut *sink, &stream([r#"{"a":1,"b":2}"#])).await.len(), rejected);
        assert!(observer.1.lock().unwrap().take().unwrap().contains("output \"b\""));
    }
}

pub(super) async fn a_payload_is_read_as_the_rules_read_it(target: &Target) {
    target.sql("CREATE TABLE lenient (topic text, n int)");
    let batch = stream([br#"{"t":NaN,"n":1}"#.as_slice(), b"{\"n\":2}\0", b"{\"n\":3,\"unit\":\"\xb0C\"}"]);
    assert_rejected(&target.write("lenient", &batch).await, &[(2, "not valid JSON in UTF-8")]);
    assert_eq!(target.write("lenient", &select(Emqx, "*", r#"{"t":NaN,"n":4}"#).1).await, []);
    assert_eq!(target.numbers("lenient"), "1 2 4");
}

pub(super) async fn an_embedded_payload_keeps_its_text(target: &Target) {
    target.sql("CREATE TABLE verbatim (id serial, payload text)");
    let sent = ["1.10", "481E03", "007", "null", r#"{"b": 1.10, "a": 2}"#, r#"1,"payload":2"#];
    for payload in sent {
        assert_eq!(target.write("verbatim", &select(Rollcall, "topic, payload", payload).1).await, []);
    }
    assert_eq!(target.sql("SELECT payload FROM verbatim ORDER BY id"), sent.join("\n"));
}

pub(super) async fn a_view_leaves_the_same_columns_to_the_database_as_its_table(target: &Target) {
    target.sql(
        "CREATE TABLE numbered (n int, id int GENERATED ALWAYS AS IDENTITY, seq serial,
         twice int GENERATED ALWAYS AS (2 * n) STORED);
         CREATE VIEW inner_view AS SELECT seq AS renamed, twice, id, n FROM numbered;
         CREATE VIEW outer_view AS SELECT n, id, renamed, twice, (SELECT seq FROM numbered LIMIT 1) FROM inner_view",
    );
    assert_eq!(target.write("outer_view", &stream([r#"{"n":5,"id":7,"renamed":7,"twice":7}"#; 2])).await, []);
    assert_eq!(target.sql("TABLE numbered"), "5|1|1|10\n5|2|2|10");
}

pub(super) async fn other_rows_decide_whether_an_unknown_error_is_an_outage(target: &Target) {
    target.sql("CREATE TABLE rounded (n numeric, whole int GENERATED ALWAYS AS (n::int) STORED)");

    let mut sink = target.sink("rounded", json!({}));
    let bad = r#"{"n":"nan"}"#;
    let mut outcomes = async |batch: &[SinkRecord]| sink.send(batch).await.records;
    assert!(matches!(outcomes(&stream([bad])).await[..], [Refused(_)]));
    assert!(matches!(outcomes(&stream([bad, r#"{"n":9}"#])).await[..], [Rejected(_), Unsettled]));

    let mut two_devices = stream([bad, r#"{"n":1}"#]);
    two_devices[1].key = "other".to_owned();
    assert!(matches!(outcomes(&two_devices).await[..], [Rejected(_), Delivered]));
    assert!(matches!(outcomes(&stream([bad])).await[..], [Rejected(_)]));

    target.sql(
        "CREATE FUNCTION broken() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN DELETE FROM missing; END';
         CREATE TRIGGER broken AFTER INSERT ON rounded FOR EACH ROW EXECUTE FUNCTION broken()",
    );

    let waiting = numbers([2, 3]);
    assert!(matches!(outcomes(&waiting).await[..], [Unavailable(_), Unsettled]));

    target.sql("DROP TRIGGER broken ON rounded");

    // The retry of a failed key starts with a single row.
    assert_eq!(outcomes(&waiting).await, [Delivered, Unsettled]);
    assert_eq!(outcomes(&waiting).await, [Delivered, Delivered]);
    assert_eq!(target.numbers("rounded"), "1 2 3");
}

pub(super) async fn a_row_that_a_trigger_vetoes_does_not_block_the_only_device(target: &Target) {
    target.sql(
        "CREATE TABLE vetoed (n int);
         CREATE FUNCTION veto() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'no' USING ERRCODE = '55000'; END$$;
         CREATE TRIGGER veto BEFORE INSERT ON vetoed FOR EACH ROW WHEN (NEW.n = 2) EXECUTE FUNCTION veto()",
    );
    let mut sink = target.sink("vetoed", json!({}));

    assert!(matches!(sink.send(&numbers([2, 2])).await.records[..], [Refused(_), Unsettled]));
    assert!(matches!(sink.send(&numbers([2, 3])).await.records[..], [Rejected(_), Unsettled]));
}

pub(super) async fn a_partial_upsert_finds_a_key_of_any_type(target: &Target) {
    target.sql(
        "CREATE TYPE letter AS ENUM ('a'); CREATE DOMAIN code AS letter; CREATE DOMAIN short AS varchar(3);
         CREATE TYPE pair AS (x int, y int); CREATE SCHEMA apart; CREATE EXTENSION ltree SCHEMA apart",
    );

    for (index, (key_type, key)) in
        [("letter", "a"), ("code", "a"), ("short", "a"), ("pair", "(1,2)"), ("apart.ltree", "a.b")].iter().enumerate()
    {
        let table = format!("keyed_{index}");
        target.sql(&format!("CREATE TABLE {table} (k {key_type} PRIMARY KEY, n int, site text NOT NULL)"));

        let mut sink = target.sink(&table, json!({"upsert_key": ["k"]}));
        let batch =
            stream([json!({"k": key, "n": 1, "site": "x"}), json!({"k": key, "n": 2})].map(|row| row.to_string()));
        assert_eq!(sink.send(&batch).await.records, [Delivered, Delivered], "{key_type}");
        assert_eq!(target.numbers(&table), "2");
    }
}
