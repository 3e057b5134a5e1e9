//! `rollcall bench`, where it is a program: reports and exit codes. What it measures has tests beside it.

use super::{complaint, gateway::gateway, run};
use std::net::TcpListener;

#[test]
fn bench_status_measures_any_url_and_reports_json() {
    if !rollcall_test_platforms::linux_provides("--server-pid") {
        return;
    }

    let url = gateway();
    let measured = run(&[
        "bench",
        "status",
        "--url",
        &url,
        "--user",
        "user0",
        "--password",
        "secret0",
        "--connections",
        "2",
        "--duration",
        "1s",
        "--warm-up",
        "0s",
        "--id-prefix",
        "on",
        "--ids",
        "10",
        "--json",
        "--server-pid",
        &std::process::id().to_string(),
    ]);
    assert_eq!(measured.status.code(), Some(0), "{measured:?}");

    let report: serde_json::Value = serde_json::from_slice(&measured.stdout).unwrap();
    assert_eq!(report["bodies"]["true"], report["answers"]);
    assert!(report["latency"]["p99_us"].as_f64().unwrap() > 0.0);
    assert!(report["server_cpu_us_per_answer"].as_f64().unwrap() > 0.0, "{report}");

    let unauthorized = run(&["bench", "status", "--url", &url, "--no-auth", "--duration", "1s", "--warm-up", "0s"]);
    assert!(complaint(&unauthorized).contains("no response had status 200"), "{unauthorized:?}");

    let refused = run(&["bench", "status", "--url", "ftp://127.0.0.1:1", "--duration", "1s"]);
    assert_eq!(refused.status.code(), Some(1));
    assert!(complaint(&refused).contains("it must begin with http:// or https://"), "{refused:?}");
}

#[test]
fn bench_connect_exits_with_1_without_a_broker() {
    let nobody = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let measured = run(&["bench", "connect", "--target", &nobody.to_string(), "--count", "3", "--json"]);
    assert_eq!(measured.status.code(), Some(1));
    let report: serde_json::Value = serde_json::from_slice(&measured.stdout).unwrap();
    assert_eq!(report["failures"]["tcp_connection_refused"], 3);
    assert_eq!(report["connected"], 0);
}
