//! Against a broker and a status server of the test's own, which share what they know.

use super::measure;
use crate::arguments::{BenchCommand, BenchStormArguments, parse};
use rollcall_client::test_server::{LoopbackServer, http_server, response, serve};
use std::{
    collections::BTreeMap,
    io::ErrorKind,
    sync::{Arc, Mutex},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// What the broker of a test has seen.
#[derive(Default)]
struct Seen {
    /// By which of its connections each id is online.
    online: BTreeMap<String, u32>,
    connects: BTreeMap<String, u32>,
    resets: u32,
    handshakes: u32,
    most_handshakes: u32,
}

type World = Arc<Mutex<Seen>>;

fn arguments(broker: &LoopbackServer, more: &str) -> BenchStormArguments {
    let line = format!("bench storm --target {} --pause 20ms {more}", broker.address);
    match parse(&line) {
        BenchCommand::Storm(arguments) => arguments,
        _ => unreachable!(),
    }
}

/// Reads a CONNECT; gives the client id and the protocol level.
async fn connect(stream: &mut TcpStream) -> (String, u8) {
    let mut head = [0; 2];
    stream.read_exact(&mut head).await.unwrap();

    let mut rest = vec![0; head[1].into()];
    stream.read_exact(&mut rest).await.unwrap();

    let level = rest[6];
    let id = &rest[if level == 5 { 11 } else { 10 }..];
    let length = usize::from(u16::from_be_bytes([id[0], id[1]]));
    (String::from_utf8(id[2..2 + length].to_vec()).unwrap(), level)
}

/// Answers the nth CONNECT of an id with the code that `code` says, and keeps who is online.
async fn broker(world: &World, code: impl Fn(&str, u32) -> u8 + Clone + Send + Sync + 'static) -> LoopbackServer {
    let world = Arc::clone(world);
    serve(move |mut stream| {
        let world = Arc::clone(&world);
        let code = code.clone();
        async move {
            {
                let mut seen = world.lock().unwrap();
                seen.handshakes += 1;
                seen.most_handshakes = seen.most_handshakes.max(seen.handshakes);
            }

            let (id, level) = connect(&mut stream).await;
            let (code, nth) = {
                let mut seen = world.lock().unwrap();
                seen.handshakes -= 1;

                let nth = seen.connects.entry(id.clone()).or_default();
                *nth += 1;

                let nth = *nth;
                let code = code(&id, nth);
                if code == 0 {
                    seen.online.insert(id.clone(), nth);
                }

                (code, nth)
            };

            let connack: &[u8] = if level == 5 { &[0x20, 3, 0, code, 0] } else { &[0x20, 2, 0, code] };
            stream.write_all(connack).await.unwrap();

            if code != 0 {
                return;
            }

            let ended = stream.read(&mut [0; 64]).await;
            let mut seen = world.lock().unwrap();
            if seen.online.get(&id) == Some(&nth) {
                seen.online.remove(&id);
            }

            seen.resets += u32::from(ended.is_err_and(|error| error.kind() == ErrorKind::ConnectionReset));
        }
    })
    .await
}

async fn status(world: &World) -> LoopbackServer {
    let world = Arc::clone(world);
    http_server(move |line| {
        let world = Arc::clone(&world);
        async move {
            let id = line.strip_prefix("GET /client-id/").unwrap().strip_suffix("/status HTTP/1.1").unwrap();
            let online = world.lock().unwrap().online.contains_key(id);
            response("200 OK", &format!("{{\"online\":{online}}}"))
        }
    })
    .await
}

#[tokio::test]
async fn all_dropped_clients_reconnect_despite_a_busy_broker() {
    let world = World::default();

    // The second CONNECT is the first one after the drop.
    let broker = broker(&world, |id, nth| if id <= "VIN0000010" && (2..=3).contains(&nth) { 3 } else { 0 }).await;
    let status = status(&world).await;
    let more = format!("--count 40 --inflight 4 --status-url http://{} --status-rate 400", status.address);
    let report = measure(&arguments(&broker, &more)).await.unwrap();
    let returned = report.returned.unwrap();
    assert_eq!((returned.back, returned.given_up, returned.refused_tries), (40, 0, 20), "{returned:?}");
    assert_eq!((returned.refused["connack_3"], returned.connack.count, returned.back_after.count), (20, 40, 40));

    let all_back_s = returned.all_back_s.unwrap();
    assert!(all_back_s > 0.0 && (all_back_s * 1e6 - returned.back_after.max_us).abs() < 10_000.0, "{returned:?}");

    let asked = report.status.unwrap();
    assert!(asked.before.count > 100 && asked.after.count > 100, "{asked:?}");
    assert_eq!((asked.errors.len(), asked.false_when_back, asked.all_false_s), (0, Some(0), None), "{asked:?}");

    let seen = world.lock().unwrap();
    assert_eq!((report.lost, seen.resets), (0, 40));
    assert!(seen.most_handshakes <= 4, "{}", seen.most_handshakes);
}

#[tokio::test]
async fn dropped_clients_reconnect_only_after_all_are_reported_offline() {
    let world = World::default();
    let broker = broker(&world, |_, _| 0).await;
    let status = status(&world).await;
    let more = format!("--count 40 --share 25 --stay-offline --status-url http://{} --status-rate 400", status.address);
    let report = measure(&arguments(&broker, &more)).await.unwrap();
    let asked = report.status.unwrap();
    assert!(report.returned.is_none() && report.dropped == 10);

    let last_true_s = asked.last_true_s.unwrap();
    let all_false_s = asked.all_false_s.unwrap();
    assert!(last_true_s <= all_false_s && all_false_s < 10.0, "{asked:?}");

    let seen = world.lock().unwrap();
    assert_eq!((seen.resets, seen.connects.values().sum::<u32>(), report.lost), (10, 40, 0));
}

#[tokio::test]
async fn mqtt_5_clients_retry_when_busy_but_not_when_rejected() {
    let world = World::default();
    let broker = broker(&world, |id, nth| match (id, nth) {
        ("VIN0000001", 2) => 0x89,
        ("VIN0000002", 2) => 0x97,
        ("VIN0000003", 2) => 0x88,
        ("VIN0000004", 2..) => 0x87,
        _ => 0,
    })
    .await;

    let report = measure(&arguments(&broker, "--count 5 --mqtt-version 5")).await.unwrap();
    let returned = report.returned.unwrap();
    assert_eq!((returned.back, returned.given_up, returned.all_back_s), (4, 1, None), "{returned:?}");

    let codes: Vec<&str> = returned.refused.keys().map(String::as_str).collect();
    assert_eq!(codes, ["connack_135", "connack_136", "connack_137", "connack_151"]);
}

#[tokio::test]
async fn a_storm_fails_if_too_few_clients_connect() {
    let broker = broker(&World::default(), |id, _| if id == "VIN0000002" { 5 } else { 0 }).await;
    let failure = measure(&arguments(&broker, "--count 3")).await.unwrap_err();
    assert!(failure.messages()[0].contains("only 2 of 3 clients"), "{failure:?}");
}
