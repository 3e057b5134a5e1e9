//! The Kafka sink and source against Apache Kafka.

use crate::batches::*;
use futures_util::future::join_all;
use rollcall_connectors::kafka;
use rollcall_resources::integration::{KafkaSinkSettings, KafkaSourceSettings, RecordOutcome, Sink, Source};
use rollcall_test_servers::{Kafka, KafkaOptions, PASSWORD, StoredRecord, TlsIdentity, USERNAME, free_port};
use serde_json::{Value, json};
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};
use tokio::{
    io::AsyncReadExt as _,
    net::{TcpListener, TcpStream},
    time::timeout,
};

fn sink(address: &str, more: Value) -> Box<dyn Sink> {
    kafka::sink(&settings(json!({"bootstrap_servers": [address]}), more), context())
}

fn fixed_sink(address: &str, topic: &str, more: Value) -> Box<dyn Sink> {
    let base = settings(json!({"bootstrap_servers": [address]}), more);
    kafka::sink(&KafkaSinkSettings { fixed_topic: Some(topic.to_owned()), ..base }, context())
}

fn source(address: &str, topic: &str, more: Value) -> Box<dyn Source> {
    let base = json!({"bootstrap_servers": [address], "topics": [topic], "group_id": topic});
    kafka::source(&settings(base, more), context())
}

fn login(mechanism: &str, password: &str) -> Value {
    json!({"username": USERNAME, "password": password, "sasl_mechanism": mechanism})
}

#[test]
fn invalid_settings_name_their_field() {
    for address in ["kafka", "kafka://k:9092", "user:password@k:9092", "a:1,b:2", "k:0", "::1:9092"] {
        let json = json!({"bootstrap_servers": ["[::1]:9092", address]});
        assert_eq!(invalid_field::<KafkaSinkSettings>(json), "bootstrap_servers[1]");
    }

    assert_eq!(invalid_field::<KafkaSinkSettings>(json!({"bootstrap_servers": ["k:1"], "username": "u"})), "password");
    assert_eq!(invalid_field::<KafkaSinkSettings>(json!({"bootstrap_servers": ["k:1"], "password": "p"})), "username");

    let json = json!({"bootstrap_servers": ["k:1"], "key_partitions": 0});
    assert_eq!(invalid_field::<KafkaSinkSettings>(json), "key_partitions");

    let json = json!({"bootstrap_servers": ["k:1"], "topics": ["a/b"]});
    assert_eq!(invalid_field::<KafkaSourceSettings>(json), "topics[0]");
}

#[tokio::test]
async fn the_sink_delivers_rejects_and_survives_outages() {
    let Some(mut server) = Kafka::start("the Kafka sink", &KafkaOptions::default()) else { return };
    records_keep_their_content(&server).await;
    discovered_brokers_replace_a_bootstrap_server_that_is_down(&server).await;
    partitions_match_the_java_producer(&server).await;
    key_partitions_keeps_keys_in_place(&server).await;

    tombstones_replace_only_empty_values_with_a_key(&server).await;
    tokio::join!(only_the_faulty_records_are_rejected(&server), a_missing_fixed_topic_is_an_outage(&server));
    missing_authorization_is_an_outage(&server).await;
    outages_lose_and_reorder_nothing(&mut server).await;
}

async fn discovered_brokers_replace_a_bootstrap_server_that_is_down(server: &Kafka) {
    let shared = context();
    for address in [server.address(), "127.0.0.1:1".to_owned()] {
        let settings = settings(json!({"bootstrap_servers": [address]}), json!({}));
        kafka::sink(&settings, shared.clone()).check().await.unwrap();
    }
}

async fn records_keep_their_content(server: &Kafka) {
    for compression in ["none", "gzip", "snappy", "lz4"] {
        server.create_topic(compression, 1, &[]);
        let user = [("a", "1"), ("a", "2\r\nb: 3"), ("mqtt-client-id", "forged")];
        let batch = [with_properties(record(compression, "key", all_bytes()), &user), record(compression, "", "")];
        assert_eq!(send(&mut *sink(&server.address(), json!({"compression": compression})), &batch).await, []);

        let stored = server.read(compression);
        assert_eq!((&stored[0].key, &stored[0].value), (&Some("key".into()), &Some(all_bytes())));
        assert_eq!((&stored[1].key, &stored[1].value), (&None, &Some(Vec::new())));
        assert_eq!(stored[0].timestamp_ms, batch[0].record.id.time().unix_ms());

        let headers =
            batch[0].headers().into_iter().map(|(name, value)| (name.into_owned(), value.as_bytes().to_vec()));
        assert_eq!(stored[0].headers, headers.collect::<Vec<_>>());
    }
}

async fn partitions_match_the_java_producer(server: &Kafka) {
    const RECORDS: u64 = 20_000;

    server.create_topic("ours", 7, &[]);
    server.create_topic("theirs", 7, &[]);

    let mut sink = sink(&server.address(), json!({}));
    let records = numbered("ours", 0..RECORDS);
    let began = Instant::now();
    for batch in records.chunks(2000) {
        assert_eq!(send(&mut *sink, batch).await, []);
    }

    println!("sent {RECORDS} records in {:?}", began.elapsed());
    let stored = server.read("ours");
    assert_eq!(stored.len() as u64, RECORDS);
    assert_ordered(&stored, RECORDS);

    server.produce(
        "theirs",
        &records[..100].iter().map(|record| StoredRecord::new(&*record.key, "")).collect::<Vec<_>>(),
    );

    let expected: HashMap<_, _> =
        server.read("theirs").into_iter().map(|record| (record.key, record.partition)).collect();
    assert!(stored.iter().all(|record| record.partition == expected[&record.key]));
}

async fn tombstones_replace_only_empty_values_with_a_key(server: &Kafka) {
    server.create_topic("cleared", 1, &[]);
    let batch = [("k", "v"), ("k", ""), ("", "")].map(|(key, value)| record("cleared", key, value));
    for tombstones in [false, true] {
        let mut sink = fixed_sink(&server.address(), "cleared", json!({"tombstones": tombstones}));
        assert_eq!(send(&mut *sink, &batch).await, []);
    }

    let nulls: Vec<_> = server.read("cleared").iter().map(|stored| stored.value.is_none()).collect();
    assert_eq!(nulls, [false, false, false, false, true, false]);
}

async fn key_partitions_keeps_keys_in_place(server: &Kafka) {
    server.create_topic("grown", 2, &[]);
    let open = |partitions: u32| fixed_sink(&server.address(), "grown", json!({"key_partitions": partitions}));
    let batch = numbered("grown", 0..50);
    assert_outage(&mut *open(3), &batch, "key_partitions").await;
    assert_eq!(send(&mut *open(2), &batch).await, []);

    server.add_partitions("grown", 5);
    assert_eq!(send(&mut *open(2), &batch).await, []);

    let mut partitions = HashMap::new();
    for record in server.read("grown") {
        assert_eq!(*partitions.entry(record.key).or_insert(record.partition), record.partition);
    }
}

async fn a_missing_fixed_topic_is_an_outage(server: &Kafka) {
    let mut sink = fixed_sink(&server.address(), "fixed", json!({}));
    let batch = numbered("fixed", 0..10);
    assert!(sink.check().await.unwrap_err().message.contains("does not exist"));
    assert!(sink.send(&batch).await.error.unwrap().message.contains("does not exist"));
    server.create_topic("fixed", 1, &[]);
    sink.check().await.unwrap();
    assert_eq!(send(&mut *sink, &batch).await, []);
}

async fn only_the_faulty_records_are_rejected(server: &Kafka) {
    server.create_topic("small", 1, &["max.message.bytes=5000"]);
    server.create_topic("compacted", 1, &["cleanup.policy=compact"]);

    let mut sink = sink(&server.address(), json!({}));
    let mut batch = numbered("small", 0..200);
    batch.insert(20, record("small", "key-1", vec![0; 6000]));
    batch.insert(30, record("small", "key-1", vec![0; 33 << 20]));
    batch.insert(40, record("missing", "key", "value"));

    batch.insert(50, record("a/b\n", "key", "value"));
    batch.insert(60, record("", "key", "value"));
    batch.extend([("a", "1"), ("", "2"), ("b", "3")].map(|(key, value)| record("compacted", key, value)));

    let expected =
        [(20, "too large"), (30, "too large"), (40, "not exist"), (50, "invalid"), (60, "invalid"), (206, "a key")];
    assert_rejected(&send_with_retries(&mut *sink, &batch).await, &expected);

    let stored = server.read("small");
    assert_eq!(stored.len(), 200);
    assert_ordered(&stored, 200);
    assert_eq!(values(&server.read("compacted")), ["1", "3"]);

    let batch = [record("missing", "key", "value")];
    assert_rejected(&send(&mut *sink, &batch).await, &[(0, "not exist")]);
    server.create_topic("missing", 1, &[]);
    assert_eq!(send(&mut *sink, &batch).await, []);

    // Other topics do not wait while Kafka may still create one.
    let outcome = sink.send(&[record("new", "key", "value"), record("missing", "key", "value")]).await;
    assert!(matches!(outcome.records[..], [RecordOutcome::Unavailable(_), RecordOutcome::Delivered]), "{outcome:?}");
}

async fn missing_authorization_is_an_outage(server: &Kafka) {
    server.create_topic("guarded", 1, &[]);
    let mut sink = sink(&server.sasl_address(), login("PLAIN", PASSWORD));
    let mut batch = numbered("guarded", 0..500);

    server.allow("hidden", "CREATE");
    server.allow("guarded", "DESCRIBE");
    assert_outage(&mut *sink, &[record("hidden", "key", "value")], "not authorized").await;
    assert_outage(&mut *sink, &batch, "not authorized").await;

    let mut fixed = fixed_sink(&server.sasl_address(), "guarded", login("PLAIN", PASSWORD));
    assert!(fixed.check().await.unwrap_err().message.contains("not authorized"));
    assert!(fixed.send(&batch).await.error.unwrap().message.contains("not authorized"));

    // This user cannot read the topic's size limit.
    server.allow("guarded", "WRITE");
    batch.insert(100, record("guarded", "key-1", vec![0; 2 << 20]));
    assert_rejected(&send(&mut *sink, &batch).await, &[(100, "too large")]);
    assert_ordered(&server.read("guarded"), 500);

    let outcome = sink.send(&[record("hidden", "key", "value"), record("guarded", "key", "value")]).await;
    assert!(matches!(outcome.records[..], [RecordOutcome::Refused(_), RecordOutcome::Delivered]), "{outcome:?}");
}

async fn outages_lose_and_reorder_nothing(server: &mut Kafka) {
    server.create_topic("outage", 3, &[]);
    let [mut sink, mut idle, mut lost] = std::array::from_fn(|_| sink(&server.address(), json!({})));
    let batch = numbered("outage", 0..3000);
    let unknown = [record("unknown", "key", "value")];
    assert_eq!(send(&mut *sink, &batch[..1000]).await, []);
    assert_rejected(&send_with_retries(&mut *lost, &unknown).await, &[(0, "not exist")]);
    idle.check().await.unwrap();

    server.pause();
    let (checked, outcome, ()) = tokio::join!(
        idle.check(),
        timeout(PROMPTLY, sink.send(&batch[1000..2000])),
        assert_outage(&mut *lost, &unknown, "timed out"),
    );
    checked.unwrap_err();
    let outcome = outcome.unwrap();
    assert!(matches!(outcome.records[0], RecordOutcome::Unavailable(_)));
    assert!(!outcome.records.iter().any(RecordOutcome::is_settled));
    assert!(outcome.error.unwrap().message.contains("timed out"));
    server.resume();
    assert_eq!(send_with_retries(&mut *sink, &batch[1000..2000]).await, []);

    server.kill();
    assert_outage(&mut *sink, &batch[2000..], "unreachable").await;
    server.restart();
    assert_eq!(send_with_retries(&mut *sink, &batch[2000..]).await, []);
    assert_ordered(&server.read("outage"), 3000);
}

#[tokio::test]
async fn a_certificate_that_is_its_own_authority_is_rejected_with_the_remedy() {
    let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let key = rcgen::KeyPair::generate().unwrap();
    let identity = TlsIdentity { certificate: params.self_signed(&key).unwrap().pem(), key: key.serialize_pem() };

    let options = KafkaOptions { auto_create_topics: true, tls: Some(identity.clone()), advertised_port: None };
    let Some(server) = Kafka::start("Kafka with an authority as its certificate", &options) else { return };

    let mut more = login("SCRAM-SHA-512", PASSWORD);
    more["tls"] = json!({"ca": identity.certificate});
    let error = fixed_sink(&server.tls_address(), "created", more).check().await.unwrap_err();
    assert!(error.message.contains("basicConstraints=CA:FALSE"), "{error}");
}

#[tokio::test]
async fn connections_are_secured_and_their_failures_explained() {
    let stranger = identity();
    let identity = identity();
    let advertised_port = free_port();
    let options =
        KafkaOptions { auto_create_topics: true, tls: Some(identity.clone()), advertised_port: Some(advertised_port) };
    let Some(server) = Kafka::start("Kafka's security settings", &options) else { return };

    let with_tls = |mut json: Value, ca: &str| {
        json["tls"] = json!({"ca": ca});
        json
    };

    let ca = &identity.certificate;
    let working = [
        (server.sasl_address(), login("PLAIN", PASSWORD)),
        (server.sasl_address(), login("SCRAM-SHA-256", PASSWORD)),
        (server.tls_address(), with_tls(login("SCRAM-SHA-512", PASSWORD), ca)),
        (server.mutual_tls_address(), json!({"tls": {"ca": ca, "certificate": ca, "key": identity.key}})),
    ];

    fixed_sink(&server.address(), "checked", json!({})).check().await.unwrap();
    for (address, more) in &working {
        let mut sink = fixed_sink(address, "created", more.clone());
        sink.check().await.unwrap();
        assert_eq!(send(&mut *sink, &[record("created", "key", "value")]).await, []);
    }

    let (address, more) = &working[2];
    assert_eq!(receive(&mut *source(address, "created", more.clone()), working.len()).await.len(), working.len());

    source(address, "created", more.clone()).check().await.unwrap();
    let error = source(address, "checked", more.clone()).check().await.expect_err("a check has created its topic");
    assert!(error.message.contains("does not exist"));

    let failing = [
        (format!("127.0.0.1:{}", free_port()), json!({}), "Check bootstrap_servers"),
        (server.sasl_address(), login("PLAIN", WRONG_PASSWORD), "Check username and password"),
        (server.sasl_address(), login("SCRAM-SHA-512", WRONG_PASSWORD), "Check username and password"),
        (server.sasl_address(), login("PLAIN", "file:absent"), "cannot read the secret file"),
        (server.sasl_address(), json!({}), "requires TLS or SASL"),
        (server.address(), login("PLAIN", PASSWORD), "does not use SASL"),
        (server.address(), with_tls(json!({}), ca), "Check that the listener uses TLS"),
        (server.tls_address(), login("SCRAM-SHA-512", PASSWORD), "requires TLS"),
        (server.tls_address(), with_tls(login("PLAIN", PASSWORD), ca), "Check sasl_mechanism"),
        (server.tls_address(), with_tls(json!({}), &stranger.certificate), "Check tls.ca"),
        (server.mutual_tls_address(), with_tls(json!({}), ca), "tls.certificate"),
        (server.proxied_address(), json!({}), &*format!("advertised address 127.0.0.1:{advertised_port}")),
    ];
    join_all(failing.iter().map(|(address, more, phrase)| async move {
        assert_unusable(sink(address, more.clone()), phrase).await;
        assert!(source(address, "created", more.clone()).check().await.unwrap_err().message.contains(*phrase));
        assert_source_fails(source(address, "created", more.clone()), phrase).await;
    }))
    .await;
}

#[tokio::test]
async fn dropping_a_sink_closes_its_connection() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut sink = sink(&silent.local_addr().unwrap().to_string(), json!({}));
    let batch = [record("topic", "key", "value")];
    let mut connection: TcpStream = tokio::select! {
        outcome = sink.send(&batch) => panic!("{outcome:?}"),
        accepted = silent.accept() => accepted.unwrap().0,
    };

    drop(sink);

    // The client's own timeouts are longer.
    drop(timeout(Duration::from_secs(4), connection.read_to_end(&mut Vec::new())).await.unwrap());
}

#[tokio::test]
async fn the_source_commits_only_what_is_acknowledged() {
    let Some(mut server) = Kafka::start("the Kafka source", &KafkaOptions::default()) else { return };
    tokio::join!(
        a_successor_resumes(&server),
        latest_skips_only_the_past(&server),
        problems_are_reported(&server),
        deleted_records_are_counted(&server),
        a_deleted_topic_does_not_stop_the_others(&server)
    );

    server.create_topic("idle", 1, &[]);
    server.produce("idle", &[StoredRecord::new("key", "value")]);
    let mut source = source(&server.address(), "idle", json!({}));
    receive(&mut *source, 1).await;
    assert_eq!(source.receive().await, Ok(Vec::new()));
    source.acknowledge().await.unwrap();
    server.add_partitions("idle", 2);
    let added: Vec<_> = (0..20).map(|key| StoredRecord::new(format!("key-{key}").as_str(), "added")).collect();
    server.produce("idle", &added);
    let began = Instant::now();
    while !receive(&mut *source, 1).await.iter().any(|record| record.offset == Some((1, 0))) {
        assert!(began.elapsed() < PROMPTLY);
    }
    drop(source);

    server.produce("in", &[StoredRecord::new("key", "value")]);
    let mut source = self::source(&server.address(), "in", json!({}));
    receive(&mut *source, 4).await;
    server.kill();
    source.receive().await.unwrap_err();
}

async fn a_successor_resumes(server: &Kafka) {
    server.create_topic("in", 1, &[]);
    let headers = [("a", &b"1"[..]), ("binary", b"\xff"), ("a", b"2")].map(|(name, value)| (name.into(), value.into()));
    let first = StoredRecord { headers: headers.into(), ..StoredRecord::new("key", all_bytes()) };
    server.produce("in", &[first, StoredRecord::default()]);
    let open = || source(&server.address(), "in", json!({"group_id": null}));

    let mut source = open();
    let records = receive(&mut *source, 2).await;
    assert_eq!((&*records[0].topic, &*records[0].key, &records[0].payload), ("in", "key", &all_bytes()));
    assert_eq!(
        records[0].properties.user,
        [("a".into(), "1".into()), ("binary-base64".into(), "/w==".into()), ("a".into(), "2".into())]
    );
    assert_eq!((&*records[1].key, records[1].payload.len()), ("", 0));
    source.acknowledge().await.unwrap();
    server.produce("in", &[StoredRecord::new("key", "unacknowledged")]);
    receive(&mut *source, 1).await;
    assert_eq!(source.receive().await, Ok(Vec::new()));
    // A dropped source does not leave its group, just like a killed one.
    drop(source);
    assert_eq!(payloads(&receive(&mut *open(), 1).await), ["unacknowledged"]);
}

async fn latest_skips_only_the_past(server: &Kafka) {
    server.create_topic("latest", 1, &[]);
    server.produce("latest", &[StoredRecord::new("key", "old")]);

    let open = || source(&server.address(), "latest", json!({"start_from": "latest"}));
    let mut source = open();
    let began = Instant::now();

    // Records are skipped until the source has joined its group.
    let received = loop {
        server.produce("latest", &[StoredRecord::new("key", format!("{:?}", began.elapsed()))]);
        let records = source.receive().await.unwrap();
        if !records.is_empty() {
            break payloads(&records);
        }
        assert!(began.elapsed() < PROMPTLY);
    };
    assert_ne!(received[0], "old");

    drop(source);
    server.add_partitions("latest", 3);

    let added: Vec<_> = (0..20).map(|key| StoredRecord::new(format!("key-{key}").as_str(), "added")).collect();
    server.produce("latest", &added);

    let mut successor = open();
    let mut all = Vec::new();
    let began = Instant::now();
    while all.iter().filter(|payload| *payload == "added").count() < added.len() {
        all.extend(payloads(&successor.receive().await.unwrap()));
        assert!(began.elapsed() < PROMPTLY, "{all:?}");
    }
    assert_eq!(all.iter().find(|payload| *payload != "added"), Some(&received[0]));
}

async fn deleted_records_are_counted(server: &Kafka) {
    server.create_topic("trimmed", 1, &[]);
    let mut source = source(&server.address(), "trimmed", json!({"start_from": "latest"}));
    assert_eq!(source.receive().await, Ok(Vec::new()));
    server.produce("trimmed", &["1", "2", "3", "4", "5"].map(|value| StoredRecord::new("key", value)));
    server.delete_records("trimmed", 0, 3);
    assert_eq!(payloads(&receive(&mut *source, 2).await), ["4", "5"]);
    assert_eq!([source.take_report().lost, source.take_report().lost], [3, 0]);
}

async fn a_deleted_topic_does_not_stop_the_others(server: &Kafka) {
    let topics = ["kept", "deleted"];
    topics.iter().for_each(|topic| server.create_topic(topic, 1, &[]));

    let mut source = source(&server.address(), "kept", json!({"topics": topics, "start_from": "latest"}));
    assert_eq!(source.receive().await, Ok(Vec::new()));

    server.produce("deleted", &[StoredRecord::new("key", "before")]);
    receive(&mut *source, 1).await;
    server.delete_topic("deleted");
    source.acknowledge().await.unwrap();
    assert_eq!(source.receive().await, Ok(Vec::new()));

    server.produce("kept", &[StoredRecord::new("key", "during")]);
    assert_eq!(payloads(&receive(&mut *source, 1).await), ["during"]);
    assert!(source.take_report().problem.unwrap().contains("topic deleted does not exist"));

    source.acknowledge().await.unwrap();
    server.create_topic("deleted", 1, &[]);
    server.produce("deleted", &[StoredRecord::new("key", "after")]);
    assert_eq!(payloads(&receive(&mut *source, 1).await), ["after"]);
    assert_eq!(source.take_report().problem, None);
}

async fn problems_are_reported(server: &Kafka) {
    assert_source_fails(source(&server.address(), "missing", json!({})), "does not exist").await;
    server.create_topic("unreadable", 1, &[]);
    server.allow("unreadable", "DESCRIBE");
    assert_source_fails(source(&server.sasl_address(), "unreadable", login("PLAIN", PASSWORD)), "not authorized").await;
}
