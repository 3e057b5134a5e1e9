//! The whole measurement against a broker of the test, which may lose messages or grant less than was asked for.

use super::measure;
use crate::arguments::{BenchCommand, BenchPublishArguments, parse};
use rollcall_client::{
    mqtt::{
        Packet, Publish, Version,
        frames::{self, Frames},
        kind::{CONNECT, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, SUBSCRIBE},
        properties,
    },
    test_server::{LoopbackServer, serve},
};
use std::sync::{Arc, Mutex};
use tokio::{
    io::AsyncWriteExt,
    net::{TcpStream, tcp::OwnedWriteHalf},
    sync::mpsc::{Sender, channel},
};

type Subscribers = Arc<Mutex<Vec<(String, Sender<Vec<u8>>)>>>;

/// More packets than the windows of all clients of a test let be under way.
const UNDER_WAY_MOST: usize = 4_096;

fn arguments(server: &LoopbackServer, more: &str) -> BenchPublishArguments {
    let line = format!("bench publish --target {} --duration 1s --warm-up 100ms {more}", server.address);
    match parse(&line) {
        BenchCommand::Publish(arguments) => arguments,
        _ => unreachable!(),
    }
}

/// A broker that knows exact topics and one shared subscription, delivers at the QoS of the publish, and loses one
/// message in `loses`.
async fn broker(loses: Option<usize>) -> LoopbackServer {
    let subscribers = Subscribers::default();
    let count = Arc::new(std::sync::atomic::AtomicUsize::new(1));
    serve(move |stream| {
        let subscribers = Arc::clone(&subscribers);
        let count = Arc::clone(&count);
        async move {
            let (mut read, mut write) = stream.into_split();
            let (to_client, mut packets) = channel::<Vec<u8>>(UNDER_WAY_MOST);
            let writing = async move {
                while let Some(packet) = packets.recv().await {
                    if write.write_all(&packet).await.is_err() {
                        return;
                    }
                }
            };

            let reading = async {
                let mut frames = Frames::default();
                while frames.fill(&mut read).await.is_ok() {
                    while let Some(packet) = frames.next_frame().unwrap() {
                        let mut answer = Vec::new();
                        match packet.kind {
                            1 => answer = vec![0x20, 2, 0, 0],
                            8 => {
                                let (_, filter, qos) = subscription(&packet);
                                answer = vec![0x90, 3, 0, 1, qos];
                                subscribers.lock().unwrap().push((filter, to_client.clone()));
                            }
                            PUBLISH => {
                                let (qos, id, payload) = packet.message().unwrap();
                                let topic = topic(&packet);
                                let number = count.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
                                if loses.is_none_or(|loses| !number.is_multiple_of(loses)) {
                                    let mut delivery = Vec::new();
                                    frames::publish(&mut delivery, &topic, qos, id, payload);
                                    for (filter, to) in subscribers.lock().unwrap().iter() {
                                        if *filter == topic || filter.starts_with("$share/") {
                                            to.try_send(delivery.clone()).unwrap();
                                        }
                                    }
                                }

                                match qos {
                                    0 => {}
                                    1 => frames::acknowledge(&mut answer, PUBACK, id),
                                    _ => frames::acknowledge(&mut answer, PUBREC, id),
                                }
                            }
                            PUBREL => frames::acknowledge(&mut answer, PUBCOMP, packet.id()),
                            PUBREC => frames::acknowledge(&mut answer, PUBREL, packet.id()),
                            _ => {}
                        }

                        if !answer.is_empty() {
                            to_client.try_send(answer).unwrap();
                        }
                    }
                }
            };

            tokio::select! {
                () = writing => {}
                () = reading => {}
            }
        }
    })
    .await
}

fn subscription(packet: &frames::Frame<'_>) -> (u16, String, u8) {
    let body = packet.body;
    let (filter, qos) = body[4..].split_at(body.len() - 5);
    (packet.id(), String::from_utf8(filter.to_vec()).unwrap(), qos[0])
}

fn topic(packet: &frames::Frame<'_>) -> String {
    let body = packet.body;
    let length = usize::from(u16::from_be_bytes([body[0], body[1]]));
    String::from_utf8(body[2..2 + length].to_vec()).unwrap()
}

#[tokio::test]
async fn every_shape_delivers_everything_at_every_qos() {
    for (shape, copies) in [("pairs", 1), ("fan-out", 3), ("fan-in", 1)] {
        for qos in 0..=2 {
            let server = broker(None).await;
            let more = format!("--shape {shape} --clients 3 --qos {qos} --payload-bytes 20");
            let report = measure(&arguments(&server, &more)).await.unwrap();
            assert!(report.deliveries >= 10 * copies, "{shape} {qos}: {report:?}");
            assert_eq!((report.missing, report.unacknowledged), (0, 0), "{shape} {qos}");
            assert_eq!(report.latency.count, report.deliveries);
        }
    }
}

#[tokio::test]
async fn a_fixed_rate_is_kept() {
    let server = broker(None).await;
    let report = measure(&arguments(&server, "--clients 4 --rate 400 --qos 1")).await.unwrap();
    assert!((360..=440).contains(&report.deliveries), "{report:?}");
    assert_eq!(report.missing, 0);
}

#[tokio::test]
async fn lost_messages_are_reported_as_missing() {
    let server = broker(Some(50)).await;
    let report = measure(&arguments(&server, "--clients 1 --rate 500")).await.unwrap();
    assert!((5..=15).contains(&report.missing), "{report:?}");
}

#[tokio::test]
async fn a_downgraded_qos_aborts_the_measurement() {
    let server = serve(|mut stream: TcpStream| async move {
        let mut frames = Frames::default();
        while frames.fill(&mut stream).await.is_ok() {
            while let Some(packet) = frames.next_frame().unwrap() {
                let answer: &[u8] = if packet.kind == 1 { &[0x20, 2, 0, 0] } else { &[0x90, 3, 0, 1, 0x80] };
                stream.write_all(answer).await.unwrap();
            }
        }
    })
    .await;

    let failure = measure(&arguments(&server, "--clients 1 --qos 1")).await.unwrap_err();
    assert!(format!("{failure:?}").contains("SUBACK code 128"), "{failure:?}");
}

/// A broker for one MQTT 5 subscriber and one publisher at QoS 0. It requires these user properties in the SUBSCRIBE,
/// and forwards only JSON payloads with a temperature, adding a property to each.
async fn mqtt_5_broker(expected: &'static [(&'static str, &'static str)]) -> LoopbackServer {
    let subscriber = Arc::new(tokio::sync::Mutex::new(None::<OwnedWriteHalf>));
    serve(move |stream| {
        let subscriber = Arc::clone(&subscriber);
        async move {
            let (mut read, write) = stream.into_split();
            let mut write = Some(write);
            let mut frames = Frames::default();
            while frames.fill(&mut read).await.is_ok() {
                while let Some(packet) = frames.next_frame().unwrap() {
                    let mut subscriber = subscriber.lock().await;
                    match packet.kind {
                        CONNECT => {
                            let connack: &[u8] =
                                if packet.body[6] == 5 { &[0x20, 3, 0, 0, 0] } else { &[0x20, 2, 0, 0] };
                            write.as_mut().unwrap().write_all(connack).await.unwrap();
                        }
                        SUBSCRIBE => {
                            let packet = Packet { first: 0x82, body: packet.body.to_vec() };
                            assert_eq!(properties::user_pairs(properties::of(&packet)), expected);
                            subscriber.insert(write.take().unwrap()).write_all(&[0x90, 4, 0, 1, 0, 0]).await.unwrap();
                        }
                        _ => {
                            let (_, _, payload) = packet.message().unwrap();
                            assert_eq!(serde_json::from_slice::<serde_json::Value>(payload).unwrap()["temp"], 35);
                            let delivery = Publish::new("t", payload).with(&properties::user("a", "b"));
                            subscriber.as_mut().unwrap().write_all(&delivery.bytes(Version::V5)).await.unwrap();
                        }
                    }
                }
            }
        }
    })
    .await
}

#[tokio::test]
async fn mqtt_5_subscribers_measure_json_payloads_with_and_without_a_condition() {
    let check = async |option: &str, expected: &'static [(&'static str, &'static str)]| {
        let server = mqtt_5_broker(expected).await;
        let more = format!("--clients 1 --rate 100 --json-payload {option}");
        let report = measure(&arguments(&server, &more)).await.unwrap();
        assert!(report.deliveries > 0 && report.latency.count == report.deliveries, "{report:?}");
        assert_eq!((report.missing, report.subscriber_mqtt_version), (0, 5));
    };

    tokio::join!(
        check("--where payload.temp>30", &[("$where", "payload.temp>30")]),
        check("--subscriber-mqtt-version 5", &[])
    );
}
