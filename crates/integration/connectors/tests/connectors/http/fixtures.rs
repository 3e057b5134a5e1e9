//! Records, contexts and certificates for the HTTP and MQTT tests.

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rollcall_connectors::Context;
use rollcall_resources::integration::{BatchOutcome, SinkRecord, TargetSettings};
use rollcall_types::{ClientId, Message, MessageId, MessageProperties, QoS, Record};
use serde_json::Value;
use std::sync::Arc;
use tokio::net::TcpSocket;

/// 2024-02-29T23:59:58.007Z.
const TIME_MS: u64 = 1_709_251_198_007;

pub(crate) fn context(cluster_id: &str) -> Context {
    Context {
        cluster_id: cluster_id.into(),
        name: "out".into(),
        instance: 3,
        secrets_dir: "no-secrets".into(),
        secrets: Default::default(),
        proxies: Default::default(),
        discovered: Default::default(),
    }
}

/// Returns valid settings, of the fields of both objects.
pub(crate) fn settings<T: TargetSettings>(mut base: Value, more: Value) -> T {
    base.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    let settings: T = serde_json::from_value(base).unwrap();
    settings.validate().unwrap();
    settings
}

/// Returns the text of the error that the settings cause.
pub(crate) fn invalid<T: TargetSettings>(settings: Value) -> String {
    serde_json::from_value::<T>(settings)
        .map_or_else(|error| error.to_string(), |all| all.validate().unwrap_err().to_string())
}

pub(crate) fn record(sequence: u64, topic: &str, key: &str, payload: impl Into<Vec<u8>>) -> SinkRecord {
    let message = Message {
        topic: "sensors/1".into(),
        payload: payload.into(),
        qos: QoS::AtLeastOnce,
        retain: false,
        properties: MessageProperties::default(),
    };

    let record = Record {
        id: MessageId::new(TIME_MS, 1, sequence),
        client_id: ClientId::new("device").unwrap(),
        username: "".into(),
        address: "127.0.0.1".into(),
        message: Arc::new(message),
    };

    SinkRecord {
        stream: "s".into(),
        sequence,
        via: "here/out".into(),
        topic: topic.into(),
        key: key.into(),
        record,
        request: None,
        may_report_disconnect: true,
        received_at: std::time::Instant::now(),
    }
}

/// Returns records with one topic and key, whose payloads are their numbers.
pub(crate) fn numbered(topic: &str, count: u64) -> Vec<SinkRecord> {
    (0..count).map(|number| record(number, topic, "k", number.to_string())).collect()
}

pub(crate) fn message(record: &mut SinkRecord) -> &mut Message {
    Arc::make_mut(&mut record.record.message)
}

pub(crate) fn delivered(settled: usize) -> BatchOutcome {
    BatchOutcome::delivered(settled)
}

pub(crate) fn rejected(outcome: &BatchOutcome) -> Vec<usize> {
    outcome.rejected().iter().map(|(index, _)| *index).collect()
}

/// Asserts that all records must wait, for the given reason.
#[track_caller]
pub(crate) fn assert_waits(outcome: &BatchOutcome, reason: &str) {
    let message = crate::batches::failure(outcome).unwrap_or_default();
    assert!(outcome.settled() == 0 && outcome.rejected().is_empty() && message.contains(reason), "{outcome:?}");
    assert!(!message.contains("hunter2"), "{message}");
}

/// Returns a port that refuses connections while the socket exists.
pub(crate) fn closed_port() -> (TcpSocket, u16) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let port = socket.local_addr().unwrap().port();
    (socket, port)
}

/// An authority and a certificate that it has signed, in PEM.
pub(crate) struct Certificates {
    pub(crate) ca: String,
    pub(crate) certificate: String,
    pub(crate) key: String,
}

impl Certificates {
    pub(crate) fn new(host: &str) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "test authority");
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new(vec![host.to_owned()]).unwrap().signed_by(&key, &issuer).unwrap();
        Certificates { ca: issuer.pem(), certificate: certificate.pem(), key: key.serialize_pem() }
    }
}
