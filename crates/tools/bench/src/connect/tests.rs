//! Against brokers of the test's own.

use super::measure;
use crate::arguments::{BenchCommand, BenchConnectArguments, parse};
use rollcall_client::{
    mqtt::{Publish, Version, frames::Frames, kind},
    test_server::{LoopbackServer, serve},
};
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, atomic::AtomicU64, atomic::Ordering},
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

fn arguments(server: &LoopbackServer, more: &str) -> BenchConnectArguments {
    let line = format!("bench connect --target {} {more}", server.address);
    match parse(&line) {
        BenchCommand::Connect(arguments) => arguments,
        _ => unreachable!(),
    }
}

/// Gives each client id the CONNACK code that `code` says, and hangs up on those of 200.
async fn broker(code: impl Fn(&str) -> u8 + Clone + Send + Sync + 'static) -> LoopbackServer {
    serve(move |mut stream| {
        let code = code.clone();
        async move {
            let mut head = [0; 2];
            stream.read_exact(&mut head).await.unwrap();

            let mut rest = vec![0; head[1].into()];
            stream.read_exact(&mut rest).await.unwrap();

            let id_bytes = usize::from(u16::from_be_bytes([rest[10], rest[11]]));
            let code = code(std::str::from_utf8(&rest[12..12 + id_bytes]).unwrap());
            let hang_up = code == 200;
            stream.write_all(&[0x20, 2, 0, if hang_up { 0 } else { code }]).await.unwrap();

            let mut ignored = Vec::new();
            if !hang_up {
                let _ = stream.read_to_end(&mut ignored).await;
            }
        }
    })
    .await
}

#[tokio::test]
async fn every_id_connects_once_and_failures_are_counted_by_their_code() {
    let seen = Arc::new(Mutex::new(BTreeSet::new()));
    let into = Arc::clone(&seen);
    let server = broker(move |id| {
        assert!(into.lock().unwrap().insert(id.to_owned()), "{id} came twice");
        match id {
            "d7" => 5,
            "d8" | "d9" => 3,
            _ => 0,
        }
    })
    .await;

    let report = measure(&arguments(&server, "--count 40 --inflight 8 --id-prefix d --id-digits 0")).await.unwrap();
    assert_eq!(seen.lock().unwrap().len(), 40);
    assert_eq!((report.connected, report.failed), (37, 3));
    assert_eq!(report.failures["connack_5"], 1);
    assert_eq!(report.failures["connack_3"], 2);
    assert_eq!(report.connack.count, 37);
    assert!(report.connects_per_s > 10.0, "{report:?}");
    assert_eq!(report.lost_while_held, 0);
}

#[tokio::test]
async fn connections_that_the_broker_ends_while_they_are_held_are_lost() {
    let server = broker(|id| if id == "VIN0000002" { 200 } else { 0 }).await;
    let report = measure(&arguments(&server, "--count 5 --hold 1s --keep-alive 1s")).await.unwrap();
    assert_eq!((report.connected, report.lost_while_held), (5, 1));
}

#[tokio::test]
async fn serial_connects_never_overlap() {
    let open = Arc::new(AtomicU64::new(0));
    let most = Arc::new(AtomicU64::new(0));
    let inside = Arc::clone(&open);
    let peak = Arc::clone(&most);
    let server = serve(move |mut stream| {
        let inside = Arc::clone(&inside);
        let peak = Arc::clone(&peak);
        async move {
            let now = inside.fetch_add(1, Ordering::SeqCst) + 1;
            peak.fetch_max(now, Ordering::SeqCst);

            let mut packet = [0; 512];
            let _ = stream.read(&mut packet).await.unwrap();
            inside.fetch_sub(1, Ordering::SeqCst);
            stream.write_all(&[0x20, 2, 0, 0]).await.unwrap();
            let _ = stream.read(&mut packet).await;
        }
    })
    .await;

    let report = measure(&arguments(&server, "--count 10 --serial")).await.unwrap();
    assert_eq!(report.connected, 10);
    assert_eq!(most.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn connects_are_paced_at_a_fixed_rate() {
    let server = broker(|_| 0).await;
    let report = measure(&arguments(&server, "--count 51 --rate 100")).await.unwrap();
    assert_eq!(report.connected, 51);
    assert!((60.0..=103.0).contains(&report.connects_per_s), "{report:?}");
}

#[tokio::test]
async fn a_client_that_subscribes_counts_as_connected_only_after_its_suback() {
    let server = serve(|mut stream| async move {
        let mut frames = Frames::default();
        while frames.fill(&mut stream).await.is_ok() {
            while let Some(packet) = frames.next_frame().unwrap() {
                let retained = Publish::new("to", [0; 200]).bytes(Version::V311);
                let reply = match packet.kind {
                    kind::CONNECT => vec![0x20, 2, 0, 0],
                    kind::SUBSCRIBE if packet.body.ends_with(b"to/d1\x01") => {
                        [retained, vec![0x90, 3, 0, 1, 1]].concat()
                    }
                    kind::SUBSCRIBE if packet.body.ends_with(b"to/d2\x01") => vec![0x90, 3, 0, 1, 0x80],
                    _ => return,
                };
                stream.write_all(&reply).await.unwrap();
            }
        }
    })
    .await;

    let more = "--count 3 --id-prefix d --id-digits 0 --subscribe to/{id} --subscribe-qos 1";
    let report = measure(&arguments(&server, more)).await.unwrap();
    assert_eq!((report.connected, report.failures["suback_128"], report.failures["no_suback"]), (1, 1, 1));
    assert_eq!(report.suback.map(|latency| latency.count), Some(1));
}
