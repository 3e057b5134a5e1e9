//! Against servers of the test's own.

use super::measure;
use crate::arguments::{BenchCommand, BenchStatusArguments, parse};
use rollcall_client::test_server::{LoopbackServer, http_server, response, serve};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    time::sleep,
};

fn arguments(server: &LoopbackServer, more: &str) -> BenchStatusArguments {
    let url = format!("http://{}", server.address);
    let line = format!("bench status --url {url} {more}");
    match parse(&line) {
        BenchCommand::Status(arguments) => arguments,
        _ => unreachable!(),
    }
}

#[tokio::test]
async fn codes_and_bodies_are_counted_and_all_ids_are_asked() {
    let seen = Arc::new(std::sync::Mutex::new(std::collections::BTreeSet::new()));
    let into = Arc::clone(&seen);
    let server = http_server(move |line| {
        let into = Arc::clone(&into);
        async move {
            let id = line.strip_prefix("GET /client-id/").unwrap().strip_suffix("/status HTTP/1.1").unwrap();
            into.lock().unwrap().insert(id.to_owned());
            match id {
                "VIN0000001" => response("200 OK", "{\"online\":true}"),
                "VIN0000002" => response("200 OK", "{\"online\":false}"),
                _ => response("503 Service Unavailable", ""),
            }
        }
    })
    .await;

    let report = measure(&arguments(&server, "--connections 4 --duration 1s --warm-up 50ms --ids 3")).await.unwrap();
    assert_eq!(seen.lock().unwrap().len(), 3);
    assert!(report.answers > 100, "{report:?}");
    assert_eq!(report.codes.keys().copied().collect::<Vec<_>>(), [200, 503]);
    assert_eq!(report.bodies["true"] + report.bodies["false"], report.codes[&200]);
    assert!(report.bodies["true"] > 0 && report.bodies["false"] > 0 && report.bodies["other"] == 0);
    assert!(report.errors.is_empty());
    assert_eq!(report.latency.count, report.answers);
}

#[tokio::test]
async fn the_ids_of_batches_are_counted_one_by_one() {
    let server = serve(|stream| async move {
        let (read, mut write) = stream.into_split();
        let mut read = BufReader::new(read);
        loop {
            let mut line = String::new();
            let mut length = 0;
            while read.read_line(&mut line).await.is_ok_and(|bytes| bytes > 2) {
                length = line.strip_prefix("Content-Length: ").map_or(length, |rest| rest.trim().parse().unwrap());
                line.clear();
            }

            let mut body = vec![0; length];
            if length == 0 || read.read_exact(&mut body).await.is_err() {
                return;
            }

            let ids = body.windows(5).filter(|window| *window == b"\"VIN0").count();
            let said = "{\"online\":true},{\"online\":false},".repeat(ids / 2);
            if write.write_all(response("200 OK", &said).as_bytes()).await.is_err() {
                return;
            }
        }
    })
    .await;

    let report = measure(&arguments(&server, "--connections 2 --duration 1s --warm-up 0ms --batch 10")).await.unwrap();
    assert!(report.answers > 20 && report.errors.is_empty(), "{report:?}");
    assert_eq!(report.bodies["true"], report.answers * 5);
    assert_eq!(report.bodies["false"], report.answers * 5);
    assert!((report.ids_per_s - report.answers_per_s * 10.0).abs() < 1.0, "{report:?}");
    assert!(report.to_text().contains("in batches of 10"), "{}", report.to_text());
}

#[tokio::test]
async fn the_benchmark_reconnects_if_the_server_closes_after_each_response() {
    let server =
        http_server(|_| async { "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 4\r\n\r\ntrue".to_owned() })
            .await;
    let report = measure(&arguments(&server, "--connections 1 --duration 1s --warm-up 0ms")).await.unwrap();
    assert!(report.answers > 10 && report.reconnects + 2 >= report.answers, "{report:?}");
    assert!(report.errors.is_empty());
}

/// The server stands still once, for 400 ms. At 1000 questions a second on one connection some 400 of 2000 had to
/// wait for it; a tool that only looks at what it sent would have seen one.
#[tokio::test]
async fn a_stall_adds_latency_to_every_query_due_during_it() {
    let asked = Arc::new(AtomicU64::new(0));
    let server = http_server(move |_| {
        let number = asked.fetch_add(1, Ordering::Relaxed);
        async move {
            if number == 800 {
                sleep(Duration::from_millis(400)).await;
            }
            response("200 OK", "true")
        }
    })
    .await;

    let report = measure(&arguments(&server, "--connections 1 --duration 2s --warm-up 0ms --rate 1000")).await.unwrap();
    assert_eq!(report.latency.count, 2_000, "{report:?}");
    assert_eq!(report.answers + report.not_started, 2_000);
    assert!(report.latency.p50_us < 200_000.0, "{report:?}");
    assert!(report.latency.p99_us > 300_000.0, "{report:?}");
    assert!(report.latency.p90_us > 100_000.0, "{report:?}");
    assert!(report.latency.max_us >= 400_000.0, "{report:?}");
}

#[tokio::test]
async fn unsent_queries_record_their_wait_time() {
    let server = http_server(|_| async {
        sleep(Duration::from_millis(700)).await;
        response("200 OK", "true")
    })
    .await;

    let report = measure(&arguments(&server, "--connections 1 --duration 1s --warm-up 0ms --rate 100")).await.unwrap();
    assert_eq!(report.answers + report.not_started, 100, "{report:?}");
    assert!(report.not_started >= 97, "{report:?}");
    assert_eq!(report.latency.count, 100);
    assert!(report.latency.p50_us > 400_000.0, "{report:?}");
}

#[tokio::test]
async fn an_unreachable_server_fails_each_connection() {
    let server = http_server(|_| async { String::new() }).await;
    let arguments = arguments(&server, "--connections 2 --duration 1s --warm-up 0ms");
    server.end().await;
    let report = measure(&arguments).await.unwrap();
    assert_eq!(report.answers, 0);
    assert!(report.errors["connect"] > 0, "{report:?}");
}
