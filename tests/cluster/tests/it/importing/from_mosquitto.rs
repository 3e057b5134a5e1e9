//! A real Mosquitto is imported with one command. The same clients then use both brokers, and the results are compared.

use super::import;
use crate::common::{Process, account_connect, cli, next_message, outcome};
use rollcall_test_cluster::mqtt::{Connect, Connection, Refused, Version, user_connect};
use rollcall_test_cluster::{Cluster, Options, config::ADMIN, deadline, ports, tools};
use serde_json::{Value, json};
use std::{collections::BTreeSet, fmt::Write as _, fs, net::SocketAddr, path::Path, process::Command, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(20);
/// Hashes are upgraded in the background, at a low priority.
const HASH_UPGRADES_TIMEOUT: Duration = Duration::from_secs(180);
const DEVICES: usize = 1000;
/// The users that try everything. The empty name is the anonymous client.
const CLIENTS: [&str; 9] = ["", "device0", "device500", "device999", "backend", "J\u{f6}rg M", "0", "+", "star"];
#[rustfmt::skip]
const TOPICS: [&str; 16] = [
    "public/news", "own/device0/a", "own/device0/locked", "own/device500", "own/0/a", "own/J\u{f6}rg M/a", "own//a",
    "status/id-device999", "status/id-", "room/0", "room/500", "shared/a", "shared/private", "with space", "plus",
    "glob/*",
];
/// Line 3 cannot be imported, because `*` is a wildcard in a policy.
const ACL: &str = "topic readwrite public/#
user star
topic write glob/*
user backend
topic #
topic deny own/+/locked
user J\u{f6}rg M
topic readwrite with space
topic write shared/private
user +
topic readwrite plus
topic read end
pattern readwrite own/%u/#
pattern write status/%c
pattern readwrite shared/#
pattern deny shared/private
pattern read end
";

pub(super) fn start_mosquitto(config: &Path, address: SocketAddr) -> Process {
    let process = Process(Command::new("mosquitto").arg("-c").arg(config).spawn().unwrap());
    deadline::until("Mosquitto listens", TIMEOUT, || Connection::open(address, Version::V5));
    process
}

/// Writes the files of the broker that is imported.
fn write_files(folder: &Path, own: SocketAddr, remote: SocketAddr) {
    let devices = (0..DEVICES).map(|number| format!("device{number}"));
    let names = devices.chain(CLIENTS[4..].iter().map(|name| (*name).to_owned()));
    let passwords = folder.join("passwords");
    fs::write(&passwords, names.map(|name| format!("{name}:secret-{name}\n")).collect::<Vec<_>>().concat()).unwrap();
    assert!(tools::run("mosquitto_passwd", &["-U", passwords.to_str().unwrap()]).unwrap().status.success());

    let mut acl = ACL.to_owned();
    for number in 0..DEVICES {
        writeln!(acl, "user device{number}\ntopic readwrite room/{number}").unwrap();
    }

    fs::write(folder.join("acl"), acl).unwrap();
    fs::create_dir(folder.join("conf.d")).unwrap();

    let bridge = format!(
        "connection hq\naddress {remote}\nremote_username edge\nremote_password secret-bridge\n\
         topic up/# out 1 \"\" site/\ntopic down/# in 1\n"
    );
    fs::write(folder.join("conf.d/bridge.conf"), bridge).unwrap();

    let config = format!(
        "{}password_file {folder}/passwords\nacl_file {folder}/acl\ninclude_dir {folder}/conf.d\n",
        open_listener(own),
        folder = folder.display()
    );
    fs::write(folder.join("mosquitto.conf"), config).unwrap();
}

pub(super) fn open_listener(address: SocketAddr) -> String {
    format!(
        "listener {} 127.0.0.1\nallow_anonymous true\nlog_type error\nuser root\nset_tcp_nodelay true\n",
        address.port()
    )
}

fn login(name: &str) -> Connect {
    match name {
        "" => user_connect(Version::V5, "id-").account(None, None),
        _ => account_connect((name, &format!("secret-{name}")), Version::V5, &format!("id-{name}")),
    }
}

fn connect(broker: SocketAddr, name: &str) -> Connection {
    Connection::connect(broker, &login(name)).unwrap_or_else(|why| panic!("{name:?} at {broker}: {why:?}")).0
}

/// Returns everything that the broker permits: logins, publishes and deliveries.
fn permitted(broker: SocketAddr) -> BTreeSet<String> {
    let mut permitted = BTreeSet::new();
    for (name, password) in [("device1", "secret-device1"), ("device2", "secret-device1"), ("device3", ""), ("x", "y")]
    {
        match Connection::connect(broker, &account_connect((name, password), Version::V5, name)) {
            Ok(_) => permitted.extend([format!("{name} logs in")]),
            Err(Refused::Code(_)) => {}
            Err(other) => panic!("{name}: {other:?}"),
        }
    }

    let mut clients = CLIENTS.map(|name| (name, connect(broker, name)));
    for (name, connection) in &mut clients {
        for topic in TOPICS {
            if connection.publish_acknowledged(topic, b"first", false).unwrap() < 0x80 {
                permitted.insert(format!("{name} publishes {topic}"));
            }
        }
    }

    // Deliveries of one publisher keep their order, so `end` arrives last.
    for (_, connection) in &mut clients {
        connection.subscribe("#").unwrap();
    }

    let second = account_connect(("backend", "secret-backend"), Version::V5, "publisher");
    let mut publisher = Connection::connect(broker, &second).unwrap().0;
    for topic in TOPICS.into_iter().chain(["end"]) {
        publisher.publish_acknowledged(topic, b"second", false).unwrap();
    }

    for (name, connection) in &mut clients {
        let messages = std::iter::repeat_with(|| next_message(connection, TIMEOUT));
        let received =
            messages.take_while(|message| message.topic != "end").filter(|message| message.payload == b"second");
        permitted.extend(received.map(|message| format!("{name} receives {}", message.topic)));
    }

    permitted
}

/// Sends a message in each direction of the bridge.
fn assert_bridges(broker: SocketAddr, remote: SocketAddr, label: &str) {
    let mut near = connect(broker, "backend");
    let mut far = connect(remote, "");
    near.subscribe(&format!("down/{label}")).unwrap();
    far.subscribe(&format!("site/up/{label}")).unwrap();
    near.publish(&format!("up/{label}"), b"up").unwrap();
    assert_eq!(next_message(&mut far, TIMEOUT).payload, b"up");

    // Retained, so that it also arrives if the bridge subscribes later.
    far.publish_acknowledged(&format!("down/{label}"), b"down", true).unwrap();
    assert_eq!(next_message(&mut near, TIMEOUT).payload, b"down");

    far.publish_acknowledged(&format!("down/{label}"), b"later", true).unwrap();
    assert_eq!(next_message(&mut near, TIMEOUT).payload, b"later");

    let mut late = connect(broker, "backend");
    late.subscribe(&format!("down/{label}")).unwrap();
    assert_eq!(next_message(&mut late, TIMEOUT).payload, b"later", "a bridged message keeps its retain flag");
}

fn has_finding(report: &Value, file: &str, line: usize) -> bool {
    let findings = report["findings"].as_array().unwrap();
    findings.iter().any(|finding| finding["file"].as_str().unwrap().ends_with(file) && finding["line"] == line)
}

#[test]
fn one_command_imports_a_mosquitto_setup_and_both_brokers_behave_alike() {
    let has_mosquitto = tools::program("mosquitto") && tools::program("mosquitto_passwd");
    if !tools::available("importing a Mosquitto", "the package mosquitto", has_mosquitto) {
        return;
    }

    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let [old, remote] = [(); 2].map(|()| SocketAddr::from(([127, 0, 0, 1], ports::free())));
    write_files(folder.path(), old, remote);
    fs::write(path("remote.conf"), open_listener(remote)).unwrap();

    let _remote = start_mosquitto(path("remote.conf").as_ref(), remote);
    let _old = start_mosquitto(path("mosquitto.conf").as_ref(), old);
    let variables = &[
        ("ROLLCALL_AUTH__FILTER_AT_DELIVERY", "true"),
        ("ROLLCALL_AUTH__ANONYMOUS", "true"),
        ("ROLLCALL_AUTH__ANONYMOUS_OUTSIDE_LOOPBACK", "true"),
    ];

    let cluster = Cluster::start(Options { nodes: 1, replicas: 1, variables, ..Options::beside_others() });
    let new = cluster.nodes[0].addresses.mqtt;
    let config = path("mosquitto.conf");
    let written = path("rollcall.toml");
    let arguments = ["mosquitto", "--config", &config, "--write-config", &written];
    let run = |arguments: &[&str]| outcome(cli(&cluster, (0, ADMIN), arguments).output());

    // The test cluster has a policy that allows everything, which would override the ACL.
    let (code, text) = run(&["import", "mosquitto", "--config", &config]);
    assert!(code == Some(1) && text.contains("all-others-may"), "{text}");
    assert_eq!(run(&["policies", "remove", "all-others-may"]).0, Some(0));

    let preview = import(&cluster, &[&arguments[..], &["--dry-run"]].concat());
    assert!(!Path::new(&written).exists());
    let report = import(&cluster, &arguments);
    assert_eq!(report["totals"]["users"], json!({"created": DEVICES + 5}));
    assert_eq!((&preview["findings"], &preview["totals"]), (&report["findings"], &report["totals"]));
    let again = import(&cluster, &arguments);
    for (kind, results) in again["totals"].as_object().unwrap() {
        assert_eq!(results.as_object().unwrap().keys().collect::<Vec<_>>(), ["unchanged"], "{kind}");
    }
    let (code, text) = run(&["config", "check", &written]);
    assert_eq!(code, Some(0), "{text}");
    let configuration = fs::read_to_string(&written).unwrap();
    assert!(configuration.contains(
        "filter_at_delivery = true\ndeny_action = \"ignore\"\nanonymous = true\nanonymous_outside_loopback = true"
    ));

    let before = permitted(old);
    let after = permitted(new);
    for expected in ["device1 logs in", "device500 publishes room/500", " receives public/news", "+ receives plus"] {
        assert!(before.contains(expected), "{expected}: {before:?}");
    }
    assert_eq!(after.difference(&before).collect::<Vec<_>>(), [""; 0], "Rollcall permits more");
    assert_eq!(before.difference(&after).collect::<Vec<_>>(), ["star publishes glob/*"]);
    assert!(has_finding(&report, "acl", 3), "{report}");

    connect(old, "backend").publish_acknowledged("shared/kept", b"\xff\x00", true).unwrap();
    fs::write(path("password"), "secret-backend\r\n").unwrap();
    let from = format!("mqtt://{old}");
    let password = path("password");
    let copy =
        ["retained", "--from", &from, "--from-user", "backend", "--from-password-file", &password, "--idle", "1s"];
    assert_eq!(import(&cluster, &copy)["totals"], json!({"retained": {"created": 1}}));
    assert_eq!(import(&cluster, &copy)["totals"], json!({"retained": {"kept": 1}}));
    let mut reader = connect(new, "device0");
    reader.subscribe("shared/kept").unwrap();
    assert_eq!(next_message(&mut reader, TIMEOUT).payload, b"\xff\x00");

    assert_bridges(old, remote, "old");
    assert_bridges(new, remote, "new");

    let mut publisher = connect(old, "backend");
    publisher.publish_acknowledged(&format!("shared/{}", "long".repeat(500)), b"1", true).unwrap();
    publisher.publish_acknowledged("shared/large", &vec![0; 2_100_000], true).unwrap();
    publisher.publish_acknowledged("shared/small", b"1", true).unwrap();
    let report = rejected_alike_in_a_dry_run(&cluster, &[&copy[..], &["--filter", "shared/#"]].concat());
    assert_eq!(report["totals"], json!({"retained": {"created": 1, "kept": 1, "rejected": 1}}));
    assert!(report["findings"].to_string().contains("the payload is larger"), "{report}");

    let certificate = rcgen::generate_simple_self_signed(["device".to_owned()]).unwrap();
    fs::write(path("device.pem"), certificate.cert.pem()).unwrap();
    fs::write(path("certificates.csv"), "certificate_file\ndevice.pem\n").unwrap();
    let report = rejected_alike_in_a_dry_run(&cluster, &["certificates", &path("certificates.csv")]);
    assert!(report["findings"].to_string().contains("register the authority first"), "{report}");

    wait_for_hash_upgrades(&cluster, &config);
    fs::write(path("conf.d/bridge.conf"), "connection bad\naddress hq:port\ntopic a in\n").unwrap();
    let passwords = fs::read_to_string(path("passwords")).unwrap();
    fs::write(path("passwords"), passwords.replacen(':', " ", 1)).unwrap();
    assert!(run(&["import", "mosquitto", "--config", &config, "--prune"]).1.contains("could delete its user"));
    fs::write(path("passwords"), passwords.split_once('\n').unwrap().1).unwrap();
    let report = rejected_alike_in_a_dry_run(&cluster, &["mosquitto", "--config", &config, "--prune"]);
    assert_eq!(report["totals"]["sources"], json!({"deleted": 1, "rejected": 1}));
    assert_eq!(report["totals"]["sinks"], json!({"deleted": 1}));
    assert!(Connection::connect(new, &login("device0")).is_err());
    connect(new, "device1").ping().unwrap();
}

/// A login replaces the imported hash, which changes the user's result in a later import. Upgrades run in login order.
fn wait_for_hash_upgrades(cluster: &Cluster, config: &str) {
    connect(cluster.nodes[0].addresses.mqtt, "device777").ping().unwrap();
    deadline::until("the last login's hash is upgraded", HASH_UPGRADES_TIMEOUT, || {
        let report = import(cluster, &["mosquitto", "--config", config, "--dry-run"]);
        let is_upgraded = report["findings"].to_string().contains("device777 exists");
        is_upgraded.then_some(()).ok_or_else(|| report["totals"].to_string())
    });
}

/// Runs an import of which the cluster rejects a part, first as a dry run. Returns the report of the real run.
fn rejected_alike_in_a_dry_run(cluster: &Cluster, arguments: &[&str]) -> Value {
    let [preview, report] = [&["--json", "--dry-run"][..], &["--json"]].map(|flags| {
        let output = cli(cluster, (0, ADMIN), &[&["import"], arguments, flags].concat()).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        serde_json::from_slice::<Value>(&output.stdout).unwrap()
    });
    assert_eq!((&preview["findings"], &preview["totals"]), (&report["findings"], &report["totals"]));
    report
}
