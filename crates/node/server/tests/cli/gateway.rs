//! A server that answers status queries for these tests.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    thread,
};

/// What the line of the right credentials says.
const AUTHORIZED: &str = "authorization: Basic dXNlcjA6c2VjcmV0MA==";

/// How often each call was made.
#[derive(Default)]
pub(crate) struct Calls {
    pub(crate) single: AtomicU32,
    pub(crate) batches: AtomicU32,
    slow: AtomicU32,
}

/// Says `true` of ids that begin with `on`, 503 the first time for `slow` and always for `never`, 401 without the right
/// credentials. The thread ends with the process.
pub(crate) fn gateway() -> String {
    counting(true).0
}

/// The same, told how it was asked; without batches it is another product.
pub(crate) fn counting(knows_batches: bool) -> (String, Arc<Calls>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let calls = Arc::new(Calls::default());
    let counted = Arc::clone(&calls);
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let calls = Arc::clone(&counted);
            thread::spawn(move || answer(stream, knows_batches, &calls));
        }
    });

    (url, calls)
}

fn answer(stream: TcpStream, knows_batches: bool, calls: &Calls) {
    let mut write = stream.try_clone().unwrap();
    let mut read = BufReader::new(stream);
    loop {
        let mut first = String::new();
        let mut authorized = false;
        let mut length = 0;
        loop {
            let mut line = String::new();
            if read.read_line(&mut line).unwrap_or(0) == 0 {
                return;
            }

            let line = line.trim_end();
            if line.is_empty() {
                break;
            }

            authorized |= line.eq_ignore_ascii_case(AUTHORIZED);
            if let Some(bytes) = line.to_ascii_lowercase().strip_prefix("content-length: ") {
                length = bytes.parse().unwrap();
            }

            if first.is_empty() {
                first = line.to_owned();
            }
        }

        let mut body = vec![0; length];
        read.read_exact(&mut body).unwrap();

        let (status, more, body) = match first.strip_prefix("GET /client-id/") {
            _ if !authorized => ("401 Unauthorized", "", problem("bad_credentials")),
            Some(rest) => {
                calls.single.fetch_add(1, SeqCst);
                one(rest.strip_suffix("/status HTTP/1.1").unwrap(), calls)
            }
            None if knows_batches && first == "POST /client-ids/status HTTP/1.1" => {
                calls.batches.fetch_add(1, SeqCst);
                many(&body)
            }
            None => ("405 Method Not Allowed", "", String::new()),
        };

        let response = format!("HTTP/1.1 {status}\r\n{more}Content-Length: {}\r\n\r\n{body}", body.len());
        if write.write_all(response.as_bytes()).is_err() {
            return;
        }
    }
}

type Answer = (&'static str, &'static str, String);

fn problem(code: &str) -> String {
    format!("{{\"code\":\"{code}\"}}")
}

fn one(id: &str, calls: &Calls) -> Answer {
    if id == "never" || id == "slow" && calls.slow.fetch_add(1, SeqCst) == 0 {
        return ("503 Service Unavailable", "Retry-After: 0\r\n", problem("no_quorum"));
    }

    if id.starts_with("on") {
        let found = "Rollcall-Node: n2\r\nRollcall-Epoch: 7\r\nRollcall-Partition: 3\r\nRollcall-Index: 42\r\n";
        return ("200 OK", found, "{\"online\":true}".to_owned());
    }

    ("200 OK", "", "{\"online\":false}".to_owned())
}

fn many(body: &[u8]) -> Answer {
    let asked: serde_json::Value = serde_json::from_slice(body).unwrap();
    let ids: Vec<&str> = asked["client_ids"].as_array().unwrap().iter().map(|id| id.as_str().unwrap()).collect();
    assert!((1..=1000).contains(&ids.len()) && body.len() <= 1 << 20, "{} ids, {} bytes", ids.len(), body.len());

    if ids.contains(&"never") {
        return ("503 Service Unavailable", "Retry-After: 0\r\n", problem("no_quorum"));
    }

    let one = |id: &&str| match id.starts_with("on") {
        true => serde_json::json!({"client_id": id, "online": true, "epoch": 7, "node": "n2"}),
        false => serde_json::json!({"client_id": id, "online": false, "epoch": null, "node": null}),
    };
    let results: Vec<_> = ids.iter().map(one).collect();
    ("200 OK", "", serde_json::json!({ "results": results }).to_string())
}
