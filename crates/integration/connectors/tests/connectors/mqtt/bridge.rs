//! Tests of what a sink and a source do as a bridge.

use super::{mosquitto::Mosquitto, payloads, received_ago, sink, subscribed, take};
use crate::http::fixtures::{assert_waits, context, delivered, message, numbered, record, settings};
use rollcall_connectors::mqtt::{self, Client};
use rollcall_resources::integration::{
    BridgedPayload, RecordOutcome, Sink, SinkRecord, Source, VIA_MQTT_3_BRIDGE, VIA_PROPERTY,
};
use serde_json::{Value, json};
use std::sync::Arc;

fn retained(topic: &str, key: &str, payload: &str) -> SinkRecord {
    let mut retained = record(0, topic, key, payload);
    message(&mut retained).retain = true;
    retained
}

fn url(port: u16) -> Value {
    json!({"url": format!("mqtt://127.0.0.1:{port}")})
}

/// Returns a sink and a subscribed source with one connection.
async fn bridge(port: u16, version: &str) -> (Arc<Client>, Box<dyn Sink>, Box<dyn Source>) {
    assert_eq!(sink(port, json!({})).send(&[retained("t/marker", "k", "marker")]).await, delivered(1));
    let more = json!({"filters": ["t/#"], "client_id": "gate", "bridge": true, "version": version});
    let incoming = settings(url(port), more);
    let client = Client::for_source(&incoming, context("edge"));
    let mut source = mqtt::source_with_client(&incoming, client.clone());
    take(&mut source, 1).await;
    (client.clone(), mqtt::sink_with_client(&settings(url(port), json!({})), client), source)
}

#[tokio::test]
async fn both_directions_share_a_connection_that_has_no_echo_and_survives_a_connection_test() {
    for version in ["3.1.1", "5"] {
        let Some(broker) = Mosquitto::open() else { return };
        let (client, mut outgoing, mut incoming) = bridge(broker.port, version).await;
        assert_eq!(outgoing.send(&numbered("t/a", 50)).await, delivered(50));

        super::source(broker.port, "edge", json!({"client_id": "gate"})).check().await.unwrap();
        let mut other = sink(broker.port, json!({"client_id": "gate", "exact_client_id": true}));
        assert_eq!(other.send(&[record(0, "t/a", "k", "remote")]).await, delivered(1));
        assert_eq!(payloads(&take(&mut incoming, 1).await), ["remote"]);
        assert_eq!(client.connection_number(), Some(1));
    }
}

#[tokio::test]
async fn a_test_with_the_exact_id_neither_creates_nor_empties_a_session() {
    let Some(broker) = Mosquitto::open() else { return };
    let incoming = settings(url(broker.port), json!({"filters": ["t/#"], "client_id": "gate", "version": "3.1.1"}));
    let mut remote = sink(broker.port, json!({}));
    for waiting in [retained("t/a", "k", "state"), record(1, "t/b", "k", "queued")] {
        let topic = waiting.topic.clone();
        assert_eq!(remote.send(&[waiting]).await, delivered(1));
        Client::for_source(&incoming, context("edge")).check_exact_id().await.unwrap();
        let mut source = mqtt::source(&incoming, context("edge"));
        while take(&mut source, 1).await.iter().all(|received| received.topic != topic) {}
    }
}

#[tokio::test]
async fn a_blocked_source_does_not_stop_the_sink_and_loses_nothing() {
    let Some(broker) = Mosquitto::open() else { return };
    let (client, mut outgoing, mut incoming) = bridge(broker.port, "5").await;
    let large: Vec<_> = (0..12).map(|number| record(number, "t/a", "k", vec![number as u8; 1 << 20])).collect();
    assert_eq!(sink(broker.port, json!({})).send(&large).await, delivered(12));
    assert_eq!(outgoing.send(&numbered("u", 2)).await, delivered(2));

    let mut received = take(&mut incoming, 8).await;
    assert!(incoming.receive().await.unwrap_err().message.contains("the source was blocked"));

    let mut incoming = mqtt::source_with_client(&settings(url(broker.port), json!({"filters": ["t/#"]})), client);
    while received.last().unwrap().payload[0] != 11 {
        received.extend(take(&mut incoming, 1).await);
    }
    assert!((0..12).all(|number| received.iter().any(|record| record.payload[0] == number)));
}

#[tokio::test]
async fn a_sink_keeps_its_client_id_and_reports_its_state() {
    let files = [("acl", "pattern write t/%c/#\ntopic read t/#\ntopic t/marker\n")];
    let Some(broker) = Mosquitto::start("allow_anonymous true\nacl_file {dir}/acl", &files) else { return };
    let mut reader = subscribed(broker.port, "there", json!({})).await;
    let more = json!({
        "client_id": "gate", "exact_client_id": true, "notification": {"topic": "t/gate/state"}, "resend_retained": true,
        "prefixes": [{"filter": "up/#", "remove": "up/", "add": "t/gate/"}],
    });

    let outgoing = settings(url(broker.port), more);
    let client = Client::for_sink(&outgoing, context("here"));
    let live = [retained("up/a", "k", "new")];
    assert_eq!(mqtt::sink_with_client(&outgoing, client.clone()).send(&live).await, delivered(1));

    let stored = [retained("up/a", "k", "old"), retained("up/b", "k", "stored")];
    assert_eq!(mqtt::retained_sink(&outgoing, client).send(&stored).await, delivered(2));
    assert_eq!(payloads(&take(&mut reader, 4).await), ["1", "new", "stored", "0"]);
}

#[tokio::test]
async fn an_expired_message_is_dropped_and_another_carries_its_remaining_time() {
    let Some(broker) = Mosquitto::open() else { return };
    let mut reader = subscribed(broker.port, "there", json!({})).await;
    let mut batch = numbered("t/a", 2);
    for (record, expiry_s) in batch.iter_mut().zip([99, 600]) {
        record.received_at = received_ago(100);
        message(record).properties.expiry_s = Some(expiry_s);
    }

    let outcome = sink(broker.port, json!({})).send(&batch).await;
    assert_eq!(outcome.records, [RecordOutcome::Expired, RecordOutcome::Delivered]);
    assert!(matches!(take(&mut reader, 1).await[0].properties.expiry_s, Some(400..=500)));
}

#[tokio::test]
async fn a_clear_does_not_overtake_another_clients_retained_message() {
    let Some(broker) = Mosquitto::open() else { return };
    let mut reader = subscribed(broker.port, "there", json!({})).await;
    let batch = [retained("t/a", "device", "1"), retained("t/a", "device", "2"), retained("t/a", "backend", "")];
    assert_eq!(sink(broker.port, json!({})).send(&batch).await, delivered(3));
    assert_eq!(payloads(&take(&mut reader, 3).await), ["1", "2", ""]);
}

#[tokio::test]
async fn a_message_on_which_the_broker_closes_is_refused_alone() {
    let Some(broker) = Mosquitto::start("allow_anonymous true\nretain_available false", &[]) else { return };
    let batch = [retained("t/a", "k", "state"), record(1, "t/b", "k", "event")];
    let mut keeping = sink(broker.port, json!({"version": "3.1.1"}));
    assert_waits(&keeping.send(&batch).await, "closed the connection");

    let outcome = keeping.send(&batch).await;
    assert!(matches!(outcome.records[0], RecordOutcome::Refused(_)) && outcome.error.is_none(), "{outcome:?}");
    assert_eq!(keeping.send(&batch[1..]).await, delivered(1));
    assert_eq!(sink(broker.port, json!({"version": "3.1.1", "clear_retain": true})).send(&batch).await, delivered(2));
}

#[tokio::test]
async fn only_a_message_that_returns_through_the_brokers_own_bridge_is_stopped_or_paused() {
    let Some(broker) = Mosquitto::open() else { return };
    for (address, first_bridged, stopped) in [
        ("127.0.0.1", 1, Some((1, true))),
        ("127.0.0.1", 0, Some((16, false))),
        ("127.0.0.1", 99, None),
        ("127.0.0.2", 1, None),
    ] {
        let mut sink = sink(broker.port, json!({}));
        let mut found = None;
        for round in 0..20 {
            let mut copy = record(round, "t/a", "k", "same");
            copy.received_at = received_ago(0);
            copy.record.address = address.into();

            if round >= first_bridged {
                message(&mut copy).properties.user.push((VIA_PROPERTY.into(), VIA_MQTT_3_BRIDGE.into()));
            }

            let outcome = sink.send(&[copy]).await;
            let is_rejected = !outcome.rejected().is_empty();
            found = found.or((outcome != delivered(1)).then_some((round, is_rejected)));
        }
        assert_eq!(found, stopped, "{address}, {first_bridged}");
    }
}

#[tokio::test]
async fn a_loop_is_paused_although_rules_change_its_payload() {
    let Some(broker) = Mosquitto::open() else { return };
    let mut sink = sink(broker.port, json!({}));
    let mut paused = None;
    for round in 0..100 {
        let mut copy = record(round, "t/a", "k", "");
        copy.received_at = received_ago(0);
        copy.record.address = "127.0.0.1".into();
        message(&mut copy).payload = (round + 1).to_string().into_bytes();
        message(&mut copy).properties.user.push((VIA_PROPERTY.into(), VIA_MQTT_3_BRIDGE.into()));
        BridgedPayload::new(round.to_string().as_bytes()).write(message(&mut copy));
        assert!(copy.user_properties().all(|(name, _)| !name.contains(BridgedPayload::PROPERTY)));

        if sink.send(&[copy]).await != delivered(1) {
            paused = Some(round);
            break;
        }
    }
    assert!(paused >= Some(16), "{paused:?}");
}
