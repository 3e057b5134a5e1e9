//! The commands for daily work against real nodes: messages, diagnosis, traces, access and the saved context.

use crate::common::{ALL, Process, call, cli, outcome};
use crate::inboxes::devices::{next_packet, persistent, subscribed};
use rollcall_test_cluster::config::{ADMIN, USER};
use rollcall_test_cluster::mqtt::{Connection, Version, user_connect};
use rollcall_test_cluster::{Cluster, Options, binary, deadline};
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    os::unix::fs::PermissionsExt,
    process::{Command, Stdio},
    time::Duration,
};
use tempfile::NamedTempFile;

const SOON: Duration = Duration::from_secs(20);
const QUEUE_MESSAGES: u32 = 3;
const PACKET_BYTES: u32 = 2048;

/// A command of the administrator, aimed at one node. Arguments are separated by spaces.
fn command(cluster: &Cluster, place: usize, line: &str) -> Command {
    let mut command = cli(cluster, (place, ADMIN), &line.split(' ').collect::<Vec<_>>());
    command.env("ROLLCALL_MQTT_URL", format!("mqtt://{}", cluster.nodes[place].addresses.mqtt));
    command.env("XDG_CONFIG_HOME", "/dev/null").stdin(Stdio::null());
    command
}

#[track_caller]
fn stdout(mut command: Command) -> String {
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
fn assert_fails(mut command: Command, expected: &str) {
    let (code, text) = outcome(command.output());
    assert!(code == Some(1) && text.contains(expected), "{command:?}: {code:?}: {text}");
}

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Repeats a command until it succeeds and prints the text.
fn await_output(cluster: &Cluster, place: usize, line: &str, expected: &str) {
    deadline::until(line, SOON, || match outcome(command(cluster, place, line).output()) {
        (Some(0), text) if text.contains(expected) => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

/// A streaming command whose output goes to a file.
struct Running {
    process: Process,
    stdout: NamedTempFile,
}

impl Running {
    /// Returns once the command has reported on standard error that it is ready.
    fn start(mut command: Command) -> Running {
        let [stdout, stderr] = [(); 2].map(|()| NamedTempFile::new().unwrap());
        let process =
            Process(command.stdout(stdout.reopen().unwrap()).stderr(stderr.reopen().unwrap()).spawn().unwrap());
        deadline::until("the command is ready", SOON, || match fs::read_to_string(&stderr).unwrap() {
            text if text.ends_with('\n') => Ok(()),
            text => Err(text),
        });

        Running { process, stdout }
    }

    fn output(&self) -> String {
        fs::read_to_string(&self.stdout).unwrap()
    }

    fn finish(mut self) -> String {
        assert_eq!(self.process.ended(SOON).code(), Some(0), "{}", self.output());
        self.output()
    }
}

fn messages_arrive_unchanged(cluster: &Cluster) {
    let run = |line: &str| stdout(command(cluster, 0, line));
    let subscriber = Running::start(command(cluster, 1, "sub bytes/a bytes/b --qos 2 --count 2 --json"));
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, b"\xff\0\r\n").unwrap();
    let mut from_stdin = command(cluster, 0, "pub bytes/a --file - --qos 2 --content-type raw --user-property k=v");
    from_stdin.stdin(File::open(&file).unwrap());
    assert_eq!(stdout(from_stdin), "bytes/a: acknowledged\n");
    run("pub bytes/b old --protocol 3.1.1");
    let mut messages = json_lines(&subscriber.finish());
    messages.sort_by_key(|message| message["topic"].to_string());
    assert_eq!((&messages[0]["payload_base64"], &messages[0]["qos"]), (&json!("/wANCg=="), &json!(2)));
    assert_eq!(messages[0]["properties"]["content_type"], "raw");
    assert_eq!(messages[0]["properties"]["user_properties"][0], json!({"name": "k", "value": "v"}));
    assert_eq!(messages[1]["payload"], "old");

    let subscriber = Running::start(command(cluster, 2, "sub temp --where payload.c>30 --count 1"));
    run(r#"pub temp {"c":20}"#);
    run(r#"pub temp {"c":40}"#);
    assert_eq!(subscriber.finish(), "temp  {\"c\":40}\n");
    assert!(run("pub temp x --qos 0").contains("no acknowledgement"));
    assert_fails(command(cluster, 0, "sub silent --count 1 --timeout 3s"), "0 of 1");

    run("pub kept/a \u{1b}[2J --retain");
    assert_eq!(run("sub kept/# --count 1 --timeout 20s --protocol 3.1.1"), "kept/a  \\u{1b}[2J\n");
    await_output(cluster, 1, "retained list kept/+", "kept/a");
    assert_eq!(json_lines(&run("retained show kept/a --json"))[0]["payload"], "\u{1b}[2J");
    run("retained remove kept/a");
    assert_fails(command(cluster, 0, "retained show kept/a"), "404");
}

fn subscriptions_are_managed(cluster: &Cluster) {
    let _client = cluster.connect(0, "worker");
    stdout(command(cluster, 1, "subscriptions set worker $share/crew/jobs"));
    await_output(cluster, 2, "subscriptions list worker", "$share/crew/jobs");
    await_output(cluster, 2, "subscriptions list", "worker");
    await_output(cluster, 2, "subscriptions groups --prefix crew", "worker");

    stdout(command(cluster, 1, "subscriptions set worker news/+"));
    await_output(cluster, 2, "topics --prefix news", "news/+");
    stdout(command(cluster, 1, "subscriptions remove worker news/+"));
    assert_eq!(json_lines(&stdout(command(cluster, 2, "subscriptions list worker --json"))).len(), 1);
}

fn nouns_share_their_verbs(cluster: &Cluster) {
    let run = |line: &str| stdout(command(cluster, 0, line));
    let file = NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    fs::write(path, r#"{"type": "http", "url": "http://127.0.0.1:9/", "enabled": false}"#).unwrap();

    for (noun, first, second, shown) in [
        ("users", "--role operator --new-password the-first-one", "--role viewer", "viewer"),
        ("devices", "--property plant=north", "--property plant=south", "south"),
        ("block-rules", "--client-id north", "--client-id south", "south"),
        ("sinks", path, path, "127.0.0.1:9"),
    ] {
        run(&format!("{noun} set sample {first}"));
        run(&format!("{noun} set sample {second}"));
        await_output(cluster, 0, &format!("{noun} show sample"), shown);
        await_output(cluster, 0, &format!("{noun} list"), "sample");
    }

    // The change of role has kept the password.
    let as_viewer = command(cluster, 0, "users remove sample --user sample --password the-first-one");
    assert_fails(as_viewer, "it is viewer, and this needs admin");

    fs::write(path, "[sinks.sample]\ntype = 'http'\nurl = 'http://127.0.0.1:9/'\nenabled = false\ntimeout = '7s'")
        .unwrap();
    run(&format!("apply {path}"));
    assert_eq!(json_lines(&run("sinks show sample --json"))[0]["timeout_ms"], 7000);
    for noun in ["users", "devices", "block-rules", "sinks"] {
        run(&format!("{noun} remove sample"));
        assert_fails(command(cluster, 0, &format!("{noun} show sample")), "404");
    }
}

fn five_broken_devices_are_diagnosed(cluster: &Cluster) {
    let deny = json!({"effect": "deny", "actions": ["pub"], "resources": ["forbidden/#", "sensro/#"]});
    assert_eq!(call(cluster, (0, ADMIN), "PUT", "policies/no-typos", &deny).status, 201);
    stdout(command(cluster, 0, "policies move no-typos 0"));
    await_output(cluster, 0, "policies explain pub sensro/1 --client-id typo --username user0", "no-typos");
    let device = |line: &str| {
        let mut command = command(cluster, 0, line);
        command.env("ROLLCALL_USER", USER.0).env("ROLLCALL_PASSWORD", USER.1);
        command
    };

    assert_fails(device("pub a x --client-id password --password wrong"), "rejected");
    let will = user_connect(Version::V5, "will").will("forbidden/will", "bye", 0, false);
    drop(Connection::connect(cluster.nodes[0].addresses.mqtt, &will));
    assert_fails(device("pub sensro/1 x --client-id typo"), "not authorized");
    // MQTT 3.1.1 announces no size limit, so the packet reaches the broker.
    let payload = "x".repeat(2 * PACKET_BYTES as usize);
    assert_fails(device(&format!("pub a {payload} --client-id large --protocol 3.1.1")), "closed the connection");
    assert_fails(device(&format!("pub a {payload}")), "packet too large");
    subscribed(cluster, 0, &persistent(Version::V5, "sleepy"), "orders", 1).disconnect().unwrap();
    cluster.wait_online(&ALL, "sleepy", false, SOON);
    for number in 0..QUEUE_MESSAGES + 2 {
        // Whether a full queue also rejects the publisher depends on `limits.queue_full`.
        device(&format!("pub orders order-{number}")).output().unwrap();
    }

    for (id, cause) in [
        ("password", "bad_credentials"),
        ("will", "will_denied"),
        ("typo", "publish_denied"),
        ("large", "packet_too_large"),
        ("sleepy", "queue_full"),
    ] {
        deadline::until(cause, SOON, || {
            let details = json_lines(&stdout(command(cluster, 2, &format!("clients show {id} --json")))).remove(0);
            let found = details["findings"].as_array().unwrap().iter().any(|finding| finding["cause"] == cause);
            if found { Ok(()) } else { Err(details.to_string()) }
        });

        let report = stdout(command(cluster, 1, &format!("clients show {id}")));
        assert!(report.starts_with("Findings\n") && report.contains(cause), "{report}");
    }

    await_output(cluster, 1, "sessions show sleepy", "order-2");
    let refusals = json_lines(&stdout(command(cluster, 1, "rejections --client-id typo --json")));
    assert_eq!((&refusals[0]["topic"], &refusals[0]["rule"]), (&json!("sensro/1"), &json!("no-typos")));
}

fn findings_follow_the_device(cluster: &Cluster) {
    let show = |id: &str| stdout(command(cluster, 2, &format!("clients show {id}")));
    let mut device = cluster.connect(0, "early");
    device.publish_acknowledged("late/1", b"x", false).unwrap();
    assert!(show("early").contains("no_subscriber"));
    let backend = Running::start(command(cluster, 1, "sub late/# --count 1"));
    device.publish_acknowledged("late/1", b"x", false).unwrap();
    backend.finish();
    assert!(show("early").starts_with("No problems found"));
    device.publish("late/#", b"x").unwrap();
    await_output(cluster, 2, "clients show early", r#"cannot publish to "late/#""#);

    drop(cluster.connect(0, "vanished"));
    await_output(cluster, 2, "clients show vanished", "ended without DISCONNECT");

    // An MQTT 5 CONNECT with a Maximum Packet Size of 128.
    let mut body = b"\0\x04MQTT\x05\xC2\0\0\x05\x27\0\0\0\x80".to_vec();
    for field in ["small", USER.0, USER.1] {
        body.extend([&[0, field.len() as u8], field.as_bytes()].concat());
    }
    let mut small = Connection::open(cluster.nodes[0].addresses.mqtt, Version::V5).unwrap();
    small.send(&[&[0x10, body.len() as u8], &*body].concat()).unwrap();
    next_packet(&mut small);
    small.subscribe("big").unwrap();
    stdout(command(cluster, 1, &format!("pub big {}", "x".repeat(500))));
    await_output(cluster, 2, "clients show small", "too_large_for_client");

    let long = "y".repeat(300);
    assert_fails(command(cluster, 0, &format!("pub a x --client-id {long}a --password wrong")), "rejected");
    await_output(cluster, 2, &format!("clients show {long}a"), "bad_credentials");
    assert!(show(&format!("{long}b")).starts_with("There is no record"));
}

fn a_node_that_is_down_is_named_as_missing(cluster: &mut Cluster) {
    cluster.nodes[1].kill();
    await_output(cluster, 0, "alarms", "node_down");
    await_output(cluster, 0, "clients show unknown", "are missing: n2");
}

fn a_trace_covers_all_nodes(cluster: &Cluster) {
    let trace = Running::start(command(cluster, 0, "trace --topic traced/# --duration 120s --json"));
    let subscriber = Running::start(command(cluster, 2, "sub traced/# --count 1"));
    stdout(command(cluster, 1, "pub traced/1 hello"));
    subscriber.finish();

    deadline::until("both directions are traced", SOON, || {
        let text = trace.output();
        let packets: Vec<Value> = text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        let has = |(node, direction): (&str, &str)| {
            packets.iter().any(|one| one["node"] == node && one["direction"] == direction && one["payload"] == "hello")
        };
        if [("n2", "in"), ("n3", "out")].into_iter().all(has) { Ok(()) } else { Err(text) }
    });

    assert_eq!(stdout(command(cluster, 1, "trace --client-id silent --duration 1s")), "");
}

fn block_rules_and_tokens_take_effect(cluster: &Cluster) {
    let run = |line: &str| stdout(command(cluster, 0, line));
    run("block-rules set stolen --client-id mistyped");
    run("block-rules set stolen --client-id stolen-* --expires-in 1h");
    assert!(run("block-rules list").contains("stolen-*"));
    assert_fails(command(cluster, 0, "pub a x --client-id stolen-1"), "rejected");
    run("block-rules remove stolen");
    await_output(cluster, 0, "pub a x --client-id stolen-1", "acknowledged");

    let issued = json_lines(&run("tokens create --remark dashboard --json")).remove(0);
    let [id, token] = ["id", "token"].map(|field| issued[field].as_str().unwrap());
    let listed = run("tokens list");
    assert!(listed.contains("dashboard") && !listed.contains(token), "{listed}");

    await_output(cluster, 0, &format!("status sleepy --token {token}"), "offline");
    await_output(cluster, 0, &format!("topics --token {token}"), "filter");

    let mut watch = command(cluster, 0, &format!("watch --client-id sleepy --json --token {token}"));
    let events = NamedTempFile::new().unwrap();
    let _watch = Process(watch.stdout(events.reopen().unwrap()).spawn().unwrap());
    deadline::until("the stream starts", SOON, || match fs::read_to_string(&events).unwrap() {
        text if text.contains("position") => Ok(()),
        text => Err(text),
    });

    run(&format!("tokens remove {id}"));
    assert_fails(command(cluster, 0, &format!("status sleepy --token {token}")), "401");
    assert!(run("audit").contains("stolen"));
    assert_eq!(json_lines(&run("audit --limit 2 --json")).len(), 2);
}

fn each_command_needs_only_its_scope(cluster: &Cluster) {
    let create = |scope: &str| stdout(command(cluster, 0, &format!("tokens create --scope {scope}")));
    let [status, caller, plan] = ["status", "call", "plan"].map(create);
    let with = |token: &str, line: &str| command(cluster, 0, &format!("{line} --token {}", token.trim()));
    assert!(stdout(with(&status, "status sleepy absent")).contains("offline"));
    let events = NamedTempFile::new().unwrap();
    let _watch = Process(with(&status, "watch --json").stdout(events.reopen().unwrap()).spawn().unwrap());
    deadline::until("the stream starts", SOON, || match fs::read_to_string(&events).unwrap() {
        text if text.contains("position") => Ok(()),
        text => Err(text),
    });
    assert_fails(with(&status, "call absent commands/:id on"), "needs scope call");
    let (code, text) = outcome(with(&caller, "call absent commands/:id on").output());
    assert_eq!(code, Some(3), "{text}");

    assert!(stdout(with(&plan, "export")).contains(USER.0));
    let manifest = NamedTempFile::new().unwrap();
    let user = r#"{ role = "client", password = { from_env = "ROLLCALL_PASSWORD" } }"#;
    fs::write(&manifest, format!("[users]\n{} = {user}\n", USER.0)).unwrap();
    let apply = format!("apply {}", manifest.path().display());
    let (code, text) = outcome(with(&plan, &format!("{apply} --dry-run")).output());
    assert!(code == Some(0) && text.contains("omits changed passwords"), "{text}");
    assert_fails(with(&plan, &apply), "403: scope plan allows apply only with --dry-run");
    fs::write(&manifest, "[fleets.planned]\nclient_ids = ['planned-*']\n").unwrap();
    assert_fails(with(&plan, &apply), "only with --dry-run; nothing was changed");
    assert_fails(with(&plan, "tokens create"), "no scope allows");
}

fn a_wrong_port_names_the_right_one(cluster: &Cluster) {
    let addresses = &cluster.nodes[0].addresses;
    for (line, expected) in [
        (format!("nodes --url http://{}", addresses.http), "admin port"),
        (format!("nodes --url http://{}", addresses.mqtt), "admin port"),
        (format!("nodes --url https://{}", addresses.admin), "does not use TLS"),
        (format!("status a --url http://{}", addresses.admin), "data port"),
        (format!("status a --url http://{}", addresses.mqtt), "data port"),
        (format!("watch --url http://{}", addresses.mqtt), "data port"),
        (format!("pub a x --url mqtt://{}", addresses.http), "MQTT port"),
        (format!("sub a --url mqtt://{}", addresses.admin), "MQTT port"),
        (format!("pub a x --url mqtts://{}", addresses.mqtt), "use mqtt://"),
    ] {
        assert_fails(command(cluster, 0, &line), expected);
    }
}

fn a_context_replaces_the_flags(cluster: &Cluster) {
    let home = tempfile::tempdir().unwrap();
    let bare = |line: &str| {
        let mut command = Command::new(binary::rollcall());
        command.args(line.split(' ')).env_clear().env("XDG_CONFIG_HOME", home.path());
        command
    };

    let own = &cluster.nodes[0].addresses;
    let other = &cluster.nodes[1].addresses;
    let urls =
        format!("--admin-url http://{} --data-url http://{} --mqtt-url mqtt://{}", own.admin, own.http, own.mqtt);
    stdout(bare(&format!("context set test {urls} --user {} --password {}", ADMIN.0, ADMIN.1)));

    let file = home.path().join("rollcall/contexts.toml");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);

    fs::write(&file, format!("\u{feff}{}", fs::read_to_string(&file).unwrap().replace('\n', "\r\n"))).unwrap();
    for line in ["nodes", "status a", "pub a x", "context list", "context show", "context show test --json"] {
        assert!(!stdout(bare(line)).contains(ADMIN.1), "{line}");
    }

    assert_fails(bare(&format!("nodes --url http://{}", other.admin)), "401");
    assert_fails(bare(&format!("nodes --user {} --password {}", USER.0, USER.1)), "403");

    stdout(bare(&format!("context set anonymous --admin-url http://{}", other.admin)));
    stdout(bare("context use anonymous"));
    assert_fails(bare("nodes"), "401");
    stdout(bare("nodes --context test"));
    stdout(bare("context remove test"));
    assert!(!fs::read_to_string(&file).unwrap().contains(ADMIN.1));
}

#[test]
fn daily_work_needs_only_the_command_line() {
    let limits = &[
        ("client_queue_messages", QUEUE_MESSAGES),
        ("packet_bytes_max", PACKET_BYTES),
        ("payload_bytes_max", PACKET_BYTES),
    ];

    let mut cluster = Cluster::start(Options { limits, ..Options::beside_others() });
    messages_arrive_unchanged(&cluster);
    subscriptions_are_managed(&cluster);
    five_broken_devices_are_diagnosed(&cluster);
    findings_follow_the_device(&cluster);
    a_trace_covers_all_nodes(&cluster);

    block_rules_and_tokens_take_effect(&cluster);
    each_command_needs_only_its_scope(&cluster);
    a_wrong_port_names_the_right_one(&cluster);
    a_context_replaces_the_flags(&cluster);
    nouns_share_their_verbs(&cluster);
    a_node_that_is_down_is_named_as_missing(&mut cluster);
}
