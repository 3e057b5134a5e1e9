//! Tests against an HTTP endpoint.

pub(crate) mod fixtures;
mod proxy;
mod server;

use fixtures::{
    Certificates, assert_waits, closed_port, context, delivered, invalid, message, numbered, record, rejected, settings,
};
use rollcall_connectors::{Context, http};
use rollcall_resources::integration::{
    HttpSinkSettings, RecordOutcome, RequestParts, Secret, Sink, TargetSettings as _,
};
use serde_json::{Value, json};
use server::{Request, SILENCE, Server};
use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

fn sink_at(scheme: &str, port: u16, more: Value) -> Box<dyn Sink> {
    let url = format!("{scheme}://127.0.0.1:{port}/in?key=hunter2");
    http::sink(&settings(json!({"url": url}), more), context("here"))
}

fn sink(server: &Server, more: Value) -> Box<dyn Sink> {
    sink_at("http", server.port, more)
}

async fn responding(status: &'static str) -> Server {
    Server::start(move |_| status.to_owned()).await
}

#[test]
fn settings_are_validated_without_quoting_secrets() {
    let endpoint = |url: &str| settings::<HttpSinkSettings>(json!({"url": url}), json!({})).endpoint();
    assert_eq!(endpoint("HTTPS://Example.com/a?key=hunter2"), "https://example.com:443/…");
    assert_eq!(endpoint("http://[0::1]:9080?to=a@b"), "http://[::1]:9080");

    for (settings, expected) in [
        (json!({"url": "http://me:hunter2@host/"}), "url: must not contain credentials"),
        (json!({"url": "http://me:hunter2/x@host/"}), "url: the port"),
        (json!({"url": "http://${clientid}.host/"}), "url: the host and the port cannot"),
        (json!({"url": "host:80"}), "url: must start with http://"),
        (json!({"url": "http:///path"}), "url: expected a host"),
        (json!({"url": "http://a\\b/"}), "url: spaces"),
        (json!({"url": "http://h", "tls": {}}), "tls: needs a url"),
        (json!({"url": "http://h", "password": "hunter2"}), "password: needs a username"),
        (json!({"url": "http://h", "username": "u", "token": "hunter2"}), "token: cannot be combined"),
        (json!({"url": "http://h", "token": "file:../x"}), "token: after file:"),
        (json!({"url": "http://h", "headers": {"X-Key": "hunter2\r\nA: b"}}), "headers.X-Key: must not"),
        (json!({"url": "http://h", "headers": {"X-Key: hunter2": ""}}), "headers: a name"),
        (json!({"url": "http://h", "headers": {"CE-id": "1"}}), "headers.CE-id: the sink sets"),
        (json!({"url": "http://h", "concurrency": 0}), "concurrency:"),
        (json!({"url": "http://h", "timeout_ms": 0}), "timeout_ms:"),
        (json!({"url": "http://h", "method": "PUT"}), "unknown field"),
    ] {
        let error = invalid::<HttpSinkSettings>(settings);
        assert!(error.starts_with(expected) && !error.contains("hunter2"), "{error}");
    }
}

#[tokio::test]
async fn binary_mode_sends_the_payload_unchanged_with_attributes_in_headers() {
    let server = responding("202 Accepted").await;
    let payload: Vec<u8> = (0..=255).collect();
    let mut sink = sink(&server, json!({"username": "me", "password": "pw", "headers": {"X-Key": "v"}}));
    assert_eq!(sink.send(&[record(7, "", "k", payload.clone())]).await, delivered(1));

    let request = server.take_requests().remove(0);
    assert_eq!((request.line.as_str(), &request.body), ("POST /in?key=hunter2 HTTP/1.1", &payload));

    for (name, value) in [
        ("authorization", "Basic bWU6cHc="),
        ("x-key", "v"),
        ("content-type", "application/octet-stream"),
        ("ce-specversion", "1.0"),
        ("ce-id", "s-7"),
        ("ce-source", "/rollcall/here/sinks/out"),
        ("ce-subject", "sensors/1"),
        ("ce-time", "2024-02-29T23:59:58.007Z"),
        ("ce-rollcallstream", "s"),
        ("ce-rollcallsequence", "7"),
        ("ce-mqttqos", "1"),
    ] {
        assert_eq!(request.headers[name], value);
    }
}

#[tokio::test]
async fn a_client_cannot_inject_headers_or_attributes() {
    let server = responding("200 OK").await;
    let attack = "é %\r\nx-injected: 1";
    let mut batch = [record(0, "", attack, "{}"), record(1, "", attack, "{}"), record(2, "", attack, "{}")];
    batch[0].record.client_id = rollcall_types::ClientId::new(attack).unwrap();

    let first = message(&mut batch[0]);
    first.topic = attack.into();
    first.properties.user = vec![(attack.into(), attack.into())];
    first.properties.content_type = Some(format!("text/plain; {attack}"));
    message(&mut batch[1]).properties.content_type = Some("application/CloudEvents+json".into());
    message(&mut batch[2]).properties.user = vec![("large".into(), "x".repeat(40_000))];

    let outcome = sink(&server, json!({})).send(&batch).await;
    assert_eq!((outcome.settled(), rejected(&outcome)), (3, vec![2]));

    let requests = server.take_requests();
    assert_eq!(requests[0].headers["ce-subject"], "%C3%A9%20%25%0D%0Ax-injected:%201");

    for request in requests {
        assert!(!request.headers.contains_key("x-injected"));
        assert_eq!(request.headers["content-type"], "application/json");
    }
}

#[tokio::test]
async fn structured_mode_embeds_json_and_text_and_encodes_the_rest() {
    let server = responding("200 OK").await;
    let number = r#"{"n":123456789012345678901234567890}"#;
    let mut batch =
        [number.as_bytes(), b"a \"b\"", b"\xFF\x00", br#"1,"id":"forged""#].map(|payload| record(0, "", "k", payload));
    message(&mut batch[3]).properties.content_type = Some("application/json".into());
    assert_eq!(sink(&server, json!({"mode": "structured"})).send(&batch).await, delivered(4));

    let requests = server.take_requests();
    assert!(requests[0].headers["content-type"].starts_with("application/cloudevents+json"));
    assert!(requests[0].text().ends_with(&format!(r#""data":{number}}}"#)));
    assert_eq!(requests[0].json()["mqttuserproperties"], r#"[["rollcall-via","here/out"]]"#);
    assert_eq!(requests[1].json()["data"], "a \"b\"");
    assert_eq!(requests[2].json()["data_base64"], "/wA=");
    assert_eq!((&requests[3].json()["id"], &requests[3].json()["data"]), (&json!("s-0"), &Value::Null));
}

#[tokio::test]
async fn temporary_statuses_make_records_wait_in_every_mode() {
    for (status, reason) in [
        ("401 X", "check username"),
        ("402 X", "402"),
        ("403 X", "check username"),
        ("404 X", "check the path"),
        ("408 X", "408"),
        ("421 X", "421"),
        ("425 X", "425"),
        ("429 X", "429 Too Many Requests"),
        ("500 X", "500"),
        ("307 X\r\nlocation: /hunter2", "redirects are not followed"),
    ] {
        let server = responding(status).await;
        for mode in ["binary", "batch"] {
            assert_waits(&sink(&server, json!({"mode": mode})).send(&numbered("", 3)).await, reason);
            // A response that may be about one record is followed by a request with the first record alone.
            let is_split = mode == "batch" && matches!(status, "402 X" | "403 X" | "404 X" | "421 X" | "500 X");
            assert_eq!(server.take_requests().len(), 1 + usize::from(is_split));
        }
    }
}

#[tokio::test]
async fn an_empty_payload_has_a_content_length() {
    let server = responding("200 OK").await;
    assert_eq!(sink(&server, json!({})).send(&[record(0, "", "k", b"")]).await, delivered(1));
    assert_eq!(server.take_requests()[0].headers["content-length"], "0");
}

#[tokio::test]
async fn retry_after_is_read_as_seconds_or_as_a_date() {
    for (status, seconds) in [
        ("429 X\r\nretry-after: 7", Some(7)),
        ("503 X\r\nretry-after: Sun, 06 Nov 1994 08:49:37 GMT", Some(0)),
        ("503 X\r\nretry-after: Fri, 31 Dec 9999 23:59:59 GMT", Some(3600)),
        ("503 X\r\nretry-after: Sun, 6 Nov 1994 08:49:37 GMT", Some(0)),
        ("503 X\r\nretry-after: Mon, 31 Dec 9999 23:59:60 GMT", Some(3600)),
        ("429 X\r\nretry-after: soon", None),
    ] {
        let server = responding(status).await;
        let outcome = sink(&server, json!({})).send(&numbered("", 1)).await;
        let error = outcome.error.unwrap();
        assert_eq!(error.is_rate_limit, seconds == Some(7));
        assert_eq!(error.retry_after, seconds.map(Duration::from_secs));
    }
}

#[tokio::test]
async fn a_client_error_rejects_only_its_record() {
    let server = Server::start(|request| if request.body == b"1" { "400 X" } else { "200 OK" }.to_owned()).await;
    let outcome = sink(&server, json!({})).send(&numbered("", 3)).await;
    assert_eq!((outcome.settled(), rejected(&outcome), &outcome.error), (3, vec![1], &None));
    assert!(outcome.rejected()[0].1.ends_with("returned 400 Bad Request; response: bad ***"));
    assert_eq!(server.take_bodies(), ["0", "1", "2"]);
}

#[tokio::test]
async fn a_rejected_batch_is_split_until_the_bad_records_are_alone() {
    let numbers = |request: &Request| -> Vec<u64> {
        request.json().as_array().unwrap().iter().map(|event| event["data"].as_u64().unwrap()).collect()
    };
    let status = move |request: &Request| match numbers(request) {
        all if all.len() > 16 => "413 X",
        all if all.contains(&0) || all.contains(&37) => "400 X",
        _ => "200 OK",
    };

    let server = Server::start(move |request| status(request).to_owned()).await;
    let outcome = sink(&server, json!({"mode": "batch"})).send(&numbered("", 100)).await;
    assert_eq!((outcome.settled(), rejected(&outcome), &outcome.error), (100, vec![0, 37], &None));

    let requests = server.take_requests();
    let accepted: Vec<u64> = requests.iter().filter(|request| status(request) == "200 OK").flat_map(numbers).collect();
    assert_eq!(accepted, (1..100).filter(|number| *number != 37).collect::<Vec<_>>());
    assert!(requests.len() < 50, "{}", requests.len());
}

#[tokio::test]
async fn a_stalled_key_keeps_its_order_and_other_keys_are_not_sent_twice() {
    let stalled = AtomicBool::new(false);
    let server = Server::start(move |request| {
        if request.body == b"a1" && !stalled.swap(true, Ordering::Relaxed) { SILENCE } else { "200 OK" }.to_owned()
    })
    .await;

    let payloads = (0..).zip(["a0", "a1", "b0", "a2", "b1"]);
    let batch: Vec<_> = payloads.map(|(number, payload)| record(number, "", &payload[..1], payload)).collect();
    let mut sink = sink(&server, json!({"timeout_ms": 1500}));
    let outcome = sink.send(&batch).await;
    assert!(outcome.settled() == 1 && outcome.error.unwrap().message.starts_with("no response"));

    let mut bodies = server.take_bodies();
    bodies.sort();
    assert_eq!(bodies, ["a0", "a1", "b0", "b1"]);
    assert!(matches!(outcome.records[1], RecordOutcome::Unavailable(_)));
    assert_eq!(outcome.records[2..], [RecordOutcome::Delivered, RecordOutcome::Unsettled, RecordOutcome::Delivered]);
    assert_eq!(sink.send(&[batch[1].clone(), batch[3].clone()]).await, delivered(2));
    assert_eq!(server.take_bodies(), ["a1", "a2"]);
}

#[tokio::test]
async fn a_server_error_for_one_record_stops_only_its_key_in_every_mode() {
    use RecordOutcome::{Delivered, Refused, Unsettled};

    let server =
        Server::start(|request| if request.text().contains("a!") { "500 X" } else { "200 OK" }.to_owned()).await;
    let payloads = (0..).zip(["a0", "a!", "b0", "a2", "b1"]);
    let batch: Vec<_> = payloads.map(|(number, payload)| record(number, "", &payload[..1], payload)).collect();
    for mode in ["binary", "structured", "batch"] {
        let outcome = sink(&server, json!({"mode": mode})).send(&batch).await;
        assert!(matches!(outcome.records[..], [Delivered, Refused(_), Delivered, Unsettled, Delivered]), "{outcome:?}");
        assert_eq!(outcome.error, None);
    }
}

#[tokio::test]
async fn a_rotated_token_is_used_after_a_failure() {
    let is_new = |request: &Request| request.headers["authorization"] == "Bearer new";
    let server = Server::start(move |request| if is_new(request) { "200 OK" } else { "401 X" }.to_owned()).await;
    let folder = tempfile::tempdir().unwrap();
    let settings = settings(json!({"url": format!("http://127.0.0.1:{}", server.port)}), json!({"token": "file:t"}));
    let mut sink = http::sink(&settings, Context { secrets_dir: folder.path().into(), ..context("here") });
    assert_waits(&sink.send(&numbered("", 1)).await, "cannot read the secret file");

    std::fs::write(folder.path().join("t"), "hunter2\n").unwrap();
    assert_waits(&sink.send(&numbered("", 1)).await, "401");

    std::fs::write(folder.path().join("t"), "new\n").unwrap();
    assert_eq!(sink.send(&numbered("", 1)).await, delivered(1));
}

#[tokio::test]
async fn a_renewed_token_is_used_without_a_failure() {
    let is_new = |request: &Request| request.headers["authorization"] == "Bearer new";
    let server = Server::start(move |request| if is_new(request) { "200 OK" } else { "400 X" }.to_owned()).await;
    let settings = settings(json!({"url": format!("http://127.0.0.1:{}", server.port)}), json!({"token": "file:t"}));

    let folder = tempfile::tempdir().unwrap();
    let reloader = rollcall_reload::Reloader::default();
    let secrets = rollcall_connectors::LoadedSecrets::new(reloader.clone()).into();
    let mut sink = http::sink(&settings, Context { secrets_dir: folder.path().into(), secrets, ..context("here") });

    std::fs::write(folder.path().join("t"), "old").unwrap();
    assert_ne!(sink.send(&numbered("", 1)).await, delivered(1));

    std::fs::write(folder.path().join("t"), "new").unwrap();
    reloader.refresh();
    assert_eq!(sink.send(&numbered("", 1)).await, delivered(1));
}

#[tokio::test]
async fn tls_works_and_check_sends_no_request() {
    let certificates = Certificates::new("127.0.0.1");
    let server = Server::start_tls(&certificates).await;
    let mut sink = sink_at("https", server.port, json!({"tls": {"ca": certificates.ca}}));
    sink.check().await.unwrap();
    assert_eq!(sink.send(&numbered("", 2)).await, delivered(2));
    assert_eq!(server.take_bodies(), ["0", "1"]);
}

#[tokio::test]
async fn each_connection_failure_has_its_own_message() {
    let certificates = Certificates::new("other.example");
    let plain = responding("200 OK").await;
    let tls = Server::start_tls(&certificates).await;
    let (_socket, closed) = closed_port();
    for (scheme, port, more, reason) in [
        ("http", closed, json!({}), "connection refused"),
        ("https", plain.port, json!({}), "check that this port uses TLS"),
        ("https", tls.port, json!({}), "not signed by a trusted authority"),
        ("https", tls.port, json!({"tls": {"ca": certificates.ca}}), "not valid for name"),
    ] {
        let mut sink = sink_at(scheme, port, more);
        let error = sink.check().await.unwrap_err();
        assert!(error.message.contains(reason), "{error}");
        assert_waits(&sink.send(&numbered("", 1)).await, reason);
    }
    assert_waits(&sink(&tls, json!({})).send(&numbered("", 1)).await, "use https://");
}

#[tokio::test]
async fn each_record_is_sent_with_its_own_url_and_headers() {
    for mode in ["binary", "structured", "batch"] {
        let server = responding("200 OK").await;
        let mut batch = numbered("", 2);
        for (record, name) in batch.iter_mut().zip(["a", "file:b"]) {
            let url = Secret(format!("http://127.0.0.1:{}/{name}", server.port));
            record.request = Some(RequestParts { url, headers: vec![("X-Id".into(), Secret(name.into()))] });
        }

        let mut sink = sink(&server, json!({"mode": mode, "headers": {"X-Id": "${clientid}", "X-Key": "k"}}));
        assert_eq!(sink.send(&batch).await.settled(), 2);

        let summary = |one: &Request| format!("{} {} {}", one.line, one.headers["x-id"], one.headers["x-key"]);
        let sent: Vec<_> = server.take_requests().iter().map(summary).collect();
        assert_eq!(sent, ["POST /a HTTP/1.1 a k", "POST /file:b HTTP/1.1 file:b k"], "{mode}");
    }
}

#[tokio::test]
async fn check_fails_without_a_required_client_certificate() {
    let certificates = Certificates::new("127.0.0.1");
    let server = Server::start_mutual_tls(&certificates).await;
    let error = sink_at("https", server.port, json!({"tls": {"ca": certificates.ca}})).check().await.unwrap_err();
    assert!(error.message.contains("check tls.certificate"), "{error}");
    let tls = json!({"ca": certificates.ca, "certificate": certificates.certificate, "key": certificates.key});
    sink_at("https", server.port, json!({"tls": tls})).check().await.unwrap();
}

#[tokio::test]
async fn an_unavailable_record_is_isolated_although_new_records_precede_it() {
    use RecordOutcome::{Delivered, Unavailable};

    for status in ["503 X", "429 X", "429 X\r\nretry-after: 1"] {
        let server =
            Server::start(move |one| if one.text().contains("a!") { status } else { "200 OK" }.to_owned()).await;
        for mode in ["binary", "structured", "batch"] {
            let mut sink = sink(&server, json!({"mode": mode}));
            assert!(sink.send(&[record(1, "", "b", "b"), record(0, "", "a", "a!")]).await.error.is_some());
            let outcome = sink.send(&[record(2, "", "c", "c"), record(0, "", "a", "a!")]).await;
            assert!(matches!(outcome.records[..], [Delivered, Unavailable(_)]), "{mode}: {outcome:?}");
        }
    }
}

#[tokio::test]
async fn a_batch_leaves_a_limited_number_of_stragglers_in_flight() {
    let server = responding(SILENCE).await;
    let url = format!("http://127.0.0.1:{}/", server.port);
    let limits = json!({"concurrency": 2, "timeout_ms": 1500});
    let (mut sink, mut stragglers) =
        http::sink_with_stragglers(&settings(json!({"url": url}), limits), context("here"));

    let batch = [(0, "a"), (1, "a"), (2, "b"), (3, "c")].map(|(sequence, key)| record(sequence, "", key, vec![0_u8]));
    let outcome = sink.send(&batch).await;
    assert_eq!((outcome.records, outcome.error), (vec![RecordOutcome::Unsettled; 4], None));
    assert!(sink.send(&batch[3..]).await.error.is_some());

    let mut indexes = Vec::new();
    while let Ok(straggler) = stragglers.try_recv() {
        indexes.extend(straggler.indexes);
        assert!(straggler.outcome.await.error.is_some());
    }

    indexes.sort_unstable();
    assert_eq!(indexes, [0, 2]);
}

#[tokio::test]
async fn a_hanging_batch_continues_in_the_background_and_is_then_sent_singly() {
    let server = Server::start(|one| if one.text().contains("a!") { SILENCE } else { "200 OK" }.to_owned()).await;
    let url = format!("http://127.0.0.1:{}/", server.port);
    let more = json!({"mode": "batch", "timeout_ms": 3000});
    let (mut sink, mut stragglers) = http::sink_with_stragglers(&settings(json!({"url": url}), more), context("here"));
    let batch = [record(0, "", "a", "a!"), record(1, "", "b", "b")];
    assert_eq!(sink.send(&batch).await.error, None);

    let hanging = stragglers.try_recv().unwrap();
    assert_eq!(hanging.indexes, [0, 1]);
    assert_waits(&hanging.outcome.await, "no response");

    let mut outcome = sink.send(&batch).await;

    // On a busy machine, the healthy request is a straggler too.
    while let Ok(straggler) = stragglers.try_recv() {
        if straggler.indexes == [1] {
            outcome.records[1] = straggler.outcome.await.records.remove(0);
        }
    }
    assert_eq!((outcome.records, outcome.error), (vec![RecordOutcome::Unsettled, RecordOutcome::Delivered], None));
}

#[tokio::test]
async fn a_first_attempt_in_batch_mode_finds_the_unavailable_record() {
    let server = Server::start(|one| if one.text().contains("a!") { "503 X" } else { "200 OK" }.to_owned()).await;
    let url = format!("http://127.0.0.1:{}/", server.port);
    let (mut sink, _stragglers) =
        http::sink_with_stragglers(&settings(json!({"url": url}), json!({"mode": "batch"})), context("here"));
    let outcome = sink.send(&[record(0, "", "b", "b"), record(1, "", "a", "a!")]).await;
    assert!(matches!(outcome.records[..], [RecordOutcome::Delivered, RecordOutcome::Unavailable(_)]), "{outcome:?}");
}

#[tokio::test]
async fn batch_mode_probes_whether_a_rate_limit_is_shared() {
    const LIMITED: &str = "429 X\r\nretry-after: 9";

    let batch: Vec<_> = (0..9).map(|at| record(at, "", &at.to_string(), format!("{at}!"))).collect();
    let shared = responding(LIMITED).await;
    let outcome = sink(&shared, json!({"mode": "batch"})).send(&batch).await;
    assert_eq!((outcome.records, shared.take_requests().len()), (vec![RecordOutcome::Unsettled; 9], 4));
    assert_eq!(outcome.error.unwrap().retry_after, Some(Duration::from_secs(9)));

    let server = Server::start(|one| if one.text().contains("0!") { LIMITED } else { "200 OK" }.to_owned()).await;
    let outcome = sink(&server, json!({"mode": "batch"})).send(&batch).await;
    assert!(matches!(outcome.records[..], [RecordOutcome::Unavailable(_), .., RecordOutcome::Delivered]));
}

#[tokio::test]
async fn a_hanging_probe_continues_in_the_background() {
    const LIMITED: &str = "429 X\r\nretry-after: 9";

    let server = Server::start(|one| if one.text().contains("a!") { LIMITED } else { SILENCE }.to_owned()).await;
    let url = format!("http://127.0.0.1:{}/", server.port);
    let (mut sink, mut stragglers) =
        http::sink_with_stragglers(&settings(json!({"url": url}), json!({"mode": "batch"})), context("here"));
    let outcome = sink.send(&[record(0, "", "a", "a!"), record(1, "", "b", "b")]).await;
    assert_eq!((outcome.records, outcome.error), (vec![RecordOutcome::Unsettled; 2], None));
    assert_eq!(stragglers.try_recv().unwrap().indexes, [1]);
}
