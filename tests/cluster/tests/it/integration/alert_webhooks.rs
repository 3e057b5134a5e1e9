//! One command sends the alerts of a new fleet to a webhook, and changes either everything or nothing.

use super::{WITHIN, get, http_target, put, take};
use crate::common::{cli, outcome};
use rollcall_test_cluster::{Cluster, Options, config::ADMIN, deadline};
use serde_json::{Value, json};
use std::{collections::BTreeSet, io::Write as _};

#[test]
fn one_command_sends_offline_alerts_to_a_webhook() {
    let cluster = Cluster::start(Options::beside_others());
    let target = http_target();
    target.respond_with(|request| Some(if request.headers.contains_key("x-key") { 200 } else { 401 }));

    let run = |line: &str, code: i32, expected: &str| {
        let words: Vec<&str> = ["alerts"].into_iter().chain(line.split(' ')).collect();
        let (exit, text) = outcome(cli(&cluster, (0, ADMIN), &words).output());
        assert!(exit == Some(code) && text.contains(expected), "{line}: {text}");
    };

    let count = |kind: &str| get(&cluster, 0, kind)["items"].as_array().unwrap().len();
    let counts = || ["fleets", "alert-rules", "sinks", "rules"].map(count);
    let received = |count: usize| -> Vec<Value> {
        let requests = take(&target, count);
        requests.iter().map(|one| serde_json::from_slice::<Value>(&one.body).unwrap()["text"].take()).collect()
    };

    let set = format!("set down --fleet trucks --client-id truck-* --offline-for 1s --webhook {}", target.url());
    cluster.connect(1, "truck-1").disconnect().unwrap();

    run(&set, 1, "401 Unauthorized");
    run(&set.replace("http:", "ftp:"), 1, "--webhook");
    run(&set.replace("://", "://a:b@"), 1, "--header");
    run(&set, 1, "--no-test");
    run(&format!("{set} --header X-Key:hidden --dry-run"), 0, "nothing was changed");
    run(&format!("{set} --dry-run"), 0, "would post to the URL of --webhook");
    run(&set.replace("for 1s", "for 367d"), 1, "change --offline-for");
    assert_eq!(counts(), [0; 4]);

    run(&format!("{set} --header X-Key:hidden"), 0, "accepted a test notification");
    assert_eq!(received(2), ["Test of alert rule down", "truck-1: offline for 1 s"]);
    assert!(!get(&cluster, 0, "sinks/down").to_string().contains("hidden"));

    run("set down --fleet trucks --offline-for 1h --dry-run", 0, "its open alerts (1) stay open if they still hold");
    run("remove down --dry-run", 0, "its webhook is not notified");
    run(&format!("{set} --header X-Other:1 --dry-run"), 0, "not given again (1) are removed");

    // A repetition keeps the header and the open alert, and sends no test.
    run(&set, 0, "is stored\n");

    let _truck = cluster.connect(2, "truck-1");
    assert_eq!(received(1), ["Cleared (resolved): truck-1: offline for 1 s"]);

    run(&set.replace("truck-*", "van-*"), 1, "already exists");
    run("set down --fleet trucks --offline-for 1h", 0, "is stored");
    run("show down", 0, &target.url());
    run("show down", 0, "pending, 0 dead letters");
    run("test down", 0, "accepted");
    assert_eq!(received(1), ["Test of alert rule down"]);

    // The command sends several requests, but a pipe can be read only once.
    let (reader, mut writer) = std::io::pipe().unwrap();
    writer.write_all(ADMIN.1.as_bytes()).unwrap();
    drop(writer);
    let words = ["alerts", "set", "down", "--fleet=trucks", "--offline-for=1h", "--password-file=/dev/stdin"];
    let (exit, text) =
        outcome(cli(&cluster, (0, ADMIN), &words).env_remove("ROLLCALL_PASSWORD").stdin(reader).output());
    assert_eq!(exit, Some(0), "{text}");

    // A webhook that can receive nothing does not look healthy.
    let mut rule = get(&cluster, 0, "rules/down");
    rule["enabled"] = json!(false);
    put(&cluster, "rules/down", &rule);
    run("show down", 0, "receives none of these alerts, because rule");
    run("set down --fleet trucks --offline-for 1h", 0, "receives none of these alerts, because rule");
    run("mute service --fleet trucks", 0, "is stored");
    run("set down --fleet trucks --offline-for 1h", 0, "hold back its alerts: service");
    run("show down --json", 0, r#""mutes":["service"]"#);

    run("set down --fleet trucks --offline-for 1h --no-webhook", 0, "is stored");
    run("test down", 1, "404");
    run(&format!("{set} --no-test"), 0, "is stored\n");
    run("remove down", 0, "is removed");
    assert_eq!(counts(), [1, 0, 0, 0]);

    // A prune cannot leave a webhook behind.
    run(&format!("{set} --no-test"), 0, "is stored");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "[alert-rules]").unwrap();
    let prune = ["apply", file.path().to_str().unwrap(), "--prune=alert-rules"];
    let (exit, text) = outcome(cli(&cluster, (0, ADMIN), &prune).output());
    assert!(exit == Some(1) && text.contains("its webhook would remain"), "{text}");
    assert_eq!(counts(), [1; 4]);

    // A webhook that was stored without its alert rule is not inherited, and can be removed.
    let parts = ["sinks/down", "rules/down"].map(|path| (path, get(&cluster, 0, path)));
    run("remove down", 0, "is removed");
    for (path, body) in parts {
        put(&cluster, path, &body);
    }
    run("set down --fleet trucks --offline-for 1h", 1, "--no-webhook");
    run("remove down", 0, "is removed");
    assert_eq!(counts(), [1, 0, 0, 0]);

    // A user's own sink is neither replaced nor deleted.
    put(&cluster, "sinks/down", &json!({"type": "http", "url": target.url()}));
    run(&set, 1, "is not a webhook");
    run("set down --fleet trucks --offline-for 1h", 0, "is stored");
    run("remove down", 0, "is removed");
    assert_eq!(counts(), [1, 0, 1, 0]);
}

#[test]
fn a_webhook_with_undelivered_notifications_is_removed_only_on_request() {
    let cluster = Cluster::start(Options { nodes: 1, replicas: 1, ..Options::beside_others() });
    let target = http_target();
    target.respond_with(|_| Some(503));

    let run = |line: &str, code: i32, expected: &str| {
        deadline::until(line, WITHIN, || {
            let words: Vec<&str> = ["alerts"].into_iter().chain(line.split(' ')).collect();
            let (exit, text) = outcome(cli(&cluster, (0, ADMIN), &words).output());
            if exit == Some(code) && text.contains(expected) { Ok(()) } else { Err(text) }
        });
    };

    cluster.connect(0, "truck-1").disconnect().unwrap();
    let set = "set down --fleet trucks --offline-for 1s";
    run(&format!("{set} --client-id truck-* --group --no-test --webhook {}", target.url()), 0, "is stored");
    run("show down", 0, "1 pending");

    run("mute m --fleet trucks --device truck-9 --for 1h", 0, "is stored");
    run("mute m --fleet trucks --for 2h", 0, "is stored");
    assert_eq!(get(&cluster, 0, "alert-mutes/m")["client_id"], "truck-9");

    let narrowed = ["fleets", "set", "trucks", "--client-id", "truck-2", "--dry-run"];
    let (_, preview) = outcome(cli(&cluster, (0, ADMIN), &narrowed).output());
    assert!(preview.contains(r#"loses devices (1) with their alerts: "truck-1""#), "{preview}");

    run("remove down", 1, "--discard-records");
    run(&format!("{set} --no-webhook"), 1, "--discard-records");
    run(&format!("{set} --no-webhook --discard-records"), 0, "is stored");

    assert_eq!(get(&cluster, 0, "sinks")["items"], json!([]));
    assert_eq!(get(&cluster, 0, "alert-rules/down")["group"], true);
}

#[test]
fn open_alerts_reach_a_late_webhook_on_request_and_again_after_a_restore() {
    // Two nodes have no replica of a partition, and must query the third.
    let options = || Options { replicas: 1, ..Options::beside_others() };
    let cluster = Cluster::start(options());
    let target = http_target();
    let folder = tempfile::tempdir().unwrap();

    let run = |cluster: &Cluster, line: &str| {
        deadline::until(line, WITHIN, || {
            let (exit, text) = outcome(cli(cluster, (0, ADMIN), &Vec::from_iter(line.split(' '))).output());
            if exit == Some(0) { Ok(text) } else { Err(text) }
        })
    };

    let mut event_ids = BTreeSet::new();
    let mut received = |count: usize| -> Vec<Value> {
        let requests = take(&target, count);
        for id in requests.iter().map(|one| &one.headers["ce-id"]) {
            assert!(event_ids.insert(id.clone()), "a receiver would drop {id} as a duplicate");
        }
        requests.iter().map(|one| serde_json::from_slice(&one.body).unwrap()).collect()
    };

    let ids = |alerts: &[Value], field: &str| BTreeSet::from_iter(alerts.iter().map(|alert| alert[field].to_string()));
    let open_trucks = |trucks: std::ops::Range<usize>| {
        trucks.clone().for_each(|number| cluster.connect(0, &format!("truck-{number}")).disconnect().unwrap());
        deadline::until("the alerts are open", WITHIN, || {
            let alerts = get(&cluster, 0, "alerts")["alerts"].as_array().unwrap().clone();
            if alerts.len() == trucks.end { Ok(ids(&alerts, "id")) } else { Err(format!("{alerts:?}")) }
        })
    };

    let set = "alerts set down --fleet trucks --client-id truck-* --offline-for 1s";
    run(&cluster, set);

    let open = open_trucks(0..10);
    let text = run(&cluster, &format!("{set} --no-test --webhook {}", target.url()));
    assert!(text.contains("already open (10)") && text.contains("rollcall sinks resync down"), "{text}");

    run(&cluster, "sinks resync down");

    // A partition whose feed is behind may also send the original notifications, ahead of the repeated ones.
    let mut repeated = Vec::new();
    while repeated.len() < open.len() {
        repeated.extend(received(1).into_iter().filter(|alert| alert["resync"] == true));
    }
    assert_eq!((ids(&repeated, "alert_id"), repeated.len()), (open, 10));

    target.respond_with(|_| Some(503));
    let open = open_trucks(10..20);
    let file = folder.path().join("backup");
    run(&cluster, &format!("backup --output {}", file.display()));
    drop(cluster);
    let cluster = Cluster::awaiting_restore(options());
    target.respond_with(|_| Some(200));
    run(&cluster, &format!("restore {}", file.display()));

    // The original notifications that were still in the spool arrive too.
    let mut repeated = Vec::new();
    while repeated.len() < open.len() {
        repeated.extend(received(1).into_iter().filter(|alert| alert["resync"] == true));
    }
    assert_eq!(ids(&repeated, "alert_id"), open);
    assert!(repeated.iter().all(|alert| alert["event"] == "alert.raised" && alert["resync"] == true), "{repeated:?}");
    assert!(repeated.iter().all(|alert| alert["timestamp"] == alert["raised_at"]), "{repeated:?}");
    let _truck = cluster.connect(0, "truck-15");
    assert_eq!(received(1)[0]["text"], "Cleared (resolved): truck-15: offline for 1 s");

    let rule = get(&cluster, 0, "rules/down").to_string().replace("'down'", "'other'");
    put(&cluster, "rules/down", &serde_json::from_str(&rule).unwrap());
    assert!(run(&cluster, "sinks resync down").contains("selects another alert rule"));
}
