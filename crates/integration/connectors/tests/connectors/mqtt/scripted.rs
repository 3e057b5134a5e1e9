//! Tests against a scripted MQTT 5 broker, for responses that Mosquitto does not give on demand.

use super::{sink, source};
use crate::http::fixtures::{assert_waits, closed_port, delivered, message, numbered, record, rejected};
use bytes::BytesMut;
use rollcall_resources::integration::RecordOutcome;
use rumqttc::v5::mqttbytes::{
    Error, QoS,
    v5::{Packet, Publish},
};
use serde_json::json;
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    join,
    net::{TcpListener, TcpStream},
    time::timeout,
};

const READ_TIMEOUT: Duration = Duration::from_secs(20);
const PINGRESP: [u8; 2] = [0xD0, 0];

async fn listen() -> (TcpListener, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

struct Peer {
    socket: TcpStream,
    input: BytesMut,
}

impl Peer {
    /// Accepts a client, and sends a CONNACK with the encoded properties.
    async fn accept(listener: &TcpListener, properties: &[u8]) -> Self {
        let (socket, _) = timeout(READ_TIMEOUT, listener.accept()).await.unwrap().unwrap();
        let mut peer = Peer { socket, input: BytesMut::new() };
        assert!(matches!(peer.read().await, Some(Packet::Connect(..))));
        let length = properties.len() as u8;
        peer.write(&[&[0x20, length + 3, 0, 0, length][..], properties].concat()).await;
        peer
    }

    /// Returns `None` when the client has closed the connection.
    async fn read(&mut self) -> Option<Packet> {
        loop {
            match Packet::read(&mut self.input, None) {
                Err(Error::InsufficientBytes(_)) => {}
                packet => return Some(packet.unwrap()),
            }

            timeout(READ_TIMEOUT, self.socket.read_buf(&mut self.input))
                .await
                .unwrap()
                .ok()
                .filter(|bytes| *bytes > 0)?;
        }
    }

    async fn write(&mut self, bytes: &[u8]) {
        self.socket.write_all(bytes).await.unwrap();
    }

    async fn expect_publish(&mut self, payload: &str) -> Publish {
        match self.read().await {
            Some(Packet::Publish(publish)) if publish.payload == payload.as_bytes() => publish,
            other => panic!("expected {payload}, got {other:?}"),
        }
    }

    async fn puback(&mut self, publish: &Publish, code: u8) {
        let [high, low] = publish.pkid.to_be_bytes();
        self.write(&[0x40, 3, high, low, code]).await;
    }

    async fn answer(&mut self, payload: &str, code: u8) {
        let publish = self.expect_publish(payload).await;
        self.puback(&publish, code).await;
    }
}

#[tokio::test]
async fn a_refused_message_is_not_overtaken_and_other_topics_are_not_sent_twice() {
    let (listener, port) = listen().await;
    let batch = [record(0, "a", "k", "a0"), record(1, "b", "k", "b0"), record(2, "a", "k", "a1")];
    let mut sink = sink(port, json!({}));
    let client = async {
        let outcome = sink.send(&batch).await;
        assert_waits(&outcome, "quota exceeded");
        assert_eq!(outcome.records[1..], [RecordOutcome::Delivered, RecordOutcome::Unsettled]);
        assert_eq!(sink.send(&[batch[0].clone(), batch[2].clone()]).await, delivered(2));
    };

    join!(client, async {
        let mut peer = Peer::accept(&listener, &[]).await;
        let first = peer.expect_publish("a0").await;
        let second = peer.expect_publish("b0").await;

        peer.puback(&first, 0x97).await;
        peer.puback(&second, 0).await;
        peer.answer("a0", 0).await;
        peer.answer("a1", 0x10).await;
        peer
    });
}

#[tokio::test]
async fn without_strict_order_the_window_is_receive_maximum_and_a_refusal_repeats_the_rest() {
    let (listener, port) = listen().await;
    let batch = numbered("a", 3);
    let mut sink = sink(port, json!({"strict_order": false}));
    let client = async {
        let outcome = sink.send(&batch).await;
        assert_waits(&outcome, "not authorized");
        assert_eq!(outcome.records[1], RecordOutcome::Unsettled);
        let outcome = sink.send(&batch).await;
        assert_eq!((outcome.settled(), rejected(&outcome), outcome.error), (3, vec![0, 2], None));
    };

    join!(client, async {
        let mut peer = Peer::accept(&listener, &[0x21, 0, 2]).await;
        let first = peer.expect_publish("0").await;
        let second = peer.expect_publish("1").await;
        peer.puback(&first, 0x87).await;
        peer.puback(&second, 0).await;

        for (payload, code) in [("0", 0x90), ("1", 0), ("2", 0x99)] {
            peer.answer(payload, code).await;
        }

        peer
    });
}

#[tokio::test]
async fn a_message_that_causes_a_disconnect_is_isolated_and_rejected() {
    let (listener, port) = listen().await;
    let batch = [record(0, "a", "k", "good"), record(1, "b", "k", "bad")];
    let mut sink = sink(port, json!({}));
    let client = async {
        assert_waits(&sink.send(&batch).await, "packet too large");
        let outcome = sink.send(&batch).await;
        assert_eq!((outcome.settled(), rejected(&outcome)), (2, vec![1]));
    };

    join!(client, async {
        let mut first = Peer::accept(&listener, &[]).await;
        first.expect_publish("good").await;
        first.write(&[0xE0, 1, 0x95]).await;

        let mut second = Peer::accept(&listener, &[]).await;
        second.answer("good", 0).await;
        second.expect_publish("bad").await;
        second.write(&[0xE0, 1, 0x95]).await;
        (first, second)
    });
}

#[tokio::test]
async fn a_broker_without_qos_1_and_retain_gets_neither() {
    let (listener, port) = listen().await;
    let mut batch = numbered("a", 1);
    let mut sink = sink(port, json!({}));
    message(&mut batch[0]).retain = true;

    let (outcome, _peer) = join!(sink.send(&batch), async {
        let mut peer = Peer::accept(&listener, &[0x24, 0, 0x25, 0]).await;
        let publish = peer.expect_publish("0").await;
        assert_eq!((publish.qos, publish.retain), (QoS::AtMostOnce, false));
        assert!(matches!(peer.read().await, Some(Packet::PingReq(_))));
        peer.write(&PINGRESP).await;
        peer
    });
    assert_eq!(outcome, delivered(1));
}

#[tokio::test]
async fn a_silent_broker_is_an_error_and_never_a_rejection() {
    let (listener, port) = listen().await;
    let batch = numbered("a", 2);
    let mut sink = sink(port, json!({"timeout_ms": 700}));
    let (outcome, _peer) = join!(sink.send(&batch), Peer::accept(&listener, &[]));
    assert_waits(&outcome, "sent no PUBACK");

    let (checked, _peer) = join!(sink.check(), Peer::accept(&listener, &[]));
    assert!(checked.unwrap_err().message.contains("sent no PINGRESP"));

    let mut source = source(port, "there", json!({"timeout_ms": 700}));
    let (received, _peer) = join!(source.receive(), Peer::accept(&listener, &[]));
    assert!(received.unwrap_err().message.contains("sent no SUBACK"));
    assert_waits(&sink.send(&batch).await, "sent no CONNACK");
}

#[tokio::test]
async fn a_refused_subscription_names_its_filter_and_the_others_continue() {
    let (listener, port) = listen().await;
    let mut source = source(port, "there", json!({"filters": ["secret/#", "open/#"]}));
    let (received, _peer) = join!(source.receive(), async {
        let mut peer = Peer::accept(&listener, &[]).await;
        peer.read().await;
        peer.read().await;
        peer.write(&[0x90, 4, 0, 1, 0, 0x87, 0x90, 4, 0, 2, 0, 1, 0x30, 4, 0, 1, b't', 0]).await;
        peer
    });

    assert_eq!(received.unwrap().len(), 1);
    assert!(source.take_report().problem.unwrap().contains("refused the filter secret/#: reason 0x87"));
}

#[tokio::test]
async fn a_bridge_connects_as_a_normal_client_to_a_broker_that_does_not_know_bridges() {
    let (listener, port) = listen().await;
    let mut source = source(port, "there", json!({"version": "3.1.1", "bridge": true}));
    let (received, levels) = join!(source.receive(), async {
        let mut levels = Vec::new();
        for code in [1, 5] {
            let (mut socket, _) = timeout(READ_TIMEOUT, listener.accept()).await.unwrap().unwrap();
            let mut connect = vec![0; usize::from(socket.read_u16().await.unwrap() & 0x7F)];
            socket.read_exact(&mut connect).await.unwrap();
            levels.push(connect[6]);
            socket.write_all(&[0x20, 2, 0, code]).await.unwrap();
        }

        levels
    });

    assert_eq!(levels, [0x84, 4]);
    assert!(received.unwrap_err().message.contains("refused the connection"));
}

#[tokio::test]
async fn the_source_pings_until_it_acknowledges_and_disconnects_when_dropped() {
    let (listener, port) = listen().await;
    let mut source = source(port, "there", json!({}));
    let (received, mut peer) = join!(source.receive(), async {
        // Server Keep Alive is 1 s.
        let mut peer = Peer::accept(&listener, &[0x13, 0, 1]).await;
        assert!(matches!(peer.read().await, Some(Packet::Subscribe(_))));
        peer.write(&[0x90, 4, 0, 1, 0, 1, 0x32, 7, 0, 1, b't', 0, 9, 0, b'x']).await;
        peer
    });
    assert_eq!(received.unwrap()[0].payload, b"x");

    for _ in 0..2 {
        assert!(matches!(peer.read().await, Some(Packet::PingReq(_))));
        peer.write(&PINGRESP).await;
    }

    source.acknowledge().await.unwrap();
    drop(source);

    let mut acknowledged = Vec::new();
    while let Some(packet) = peer.read().await {
        if let Packet::PubAck(puback) = packet {
            acknowledged.push(puback.pkid);
        }
    }
    assert_eq!(acknowledged, [9]);
}

#[tokio::test]
async fn a_message_that_takes_longer_than_the_timeout_still_arrives() {
    let (listener, port) = listen().await;
    let mut source = source(port, "there", json!({"timeout_ms": 700}));
    let (received, _peer) = join!(source.receive(), async {
        let mut peer = Peer::accept(&listener, &[]).await;
        peer.write(&[0x30, 34, 0, 1, b't', 0]).await;

        let mut link = tokio::time::interval(Duration::from_millis(50));
        for _ in 0..30 {
            link.tick().await;
            peer.write(b"x").await;
        }

        peer
    });
    assert_eq!(received.unwrap()[0].payload.len(), 30);
}

#[tokio::test]
async fn a_qos_2_message_of_an_inherited_session_is_received_and_completed() {
    let (listener, port) = listen().await;
    let mut source = source(port, "edge", json!({"filters": ["t"]}));
    let client = async {
        assert_eq!(source.receive().await.unwrap()[0].payload, b"x");
        source.acknowledge().await.unwrap();
    };

    join!(client, async {
        let mut peer = Peer::accept(&listener, &[]).await;
        assert!(matches!(peer.read().await, Some(Packet::Subscribe(_))));

        peer.write(&[0x34, 7, 0, 1, b't', 0, 9, 0, b'x']).await;
        assert!(matches!(peer.read().await, Some(Packet::PubRec(packet)) if packet.pkid == 9));

        peer.write(&[0x62, 2, 0, 9]).await;
        assert!(matches!(peer.read().await, Some(Packet::PubComp(packet)) if packet.pkid == 9));

        peer
    });
}

#[tokio::test]
async fn a_sink_uses_a_fallback_while_its_url_is_down() {
    let (listener, port) = listen().await;
    let (_socket, closed) = closed_port();
    let mut sink = sink(closed, json!({"fallback_urls": [format!("mqtt://127.0.0.1:{port}")]}));
    let client = async { assert_eq!(sink.send(&numbered("a", 1)).await, delivered(1)) };
    join!(client, async {
        let mut peer = Peer::accept(&listener, &[]).await;
        peer.answer("0", 0).await;
        peer
    });
}

#[tokio::test]
async fn a_retained_message_that_overtakes_one_of_another_key_is_sent_again() {
    let (listener, port) = listen().await;
    let mut batch = [record(0, "a", "first", "old"), record(1, "a", "second", "new")];
    batch.iter_mut().for_each(|one| message(one).retain = true);

    let mut sink = sink(port, json!({"strict_order": false}));
    let client = async { assert_eq!(sink.send(&batch).await.records[1], RecordOutcome::Unsettled) };
    join!(client, async {
        let mut peer = Peer::accept(&listener, &[]).await;
        peer.answer("old", 0x97).await;
        peer.answer("new", 0).await;
        peer
    });
}
