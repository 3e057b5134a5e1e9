//! The RocketMQ sink and source against Apache RocketMQ.

use crate::batches::*;
use futures_util::future::join_all;
use rollcall_connectors::rocketmq;
use rollcall_resources::integration::{RecordOutcome, RocketMqSinkSettings, RocketMqSourceSettings, Sink, Source};
use rollcall_test_servers::{PASSWORD, RocketMq, RocketMqOptions, StoredRecord, USERNAME, free_port};
use rollcall_types::MessageId;
use serde_json::{Value, json};
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

fn sink(endpoint: &str, more: Value) -> Box<dyn Sink> {
    rocketmq::sink(&settings(json!({"endpoint": endpoint}), more), context())
}

/// The consumer group is named after the topic.
fn source(endpoint: &str, topic: &str, more: Value) -> Box<dyn Source> {
    rocketmq::source(
        &settings(json!({"endpoint": endpoint, "topics": [topic], "consumer_group": topic}), more),
        context(),
    )
}

#[test]
fn invalid_settings_name_their_field() {
    assert_eq!(invalid_field::<RocketMqSinkSettings>(json!({"endpoint": "http://r:8081"})), "endpoint");
    assert_eq!(invalid_field::<RocketMqSinkSettings>(json!({"endpoint": "r:1", "access_key": "a"})), "secret_key");
    assert_eq!(invalid_field::<RocketMqSinkSettings>(json!({"endpoint": "r:1", "namespace": "a\nb"})), "namespace");
    let json = json!({"endpoint": "r:1", "topics": ["t"], "consumer_group": ""});
    assert_eq!(invalid_field::<RocketMqSourceSettings>(json), "consumer_group");
}

#[tokio::test]
async fn the_sink_delivers_rejects_and_survives_outages() {
    let Some(mut server) = RocketMq::start("the RocketMQ sink", &RocketMqOptions::default()) else { return };

    // The first waits most of the time.
    tokio::join!(an_unknown_topic_is_rejected_after_a_while(&server), async {
        clients_cannot_inject_properties(&server).await;
        each_message_has_its_own_request(&server).await;
        an_unusable_fixed_topic_is_an_outage(&server).await;
        order_per_key_holds(&server).await;
        only_the_faulty_records_are_rejected(&server).await;
    });

    outages_lose_and_reorder_nothing(&mut server).await;
}

async fn an_unknown_topic_is_rejected_after_a_while(server: &RocketMq) {
    server.create_topic("known", 1, "NORMAL");
    let mut sink = sink(&server.endpoint(), json!({}));
    let batch = [record("missing", "key", "1"), record("known", "key", "2")];

    // Without a route for any topic, all brokers might be down.
    assert_outage(&mut *sink, &batch[..1], "has no route").await;

    let outcome = sink.send(&batch).await;
    assert!(matches!(outcome.records[..], [RecordOutcome::Unavailable(_), RecordOutcome::Delivered]), "{outcome:?}");
    assert_rejected(&send_with_retries(&mut *sink, &batch[..1]).await, &[(0, "does not exist")]);
    assert_eq!(values(&server.read("known")), ["2"]);
}

/// All versions give a request the time of its first message. Those up to 5.3.3 do the same with the properties.
async fn each_message_has_its_own_request(server: &RocketMq) {
    server.create_topic("single", 1, "NORMAL");

    let mut batch = numbered("single", 0..200);
    for one in &mut batch {
        one.record.id = MessageId::new(one.record.id.time().unix_ms() + one.sequence, 1, rand::random());
    }
    assert_eq!(send(&mut *sink(&server.endpoint(), json!({})), &batch).await, []);

    let stored = server.read("single");
    assert_ordered(&stored, 200);
    assert!(stored.iter().all(|one| one.header("mqtt-time").unwrap().parse::<u64>() == Ok(one.timestamp_ms)));
}

async fn an_unusable_fixed_topic_is_an_outage(server: &RocketMq) {
    server.create_topic("timer", 1, "DELAY");
    for (topic, phrase) in [("absent", "has no route"), ("timer", "neither normal"), ("%DLQ%group", "reserved")] {
        let base = settings(json!({"endpoint": server.endpoint()}), json!({}));
        let mut sink = rocketmq::sink(&RocketMqSinkSettings { fixed_topic: Some(topic.to_owned()), ..base }, context());
        assert!(sink.check().await.unwrap_err().message.contains(phrase));
        assert_outage(&mut *sink, &[record(topic, "key", "value")], phrase).await;
    }
}

async fn clients_cannot_inject_properties(server: &RocketMq) {
    server.create_topic("content", 1, "NORMAL");

    let user = [
        ("a", "1\u{2}DELAY\u{1}3"),
        ("a", "2"),
        ("b\u{1}c", "3"),
        ("TAGS", "tag"),
        ("TIMER_DELAY_SEC", "1000"),
        ("__SHARDINGKEY", "group"),
        ("mqtt-client-id", "forged"),
        ("rollcall-empty-payload", "true"),
    ];

    let batch = [with_properties(record("content", "key", all_bytes()), &user), record("content", "", "")];
    assert_eq!(send(&mut *sink(&server.endpoint(), json!({"batch_requests": true})), &batch).await, []);

    let stored = server.read("content");
    assert_eq!((&stored[0].key, &stored[0].value), (&Some("key".into()), &Some(all_bytes())));
    assert_eq!(stored[0].timestamp_ms, batch[0].record.id.time().unix_ms());

    let expected = [
        ("UNIQ_KEY", &*batch[0].record.id.to_string()),
        ("a", "1\u{FFFD}DELAY\u{FFFD}3"),
        ("a#2", "2"),
        ("b\u{FFFD}c", "3"),
        ("user-TAGS", "tag"),
        ("user-__SHARDINGKEY", "group"),
        ("mqtt-client-id", "device"),
        ("mqtt-topic", "sensors/1"),
    ];

    for (name, value) in expected {
        assert_eq!(stored[0].header(name), Some(value), "{name}");
    }

    for name in ["DELAY", "TAGS", "TIMER_DELAY_SEC", "__SHARDINGKEY", "rollcall-empty-payload"] {
        assert_eq!(stored[0].header(name), None, "{name}");
    }
    assert_eq!((&stored[1].key, &stored[1].value), (&None, &Some(vec![0])));

    // Messages of one request do not share properties.
    assert_eq!((stored[1].header("rollcall-empty-payload"), stored[1].header("a")), (Some("true"), None));
}

async fn order_per_key_holds(server: &RocketMq) {
    let mut sink = sink(&server.endpoint(), json!({"batch_requests": true}));
    for (topic, count) in [("NORMAL", 10_000), ("FIFO", 2000)] {
        server.create_topic(topic, 4, topic);

        let records = numbered(topic, 0..count);
        let began = Instant::now();
        for batch in records.chunks(2000) {
            assert_eq!(send(&mut *sink, batch).await, []);
        }

        println!("sent {count} {topic} messages in {:?}", began.elapsed());
        let stored = server.read(topic);
        assert_eq!(stored.len() as u64, count);
        assert_ordered(&stored, count);
    }

    // RocketMQ accepts none of these as a message group.
    let keys = ["", " ", "a\u{1}b", &"k".repeat(64)];
    let batch: Vec<_> = keys.iter().chain(&keys).map(|key| record("FIFO", key, "value")).collect();
    assert_eq!(send(&mut *sink, &batch).await, []);

    let mut queues = HashMap::new();
    for record in server.read("FIFO") {
        assert_eq!(*queues.entry(record.key.unwrap()).or_insert(record.partition), record.partition);
    }
    assert_eq!(queues.len(), 50 + keys.len());
}

async fn only_the_faulty_records_are_rejected(server: &RocketMq) {
    server.create_topic("mixed", 4, "NORMAL");
    server.create_topic("delayed", 1, "DELAY");

    let mut batch = numbered("mixed", 0..100);
    batch.insert(10, record("mixed", "key-1", vec![0; 5 << 20]));
    batch.insert(20, record("mixed", "key-1", vec![0; 3 << 20]));
    batch.insert(30, with_properties(record("mixed", "key-1", "value"), &[("name", &"v".repeat(20_000))]));

    for (position, topic) in [(40, "a/b"), (50, "%RETRY%group"), (60, "rmq_sys_wheel_timer"), (70, "delayed")] {
        batch.insert(position, record(topic, "key", "value"));
    }

    let expected = [
        (10, "too large"),
        (20, "illegal"),
        (30, "too large"),
        (40, "invalid"),
        (50, "reserved"),
        (60, "invalid"),
        (70, "neither normal nor FIFO"),
    ];
    assert_rejected(&send(&mut *sink(&server.endpoint(), json!({"batch_requests": true})), &batch).await, &expected);

    let stored = server.read("mixed");
    assert_eq!(stored.len(), 100);
    assert_ordered(&stored, 100);
}

async fn outages_lose_and_reorder_nothing(server: &mut RocketMq) {
    server.create_topic("outage", 4, "FIFO");
    let [mut sink, mut idle] = std::array::from_fn(|_| sink(&server.endpoint(), json!({})));
    let batch = numbered("outage", 0..600);
    assert_eq!(send(&mut *sink, &batch[..200]).await, []);
    idle.check().await.unwrap();
    idle.check().await.unwrap();

    server.pause();
    let outcome = tokio::time::timeout(PROMPTLY, sink.send(&batch[200..400])).await.unwrap();
    assert!(outcome.records.iter().all(|one| matches!(one, RecordOutcome::Unavailable(_))), "{outcome:?}");
    assert!(outcome.error.unwrap().message.contains("cannot write"));
    server.resume();
    assert_eq!(send_with_retries(&mut *sink, &batch[200..400]).await, []);

    server.kill();
    assert_outage(&mut *sink, &batch[400..], "cannot write").await;
    server.restart();
    assert_eq!(send_with_retries(&mut *sink, &batch[400..]).await, []);
    idle.check().await.unwrap();
    assert_ordered(&server.read("outage"), 600);
}

#[tokio::test]
async fn the_source_acknowledges_only_on_request_and_failures_are_explained() {
    let identity = identity();
    let options = RocketMqOptions { authentication: true, tls: Some(identity.clone()) };
    let Some(mut server) = RocketMq::start("the RocketMQ source", &options) else { return };
    for (topic, kind) in [("in", "NORMAL"), ("second", "NORMAL"), ("slow", "NORMAL"), ("ordered", "FIFO")] {
        server.create_topic(topic, 2, kind);
        server.create_group(topic, kind == "FIFO");
    }

    let login = json!({"access_key": USERNAME, "secret_key": PASSWORD, "tls": {"ca": identity.certificate}});
    failures_are_explained(&server, &login).await;
    tokio::join!(
        a_successor_resumes(&server, &login),
        held_messages_stay_invisible(&server, &login),
        fifo_messages_return_in_order(&server, &login),
        a_deleted_topic_does_not_stop_the_others(&server, &login),
    );

    let mut source = source(&server.endpoint(), "slow", login);
    assert_eq!(source.receive().await, Ok(Vec::new()));

    server.kill();
    source.receive().await.unwrap_err();
}

async fn failures_are_explained(server: &RocketMq, login: &Value) {
    let failing = [
        (format!("127.0.0.1:{}", free_port()), json!({}), "that the proxy is running"),
        (server.name_server_address(), json!({}), "gRPC port"),
        (server.endpoint(), json!({}), "Check access_key"),
        (server.endpoint(), json!({"access_key": USERNAME, "secret_key": WRONG_PASSWORD}), "Check access_key"),
        (server.endpoint(), json!({"access_key": "nobody", "secret_key": PASSWORD}), "Check access_key"),
        (server.endpoint(), json!({"tls": {"ca": identity().certificate}}), "Check tls.ca"),
    ];

    sink(&server.endpoint(), login.clone()).check().await.unwrap();
    source(&server.endpoint(), "in", login.clone()).check().await.unwrap();
    join_all(failing.iter().map(|(endpoint, more, phrase)| async move {
        assert_unusable(sink(endpoint, more.clone()), phrase).await;
        assert!(source(endpoint, "in", more.clone()).check().await.unwrap_err().message.contains(*phrase));
        assert_source_fails(source(endpoint, "in", more.clone()), phrase).await;
    }))
    .await;

    for (field, value, phrase) in
        [("topics", json!(["missing"]), "not exist"), ("consumer_group", json!("no"), "group exists")]
    {
        let mut more = login.clone();
        more[field] = value;
        assert_source_fails(source(&server.endpoint(), "in", more), phrase).await;
    }
}

#[tokio::test]
async fn tls_against_a_plaintext_port_is_explained() {
    use tokio::io::AsyncWriteExt as _;

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let sink = sink(&listener.local_addr().unwrap().to_string(), json!({"tls": {}}));

    // A plaintext gRPC server starts with an HTTP/2 SETTINGS frame.
    let serve = async {
        let mut connections = Vec::new();
        while let Ok((mut connection, _)) = listener.accept().await {
            connection.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
            connections.push(connection);
        }
    };

    tokio::select! {
        () = assert_unusable(sink, "that it uses TLS") => {}
        () = serve => panic!("the listener has failed"),
    }
}

async fn a_successor_resumes(server: &RocketMq, login: &Value) {
    let large = all_bytes().repeat(100);
    server.produce(
        "in",
        &[StoredRecord { headers: vec![("a".into(), "1".into())], ..StoredRecord::new("key", &*large) }],
    );
    server.produce("second", &[StoredRecord::new("key", "value")]);
    let mut more = login.clone();
    more["topics"] = json!(["in", "second"]);
    let open = || source(&server.endpoint(), "in", more.clone());

    let mut source = open();
    let mut records = receive(&mut *source, 2).await;
    records.sort_by(|a, b| a.topic.cmp(&b.topic));
    assert_eq!((&*records[0].topic, &*records[0].key, &records[0].payload), ("in", "key", &large));
    assert_eq!(records[0].properties.user, [("a".into(), "1".into())]);
    source.acknowledge().await.unwrap();
    server.produce("in", &[StoredRecord::new("key", "unacknowledged")]);
    receive(&mut *source, 1).await;
    // A dropped source does not notify the server, just like a killed one.
    drop(source);
    assert_eq!(payloads(&receive(&mut *open(), 1).await), ["unacknowledged"]);
}

async fn a_deleted_topic_does_not_stop_the_others(server: &RocketMq, login: &Value) {
    let topics = ["kept", "deleted"];
    topics.iter().for_each(|topic| server.create_topic(topic, 1, "NORMAL"));
    server.create_group("kept", false);

    let mut more = login.clone();
    more["topics"] = json!(topics);

    let mut source = source(&server.endpoint(), "kept", more);
    server.produce("deleted", &[StoredRecord::new("key", "before")]);
    receive(&mut *source, 1).await;
    server.delete_topic("deleted");
    source.acknowledge().await.unwrap();

    let began = Instant::now();
    while !source.take_report().problem.is_some_and(|problem| problem.contains("topic deleted")) {
        assert_eq!(source.receive().await, Ok(Vec::new()));
        assert!(began.elapsed() < PROMPTLY);
    }

    server.produce("kept", &[StoredRecord::new("key", "after")]);
    assert_eq!(payloads(&receive(&mut *source, 1).await), ["after"]);
}

async fn held_messages_stay_invisible(server: &RocketMq, login: &Value) {
    /// Longer than the invisible time and the broker's delay in redelivering.
    const HOLD_TIME: Duration = Duration::from_secs(16);

    server.produce("slow", &[StoredRecord::new("key", "value")]);
    let [mut source, mut rival] = std::array::from_fn(|_| source(&server.endpoint(), "slow", login.clone()));
    receive(&mut *source, 1).await;

    let began = Instant::now();
    while began.elapsed() < HOLD_TIME {
        assert_eq!(rival.receive().await, Ok(Vec::new()));
    }

    source.acknowledge().await.unwrap();
}

async fn fifo_messages_return_in_order(server: &RocketMq, login: &Value) {
    let mut batch = vec![with_properties(record("ordered", "key", ""), &[("rollcall-via", "other/sink")])];
    batch.extend((1..100).map(|n| record("ordered", "key", n.to_string())));
    assert_eq!(send(&mut *sink(&server.endpoint(), login.clone()), &batch).await, []);
    let open = || source(&server.endpoint(), "ordered", login.clone());
    receive(&mut *open(), 1).await;

    let mut source = open();
    let mut records = Vec::new();
    while records.len() < batch.len() {
        records.extend(receive(&mut *source, 1).await);
        source.acknowledge().await.unwrap();
    }
    assert!(records.iter().map(|record| &record.payload).eq(batch.iter().map(|sent| &sent.record.message.payload)));
    let via = records[0].properties.user.iter().filter(|(name, _)| name == "rollcall-via").map(|(_, value)| value);
    assert_eq!(via.collect::<Vec<_>>(), ["other/sink", "cluster/test"]);
    assert_eq!(records[0].key, "key");
}
