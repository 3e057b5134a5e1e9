//! What the tests of Kafka and RocketMQ share: records, and the retry loops of a sink's or source's caller.

use rollcall_connectors::Context;
use rollcall_resources::integration::{
    BatchOutcome, RecordOutcome, Sink, SinkRecord, Source, SourceRecord, TargetSettings,
};
use rollcall_test_servers::{PASSWORD, StoredRecord, TlsIdentity};
use rollcall_types::{ClientId, Message, MessageId, MessageProperties, QoS, Record};
use serde_json::Value;
use std::{
    collections::{HashMap, HashSet},
    ops::Range,
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

pub(crate) const WRONG_PASSWORD: &str = "wrong-password";
/// The promised 15 s, with a margin for a busy machine.
pub(crate) const PROMPTLY: Duration = Duration::from_secs(25);
const DEADLINE: Duration = Duration::from_secs(120);
const RETRY_DELAY: Duration = Duration::from_millis(200);
const KEYS: u64 = 50;

pub(crate) fn context() -> Context {
    Context {
        cluster_id: "cluster".into(),
        name: "test".into(),
        instance: 0,
        secrets_dir: "secrets".into(),
        secrets: Default::default(),
        proxies: Default::default(),
        discovered: Default::default(),
    }
}

/// Parses and validates the union of two JSON objects.
pub(crate) fn settings<T: TargetSettings>(mut json: Value, more: Value) -> T {
    json.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    let settings: T = serde_json::from_value(json).unwrap();
    settings.validate().unwrap();
    settings
}

/// Returns the field that validation rejects.
pub(crate) fn invalid_field<T: TargetSettings>(json: Value) -> String {
    serde_json::from_value::<T>(json).unwrap().validate().unwrap_err().field
}

pub(crate) fn identity() -> TlsIdentity {
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    TlsIdentity { certificate: identity.cert.pem(), key: identity.signing_key.serialize_pem() }
}

pub(crate) fn record(topic: &str, key: &str, payload: impl Into<Vec<u8>>) -> SinkRecord {
    let unix_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64 - 60_000;
    let message = Message {
        topic: "sensors/1".to_owned(),
        payload: payload.into(),
        qos: QoS::AtLeastOnce,
        retain: false,
        properties: MessageProperties::default(),
    };

    let record = Record {
        id: MessageId::new(unix_ms, 1, rand::random()),
        client_id: ClientId::new("device").unwrap(),
        username: "user".into(),
        address: "127.0.0.1:1".into(),
        message: Arc::new(message),
    };

    let topic = topic.to_owned();
    let key = key.to_owned();
    SinkRecord {
        stream: "stream".into(),
        sequence: 0,
        via: "cluster/test".into(),
        topic,
        key,
        record,
        request: None,
        may_report_disconnect: true,
        received_at: std::time::Instant::now() - std::time::Duration::from_secs(60),
    }
}

pub(crate) fn with_properties(mut record: SinkRecord, user: &[(&str, &str)]) -> SinkRecord {
    let user = user.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    Arc::make_mut(&mut record.record.message).properties.user = user;
    record
}

pub(crate) fn all_bytes() -> Vec<u8> {
    (0..=255).collect()
}

/// Returns records of 256 bytes, spread over several keys.
pub(crate) fn numbered(topic: &str, sequences: Range<u64>) -> Vec<SinkRecord> {
    let numbered = |n| SinkRecord { sequence: n, ..record(topic, &format!("key-{}", n % KEYS), format!("{n:0256}")) };
    sequences.map(numbered).collect()
}

/// Asserts that [`numbered`] records are complete, and that their first copies are in order per key.
pub(crate) fn assert_ordered(stored: &[StoredRecord], count: u64) {
    let mut seen = HashSet::new();
    let mut last = HashMap::new();
    for record in stored {
        let sequence: u64 = record.header("rollcall-sequence").unwrap().parse().unwrap();
        assert_eq!(record.value.as_deref(), Some(format!("{sequence:0256}").as_bytes()));
        if seen.insert(sequence) {
            assert!(last.insert(&record.key, sequence) < Some(sequence), "record {sequence} is out of order");
        }
    }
    assert_eq!(seen, (0..count).collect());
}

pub(crate) fn values(stored: &[StoredRecord]) -> Vec<String> {
    stored.iter().map(|record| String::from_utf8_lossy(record.value.as_ref().unwrap()).into_owned()).collect()
}

/// Returns the error of the batch, or else that of the first record that must be retried.
pub(crate) fn failure(outcome: &BatchOutcome) -> Option<&str> {
    let of_record = outcome.records.iter().find_map(|record| match record {
        RecordOutcome::Refused(reason) | RecordOutcome::Unavailable(reason) => Some(reason),
        _ => None,
    });
    outcome.error.as_ref().map(|error| &error.message).or(of_record).map(String::as_str)
}

/// Sends a batch that must be settled by a single call, and returns the rejections.
pub(crate) async fn send(sink: &mut dyn Sink, batch: &[SinkRecord]) -> Vec<(usize, String)> {
    let outcome = sink.send(batch).await;
    assert_eq!((outcome.settled(), failure(&outcome)), (batch.len(), None));
    outcome.rejected()
}

/// Retries until a batch is settled, and returns the rejections.
pub(crate) async fn send_with_retries(sink: &mut dyn Sink, batch: &[SinkRecord]) -> Vec<(usize, String)> {
    let began = Instant::now();
    let mut total = BatchOutcome::default();
    total.records.resize(batch.len(), RecordOutcome::Unsettled);
    loop {
        let (positions, unsettled): (Vec<usize>, Vec<_>) =
            batch.iter().cloned().enumerate().filter(|(position, _)| !total.records[*position].is_settled()).unzip();
        let outcome = sink.send(&unsettled).await;
        positions.into_iter().zip(&outcome.records).for_each(|(position, one)| total.records[position] = one.clone());

        if total.settled() == batch.len() {
            return total.rejected();
        }

        assert!(began.elapsed() < DEADLINE, "{:?}", failure(&outcome));
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

pub(crate) fn assert_rejected(rejected: &[(usize, String)], expected: &[(usize, &str)]) {
    let matches = |((at, reason), (position, phrase)): (&(usize, String), &(usize, &str))| {
        at == position && reason.contains(phrase)
    };
    assert!(rejected.len() == expected.len() && rejected.iter().zip(expected).all(matches), "{rejected:#?}");
}

/// Asserts that sending fails promptly without settling anything.
pub(crate) async fn assert_outage(sink: &mut dyn Sink, batch: &[SinkRecord], phrase: &str) {
    let outcome = tokio::time::timeout(PROMPTLY, sink.send(batch)).await.unwrap();
    assert_eq!((outcome.settled(), outcome.rejected()), (0, Vec::new()), "expected {phrase}");
    assert_message(failure(&outcome).unwrap(), phrase);
}

/// Asserts that both calls of a sink explain why it cannot connect.
pub(crate) async fn assert_unusable(mut sink: Box<dyn Sink>, phrase: &str) {
    assert_message(&tokio::time::timeout(PROMPTLY, sink.check()).await.unwrap().expect_err(phrase).message, phrase);
    assert_outage(&mut *sink, &[record("topic", "key", "value")], phrase).await;
}

/// Asserts that a source fails promptly, after nothing but empty batches.
pub(crate) async fn assert_source_fails(mut source: Box<dyn Source>, phrase: &str) {
    let began = Instant::now();
    loop {
        match source.receive().await {
            Ok(records) => assert!(records.is_empty() && began.elapsed() < PROMPTLY, "expected {phrase}"),
            Err(error) => return assert_message(&error.message, phrase),
        }
    }
}

fn assert_message(message: &str, phrase: &str) {
    println!("{message}");
    assert!(message.contains(phrase), "expected {phrase:?} in {message:?}");
    assert!([PASSWORD, WRONG_PASSWORD, "PRIVATE KEY"].iter().all(|secret| !message.contains(secret)), "{message}");
}

/// Receives at least `count` records without acknowledging them.
pub(crate) async fn receive(source: &mut dyn Source, count: usize) -> Vec<SourceRecord> {
    let began = Instant::now();
    let mut records = Vec::new();
    while records.len() < count {
        assert!(began.elapsed() < PROMPTLY, "received {} of {count} records", records.len());
        records.extend(source.receive().await.unwrap());
    }

    println!("received {count} records in {:?}", began.elapsed());
    records
}

pub(crate) fn payloads(records: &[SourceRecord]) -> Vec<String> {
    records.iter().map(|record| String::from_utf8_lossy(&record.payload).into_owned()).collect()
}
