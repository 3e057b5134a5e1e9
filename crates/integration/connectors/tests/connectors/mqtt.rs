//! Tests against another MQTT broker.

mod bridge;
mod mosquitto;
mod scripted;

use crate::http::fixtures::{
    Certificates, assert_waits, closed_port, context, delivered, invalid, message, numbered, record, rejected, settings,
};
use mosquitto::Mosquitto;
use rollcall_connectors::mqtt;
use rollcall_resources::integration::{
    MqttSinkSettings, MqttSourceSettings, Sink, Source, SourceRecord, TargetSettings as _,
};
use rollcall_types::{MessageProperties, QoS};
use serde_json::{Value, json};

fn sink(port: u16, more: Value) -> Box<dyn Sink> {
    mqtt::sink(&settings(json!({"url": format!("mqtt://127.0.0.1:{port}")}), more), context("here"))
}

fn source(port: u16, cluster_id: &str, more: Value) -> Box<dyn Source> {
    let base = json!({"url": format!("mqtt://127.0.0.1:{port}"), "filters": ["t/#"]});
    mqtt::source(&settings(base, more), context(cluster_id))
}

/// Returns a source that has subscribed. Receiving a retained message proves that without waiting for an empty batch.
async fn subscribed(port: u16, cluster_id: &str, more: Value) -> Box<dyn Source> {
    let mut marker = record(0, "t/marker", "k", "marker");
    marker.via = "elsewhere/out".into();
    message(&mut marker).retain = true;
    assert_eq!(sink(port, json!({"client_id": "marker"})).send(&[marker]).await, delivered(1));
    let mut source = source(port, cluster_id, more);
    assert!(take(&mut source, 1).await[0].retain);
    source
}

/// Receives and acknowledges at least `count` records.
async fn take(source: &mut Box<dyn Source>, count: usize) -> Vec<SourceRecord> {
    const EMPTY_BATCHES_MAX: usize = 5;

    let mut records = Vec::new();
    let mut empty_batches = 0;
    while records.len() < count {
        let batch = source.receive().await.unwrap();
        empty_batches += usize::from(batch.is_empty());
        assert!(empty_batches < EMPTY_BATCHES_MAX, "received {} of {count}", records.len());
        records.extend(batch);
        source.acknowledge().await.unwrap();
    }

    records
}

fn received_ago(seconds: u64) -> std::time::Instant {
    std::time::Instant::now() - std::time::Duration::from_secs(seconds)
}

fn payloads(records: &[SourceRecord]) -> Vec<&str> {
    records.iter().map(|record| str::from_utf8(&record.payload).unwrap()).collect()
}

#[test]
fn settings_are_validated_and_endpoints_are_normalized() {
    for (url, endpoint) in
        [("mqtt://Host", "host:1883"), ("MQTTS://host/", "host:8883"), ("mqtt://[0::1]:01", "[::1]:1")]
    {
        assert_eq!(settings::<MqttSinkSettings>(json!({"url": url}), json!({})).endpoint(), endpoint);
        assert_eq!(settings::<MqttSourceSettings>(json!({"url": url}), json!({"filters": ["#"]})).endpoint(), endpoint);
    }

    for (error, expected) in [
        (invalid::<MqttSinkSettings>(json!({"url": "mqtt://me:hunter2@h"})), "url: must not contain credentials"),
        (invalid::<MqttSinkSettings>(json!({"url": "tcp://h"})), "url: must start with mqtt://"),
        (invalid::<MqttSinkSettings>(json!({"url": "mqtt://h/topic"})), "url: must not have a path"),
        (invalid::<MqttSinkSettings>(json!({"url": "mqtt://h", "tls": {}})), "tls: needs a url"),
        (invalid::<MqttSinkSettings>(json!({"url": "mqtt://h", "client_id": ""})), "client_id:"),
        (invalid::<MqttSinkSettings>(json!({"url": "mqtt://h", "version": "4"})), "must be the string \"5\""),
        (invalid::<MqttSourceSettings>(json!({"url": "mqtt://h", "filters": []})), "filters:"),
        (invalid::<MqttSourceSettings>(json!({"url": "mqtt://h", "filters": ["a", "#/b"]})), "filters[1]:"),
    ] {
        assert!(error.starts_with(expected) && !error.contains("hunter2"), "{error}");
    }
}

#[tokio::test]
async fn payload_retain_and_properties_cross_the_bridge() {
    let Some(broker) = Mosquitto::open() else { return };
    let mut source = subscribed(broker.port, "there", json!({})).await;
    let mut batch =
        [record(7, "t/é", "k", "text"), record(8, "t/b", "k", (0..=255).cycle().take(3_000_000).collect::<Vec<u8>>())];

    let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let mut properties = MessageProperties {
        utf8_payload: true,
        expiry_s: Some(600),
        content_type: Some("text/plain".into()),
        response_topic: Some("reply".into()),
        correlation_data: Some(vec![0, 255]),
        user: vec![pair("a", "1"), pair("a", "2")],
    };

    batch[0].received_at = received_ago(0);
    message(&mut batch[0]).properties = properties.clone();
    message(&mut batch[0]).retain = true;
    assert_eq!(sink(broker.port, json!({})).send(&batch).await, delivered(2));

    let received = take(&mut source, 2).await;
    properties.user.extend([
        pair("rollcall-via", "here/out"),
        pair("rollcall-stream", "s"),
        pair("rollcall-sequence", "7"),
        pair("mqtt-message-id", &batch[0].record.id.to_string()),
    ]);
    properties.expiry_s = received[0].properties.expiry_s.filter(|seconds| *seconds > 500).or(Some(600));

    let topic = "t/é".into();
    let payload = b"text".into();
    let qos = Some(QoS::AtLeastOnce);
    assert_eq!(
        received[0],
        SourceRecord { topic, key: String::new(), payload, qos, retain: true, properties, ..SourceRecord::default() }
    );
    assert!(received[1].payload == batch[1].record.message.payload && !received[1].retain);
}

#[tokio::test]
async fn many_messages_arrive_in_order_in_both_versions() {
    for more in [json!({}), json!({"version": "3.1.1"})] {
        let Some(broker) = Mosquitto::open() else { return };
        let mut source = subscribed(broker.port, "there", more.clone()).await;
        assert_eq!(sink(broker.port, more).send(&numbered("t/a", 500)).await, delivered(500));
        let expected: Vec<_> = (0..500).map(|number| number.to_string()).collect();
        assert_eq!(payloads(&take(&mut source, 500).await), expected);
    }
}

#[tokio::test]
async fn invalid_and_oversized_records_are_rejected_alone() {
    let Some(broker) = Mosquitto::start("allow_anonymous true\nmax_packet_size 2000\nmessage_size_limit 500", &[])
    else {
        return;
    };

    let mut batch: Vec<_> =
        (0..).zip(["t/a", "t/#", "", "t/\0", "t/\n"]).map(|(n, topic)| record(n, topic, "k", "x")).collect();
    batch.extend([(5, 3000), (6, 1000), (7, 1)].map(|(number, bytes)| record(number, "t/a", "k", vec![0; bytes])));

    for more in [json!({}), json!({"version": "3.1.1", "packet_bytes_max": 500})] {
        let outcome = sink(broker.port, more).send(&batch).await;
        assert_eq!((outcome.settled(), rejected(&outcome), outcome.error), (8, vec![1, 2, 3, 4, 5, 6], None));
    }
}

#[tokio::test]
async fn a_new_source_receives_what_was_not_acknowledged_and_no_retained_message_again() {
    for more in [json!({}), json!({"version": "3.1.1"})] {
        let Some(broker) = Mosquitto::open() else { return };
        let mut sink = sink(broker.port, json!({}));
        let batch = numbered("t/a", 3);
        let mut first = subscribed(broker.port, "there", more.clone()).await;
        sink.send(&batch[..1]).await;
        assert_eq!(payloads(&first.receive().await.unwrap()), ["0"]);

        drop(first);
        sink.send(&batch[1..2]).await;

        let mut second = source(broker.port, "there", more);
        assert_eq!(payloads(&take(&mut second, 2).await), ["0", "1"]);

        sink.send(&batch[2..]).await;
        assert_eq!(payloads(&take(&mut second, 1).await), ["2"]);
    }
}

#[tokio::test]
async fn changed_filters_apply_to_a_resumed_session() {
    let Some(broker) = Mosquitto::open() else { return };
    drop(subscribed(broker.port, "there", json!({})).await);
    let mut source = source(broker.port, "there", json!({"filters": ["u/+"]}));
    assert_eq!(source.receive().await.unwrap(), []);
    sink(broker.port, json!({})).send(&[record(0, "t/a", "k", "old"), record(1, "u/a", "k", "new")]).await;
    assert_eq!(payloads(&take(&mut source, 1).await), ["new"]);
}

#[tokio::test]
async fn a_removed_filter_is_unsubscribed_and_causes_no_second_copy() {
    let Some(broker) = Mosquitto::open() else { return };
    for version in [json!({"client_id": "five"}), json!({"client_id": "three", "version": "3.1.1"})] {
        let history = mqtt::FilterHistory::default();
        for filter in ["$share/g/t/#", "t/#"] {
            let base = json!({"url": format!("mqtt://127.0.0.1:{}", broker.port), "filters": [filter]});
            let settings: MqttSourceSettings = settings(base, version.clone());
            let client = mqtt::Client::for_source(&settings, context("there"));
            let mut source = mqtt::source_with_history(&settings, client, history.clone());
            assert_eq!(source.receive().await.unwrap(), []);

            if filter == "t/#" {
                assert_eq!(sink(broker.port, json!({})).send(&numbered("t/a", 2)).await, delivered(2));
                assert_eq!(payloads(&take(&mut source, 2).await), ["0", "1"]);
            }
        }
    }
}

#[tokio::test]
async fn an_added_filter_gets_its_retained_messages_over_mqtt_3() {
    let Some(broker) = Mosquitto::open() else { return };
    let mut batch = [record(0, "t/a", "k", "first"), record(1, "u/a", "k", "added")];
    for retained in &mut batch {
        message(retained).retain = true;
    }
    assert_eq!(sink(broker.port, json!({})).send(&batch).await, delivered(2));

    let history = mqtt::FilterHistory::default();
    for (filters, expected) in [(json!(["t/#"]), "first"), (json!(["t/#", "u/#"]), "added")] {
        let base = json!({"url": format!("mqtt://127.0.0.1:{}", broker.port), "version": "3.1.1"});
        let settings: MqttSourceSettings = settings(base, json!({"filters": filters}));
        let client = mqtt::Client::for_source(&settings, context("there"));
        let mut source = mqtt::source_with_history(&settings, client, history.clone());
        assert_eq!(payloads(&take(&mut source, 1).await), [expected]);
        assert_eq!(source.receive().await.unwrap(), []);
    }
}

#[tokio::test]
async fn a_will_adapts_to_a_broker_without_retained_messages_or_qos_1() {
    let config = "allow_anonymous true\nretain_available false\nmax_qos 0";
    let Some(broker) = Mosquitto::start(config, &[]) else { return };
    let base = json!({"url": format!("mqtt://127.0.0.1:{}", broker.port), "client_id": "site"});
    let bridge: MqttSinkSettings = settings(base, json!({"exact_client_id": true, "notification": {"topic": "state"}}));
    let client = mqtt::Client::for_sink(&bridge, context("here"));
    mqtt::sink_with_client(&bridge, client).check().await.unwrap();
}

#[tokio::test]
async fn a_takeover_without_a_reason_code_names_the_client_id() {
    let Some(broker) = Mosquitto::open() else { return };
    let same = json!({"client_id": "site", "version": "3.1.1", "clean_session": true});
    let mut first = subscribed(broker.port, "there", same.clone()).await;
    let mut second = source(broker.port, "there", same);
    take(&mut second, 1).await;
    let error = first.receive().await.unwrap_err().message;
    assert!(error.contains(r#"another client may use the client id "site""#), "{error}");
}

#[tokio::test]
async fn echoes_are_skipped_and_do_not_fill_the_window() {
    let Some(broker) = Mosquitto::open() else { return };
    let mut source = subscribed(broker.port, "here", json!({})).await;
    let mut batch = numbered("t/a", 1501);
    batch[1500].via = "here2/out".into();
    assert_eq!(sink(broker.port, json!({"strict_order": false})).send(&batch).await, delivered(1501));
    assert_eq!(payloads(&take(&mut source, 1).await), ["1500"]);
}

#[tokio::test]
async fn the_sink_waits_through_an_outage_and_the_source_reports_it() {
    let Some(mut broker) = Mosquitto::open() else { return };
    let mut source = subscribed(broker.port, "there", json!({})).await;
    let mut sink = sink(broker.port, json!({}));
    sink.check().await.unwrap();
    broker.kill();
    assert!(source.receive().await.unwrap_err().message.contains("closed the connection"));
    assert_waits(&sink.send(&numbered("t/a", 2)).await, "127.0.0.1");

    broker.restart();
    assert_eq!(sink.send(&numbered("t/a", 2)).await, delivered(2));

    sink.check().await.unwrap();
}

#[tokio::test]
async fn a_wrong_password_or_a_missing_permission_makes_messages_wait() {
    let files = [("passwords", "me:right\n"), ("acl", "user me\ntopic t/#\n")];
    let Some(broker) = Mosquitto::start("password_file {dir}/passwords\nacl_file {dir}/acl", &files) else { return };
    for version in ["5", "3.1.1"] {
        let login = |password| sink(broker.port, json!({"version": version, "username": "me", "password": password}));
        assert_waits(&login("hunter2").send(&numbered("t/a", 1)).await, "check username");
        assert_eq!(login("right").send(&numbered("t/a", 1)).await, delivered(1));
    }

    let mut sink = sink(broker.port, json!({"username": "me", "password": "right"}));
    assert_waits(&sink.send(&numbered("other", 2)).await, "refused a message: reason 0x87");

    let outcome = sink.send(&numbered("$events/gap", 1)).await;
    assert!(outcome.rejected()[0].1.contains("brokers reserve"), "{outcome:?}");
}

#[tokio::test]
async fn tls_works_and_each_connection_failure_has_its_own_message() {
    let Certificates { ca, certificate, key } = Certificates::new("127.0.0.1");
    let config =
        "allow_anonymous true\ncafile {dir}/ca\ncertfile {dir}/cert\nkeyfile {dir}/key\nrequire_certificate true";
    let Some(secure) = Mosquitto::start(config, &[("ca", &ca), ("cert", &certificate), ("key", &key)]) else { return };
    let Some(plain) = Mosquitto::open() else { return };

    let tls = |port: u16, tls: Value| sink(port, json!({"url": format!("mqtts://127.0.0.1:{port}"), "tls": tls}));
    let batch = [record(0, "t/a", "k", vec![1; 1_000_000])];
    let mut trusted = tls(secure.port, json!({"ca": ca, "certificate": certificate, "key": key}));
    assert_eq!(trusted.send(&batch).await, delivered(1));

    let (_socket, closed) = closed_port();
    for (mut sink, reason) in [
        (sink(closed, json!({})), "connection refused"),
        (sink(secure.port, json!({})), "use mqtts://"),
        (tls(plain.port, json!({})), "check that this port uses TLS"),
        (tls(secure.port, json!({})), "not signed by a trusted authority"),
        (tls(secure.port, json!({"ca": ca})), "tls.certificate"),
    ] {
        assert_waits(&sink.send(&batch).await, reason);
    }
}
