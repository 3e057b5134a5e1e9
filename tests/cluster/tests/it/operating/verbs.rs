//! The operator's verbs, each of them doing what it says on real nodes, for people and as JSON.

use crate::common::{ALL, call, cli, outcome};
use rollcall_test_cluster::mqtt::{Connect, Connection, Version};
use rollcall_test_cluster::{Cluster, Options, deadline};
use rollcall_test_cluster::{
    config::{ADMIN, OPERATOR, USER},
    mqtt::user_connect,
};
use serde_json::{Value, json};
use std::{process::Output, time::Duration};

const SOON: Duration = Duration::from_secs(20);

/// Somebody who operates a cluster through one of its nodes.
#[derive(Clone, Copy)]
struct Operator<'c> {
    cluster: &'c Cluster,
    place: usize,
    account: (&'static str, &'static str),
}

impl Operator<'_> {
    fn run(&self, arguments: &[&str]) -> Output {
        cli(self.cluster, (self.place, self.account), arguments)
            .env("ROLLCALL_NEW_PASSWORD", "the ninth secret")
            .output()
            .unwrap()
    }

    /// What it prints; it must end with 0.
    fn says(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        assert_eq!(output.status.code(), Some(0), "{arguments:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// The one JSON object that it prints.
    fn json(&self, arguments: &[&str]) -> Value {
        let text = self.says(&[arguments, &["--json"]].concat());
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{arguments:?}: {error}: {text}"))
    }

    /// Why it ends with 1.
    fn refuses(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0), "{arguments:?}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    }
}

fn first_column(table: &str) -> Vec<&str> {
    table.lines().skip(1).filter_map(|line| line.split("  ").next()).collect()
}

fn clients_are_listed_by_what_is_wanted_of_them_and_kicked(cluster: &Cluster) {
    let operator = Operator { cluster, place: 1, account: OPERATOR };

    // A client chooses its id, and an operator looks at it.
    let steering = "verb/\u{1b}[2J\u{9b}2J";
    let mut clients: Vec<Connection> =
        ["verb/1", "verb/2", steering].iter().zip(ALL).map(|(id, place)| cluster.connect(place, id)).collect();
    let listed = operator.says(&["clients", "--prefix", "verb/", "--online"]);
    assert_eq!(first_column(&listed), ["verb/\\u{1b}[2J\\u{9b}2J", "verb/1", "verb/2"], "{listed}");

    let row: Vec<&str> = listed.lines().nth(2).unwrap().split_whitespace().collect();
    assert_eq!(row[..5], ["verb/1", "online", "n1", USER.0, "5"]);
    assert!(row[5].starts_with("20") && row[5].ends_with('Z'), "since when, as people read it: {}", row[5]);

    for (filter, found) in [
        (&["--node", "n2"][..], &["verb/2"][..]),
        (&["--username", USER.0, "--limit", "2"], &["verb/\\u{1b}[2J\\u{9b}2J", "verb/1"]),
        (&["--username", "somebody"], &[]),
        (&["--online=false"], &[]),
    ] {
        assert_eq!(first_column(&operator.says(&[&["clients", "--prefix", "verb/"], filter].concat())), found);
    }

    let json = operator.says(&["clients", "--prefix", "verb/", "--json"]);
    assert!(json.chars().all(|c| c == '\n' || !c.is_control()), "{json:?}");
    assert_eq!(serde_json::from_str::<Value>(json.lines().next().unwrap()).unwrap()["client_id"], steering);

    assert_eq!(operator.says(&["kick", "verb/1"]), "verb/1: disconnected\n");
    assert!(operator.refuses(&["kick", "verb/1"]).contains("404"), "it is gone");
    let kicked = json!({"client_id": "verb/2", "kicked": true, "session_deleted": true});
    assert_eq!(operator.json(&["kick", "verb/2", "--remove-session"]), kicked);
    assert_eq!(operator.says(&["kick", steering]), "verb/\\u{1b}[2J\\u{9b}2J: disconnected\n");
    for client in &mut clients {
        assert_eq!(client.to_the_end(SOON).unwrap().len(), 1);
    }

    // Asked about together, by way of standard input or not: the same answers.
    cluster.wait_online(&ALL, "verb/1", false, SOON);
    let _back = cluster.connect(0, "verb/1");
    let user = Operator { account: USER, ..operator };
    let ids: Vec<String> = (0..20).map(|number| format!("verb/{number}")).collect();
    let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
    let told = user.says(&[&["status"], &ids[..]].concat());
    let online: Vec<&str> = told.lines().filter(|line| line.contains(" online ")).collect();
    assert!(online.len() == 1 && online[0].starts_with("verb/1 ") && online[0].contains(" n1 "), "{told}");
}

fn a_device_that_does_not_come_in_is_found_from_any_node(cluster: &Cluster) {
    let wrong = Connect { password: Some("old".into()), ..user_connect(Version::V5, "lost/1") };
    for _ in 0..2 {
        assert!(Connection::connect(cluster.nodes[0].addresses.mqtt, &wrong).is_err());
    }

    let operator = Operator { cluster, place: 2, account: OPERATOR };
    deadline::until("it is told", SOON, || {
        let told = operator.says(&["rejections", "lost/1", "--json"]);
        let told: Value = serde_json::from_str(&told).unwrap_or_default();
        let wanted = (json!("user name or password wrong"), json!("n1"), json!(2), json!("lost/1"));
        let is = (told["why"].clone(), told["node"].clone(), told["times"].clone(), told["client_id"].clone());
        if is == wanted { Ok(()) } else { Err(told.to_string()) }
    });
    assert_eq!(operator.says(&["rejections", "lost/2"]).lines().count(), 1, "nothing but the head");
}

fn accounts_and_policies_are_changed_and_moved(cluster: &Cluster) {
    let admin = Operator { cluster, place: 2, account: ADMIN };
    let operator = Operator { cluster, place: 0, account: OPERATOR };
    assert_eq!(admin.says(&["users", "set", "clerk", "--role", "viewer"]), "clerk is added with role viewer\n");

    let clerk = Operator { account: ("clerk", "the ninth secret"), ..operator };
    assert!(clerk.refuses(&["drain", "n1"]).contains("403"));

    let set_role = |name, role| {
        let mut command = cli(cluster, (admin.place, ADMIN), &["users", "set", name, "--role", role]);
        outcome(command.env_remove("ROLLCALL_NEW_PASSWORD").output())
    };
    let (code, text) = set_role("clerk", "operator");
    assert!(code == Some(1) && text.contains("a higher role needs a password"), "{text}");

    admin.says(&["users", "set", "clerk", "--role", "admin"]);
    let (code, text) = set_role("clerk", "operator");
    let warning = "rollcall: warning: users.clerk: its role is lowered from admin to operator";
    assert_eq!((code, text), (Some(0), format!("clerk has role operator; the password is unchanged\n{warning}\n")));

    let listed = clerk.says(&["users", "list"]);
    assert!(listed.lines().any(|line| line.starts_with("clerk") && line.ends_with("operator")), "{listed}");

    let (code, text) = set_role("nobody-there", "viewer");
    assert!(code == Some(1) && text.contains("no password given"), "{text}");

    admin.says(&["users", "password", "clerk", "--new-password", "another one"]);
    assert!(clerk.refuses(&["nodes"]).contains("401"), "the old password is none any more");

    let clerk = Operator { account: ("clerk", "another one"), ..operator };
    assert_eq!(clerk.json(&["nodes"])["nodes"].as_array().unwrap().len(), 3);
    assert_eq!(admin.json(&["users", "remove", "clerk"]), json!({"username": "clerk", "removed": true}));
    assert!(operator.refuses(&["users", "set", "other"]).contains("403"), "an operator has no say in that");

    let folder = tempfile::tempdir().unwrap();

    // Nobody knows a password any more: whoever has the cluster's secret on a node's machine is let in.
    let node = folder.path().join("node.toml");
    let other = folder.path().join("other.toml");
    std::fs::write(&node, "[cluster]\nsecret = \"a secret of the scenarios\"\n").unwrap();
    std::fs::write(&other, "[cluster]\nsecret = \"another secret\"\n").unwrap();

    let nobody = Operator { account: ("nobody", "knows"), ..operator };
    assert!(nobody.refuses(&["users", "set", "again", "--as-node", other.to_str().unwrap()]).contains("401"));

    let added = nobody.says(&["users", "set", "again", "--role", "admin", "--as-node", node.to_str().unwrap()]);
    assert_eq!(added, "again is added with role admin\n");

    admin.says(&["users", "remove", "again"]);
    std::fs::write(
        &other,
        "[cluster]\nsecret = \"the next secret\"\naccepted_secrets = [\"a secret of the scenarios\"]\n",
    )
    .unwrap();
    assert!(nobody.says(&["users", "list", "--as-node", other.to_str().unwrap()]).contains(USER.0));

    let file = folder.path().join("policies.json");
    std::fs::write(&file, r#"[{"name":"no-home","effect":"deny","actions":["sub"],"resources":["home/#"]}]"#).unwrap();

    let explain = ["policies", "explain", "sub", "home/1", "--client-id", "c", "--username", USER.0];
    assert_eq!(admin.says(&["policies", "set", file.to_str().unwrap()]), "no-home is set\n");
    assert_eq!(first_column(&admin.says(&["policies", "list"])).last(), Some(&"no-home"));
    assert_eq!(admin.says(&explain), "allowed by policy all-others-may\n");

    let last = admin.says(&["policies", "list"]).lines().count() - 2;
    assert!(admin.says(&["policies", "move", "no-home", "99"]).contains(&format!("is now at position {last} ")));

    admin.says(&["policies", "move", "no-home", "0"]);
    for (fields, named) in [
        (r#""actions":["publish"]"#, "unknown action \"publish\""),
        (r#""actions":["pub"],"resource":["a"]"#, "resource: unknown field"),
        (r#""actions":["pub"],"resources":["${Usernme}"]"#, "${Usernme}"),
    ] {
        std::fs::write(&file, format!(r#"{{"name":"typo","effect":"deny",{fields}}}"#)).unwrap();
        let error = admin.refuses(&["policies", "set", file.to_str().unwrap()]);
        assert!(error.contains(named), "{error}");
    }

    assert_eq!(first_column(&admin.says(&["policies", "list"])).first(), Some(&"no-home"));
    assert_eq!(admin.says(&explain), "denied by policy no-home\n");
    assert_eq!(admin.json(&["policies", "show", "no-home"])["effect"], "deny");
    assert_eq!(admin.json(&["policies", "remove", "no-home"])["removed"], true);
    assert!(admin.refuses(&["policies", "show", "no-home"]).contains("404"));
}

#[test]
fn commands_drain_and_undrain_nodes_and_set_the_log_level() {
    let cluster = Cluster::start(Options {
        messages_per_second: 0,
        more: "[telemetry]\nlog_format = \"json\"\n".to_owned(),
        ..Options::beside_others()
    });

    let operator = Operator { cluster: &cluster, place: 0, account: OPERATOR };
    let state = |name: &str| {
        let nodes = operator.says(&["nodes"]);
        let row = nodes.lines().find(|line| line.starts_with(name)).unwrap_or_default();
        row.split_whitespace().nth(2).unwrap_or_default().to_owned()
    };
    assert_eq!(state("n3"), "alive");
    assert!(operator.says(&["drain", "n3"]).starts_with("n3 is drained"));

    let is = |wanted: &str| {
        deadline::until(wanted, SOON, || match state("n3") {
            state if state == wanted => Ok(()),
            other => Err(other),
        });
    };

    // "draining" comes before it, for as long as the node has clients to ask: it has none.
    is("drained");
    operator.says(&["drain", "n2"]);
    assert!(operator.refuses(&["leave", "n1"]).contains("last node that serves clients"));

    operator.says(&["drain", "n2", "--undo"]);
    assert_eq!(operator.json(&["drain", "n3", "--undo"]), json!({"name": "n3", "draining": false}));

    is("alive");
    assert_eq!(operator.json(&["join", "n3"]), json!({"name": "n3", "state": "joined"}));
    assert!(operator.refuses(&["drain", "n9"]).contains("404"));

    // A level with a slip of the pen is refused, and nothing changes.
    assert_eq!(operator.says(&["log-level"]), "info\n");
    for wrong in ["wran", "loud", "", "rollcall_raft"] {
        assert!(operator.refuses(&["log-level", wrong]).contains("422"), "{wrong:?}");
    }
    assert_eq!(operator.json(&["log-level", "rollcall_raft=debug"]), json!({"directives": "rollcall_raft=debug"}));
    assert_eq!(operator.says(&["log-level"]), "rollcall_raft=debug\n");
    let empty = call(&cluster, (0, OPERATOR), "PUT", "log-level", &json!({"directives": ""}));
    assert_eq!(empty.status, 422, "{}", empty.text());

    // Every line of the log is one JSON object, as configured; the change itself is told although only a part was named.
    let log = std::fs::read_to_string(cluster.nodes[0].log()).unwrap();
    let lines: Vec<Value> =
        log.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|e| panic!("{e}: {line}"))).collect();
    assert!(lines.iter().all(|line| line["level"].is_string() && line["fields"]["message"].is_string()));
    assert!(lines.iter().any(|line| line["fields"]["directives"] == "rollcall_raft=debug"), "{log}");
}

#[test]
fn all_clients_reconnect_after_a_storm_and_every_status_is_correct() {
    let cluster = Cluster::beside_others();
    let user = Operator { cluster: &cluster, place: 0, account: USER };
    let targets: Vec<String> = cluster.nodes.iter().map(|node| node.addresses.mqtt.to_string()).collect();
    let url = format!("http://{}", cluster.nodes[1].addresses.http);
    let storm = |more: &str| {
        let mut line =
            vec!["bench", "storm", "--count", "150", "--inflight", "50", "--username", USER.0, "--status-url", &url];
        targets.iter().for_each(|target| line.extend(["--target", target]));
        line.extend(["--status-rate", "200"].into_iter().chain(more.split_whitespace()));
        user.json(&line)
    };

    let back = storm("--mqtt-version 5");
    assert_eq!((&back["returned"]["back"], &back["lost"]), (&json!(150), &json!(0)), "{back}");
    assert!(back["returned"]["all_back_s"].as_f64().is_some_and(|s| s > 0.0), "{back}");
    assert_eq!(back["status"]["false_when_back"], 0, "{back}");

    let gone = storm("--stay-offline --share 50");
    assert!(gone["dropped"] == 75 && gone["status"]["all_false_s"].as_f64().is_some_and(|s| s > 0.0), "{gone}");
}

#[test]
fn commands_show_and_change_clients_users_and_policies() {
    let cluster = Cluster::beside_others();
    clients_are_listed_by_what_is_wanted_of_them_and_kicked(&cluster);
    accounts_and_policies_are_changed_and_moved(&cluster);
    a_device_that_does_not_come_in_is_found_from_any_node(&cluster);
}
