//! The data directories and the backups in `tests/cluster/releases/`, which the releases have written, open whole.
//!
//! `ROLLCALL_BIN_BEFORE=PROGRAM ROLLCALL_RECORD_RELEASE=VERSION` writes the files of that release first. The programs
//! up to 0.5.0 were built to take a snapshot every 40 entries, so the first round is in their snapshots, and the
//! second in their logs.

use super::{STOPPED_WITHIN, publish, refused::files_under, take};
use crate::access::confinement::use_default_policy;
use crate::common::{account_connect, cli, outcome, parsed, total};
use crate::inboxes::devices::{self, arrive, assert_gets, subscribed};
use crate::rules::{api, put_rule};
use rollcall_test_cluster::config::{ADMIN, KEEP_WAY_BACK};
use rollcall_test_cluster::http::{self, basic};
use rollcall_test_cluster::mqtt::{Connect, Version, user_connect};
use rollcall_test_cluster::{Cluster, Options, binary, node::Node};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

const ROUNDS: [&str; 2] = ["first", "second"];
const PASSWORD: &str = "a-long-secret";
const QUEUED: std::ops::Range<u16> = 0..10;
/// Enough changes for a snapshot of each group.
const FILLER_CHANGES: usize = 150;

/// What a release has accepted. Later releases have more kinds of objects.
#[derive(Default)]
struct Accepted {
    /// The fields of each object, by its path in the management API.
    objects: BTreeMap<String, Value>,
    /// The epoch of each meter's connection. Empty for release 0.1.0, which keeps sessions only in memory.
    sessions: BTreeMap<String, Option<u64>>,
}

impl Accepted {
    fn write(&self, folder: &Path) {
        let json = json!({"objects": self.objects, "sessions": self.sessions});
        std::fs::write(folder.join("accepted.json"), format!("{json:#}\n")).unwrap();
    }

    fn read(folder: &Path) -> Accepted {
        let mut json: Value = serde_json::from_slice(&std::fs::read(folder.join("accepted.json")).unwrap()).unwrap();
        let objects = serde_json::from_value(json["objects"].take()).unwrap();
        let sessions = serde_json::from_value(json["sessions"].take()).unwrap();

        Accepted { objects, sessions }
    }
}

fn folder_of(release: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("releases").join(release);
    if std::env::var("ROLLCALL_RECORD_RELEASE").is_ok_and(|recorded| recorded == release) {
        static RECORDED: std::sync::Once = std::sync::Once::new();
        RECORDED.call_once(|| record(&folder));
    }

    folder
}

/// The files are opened years later, so their sessions must not expire.
fn options() -> Options {
    Options { limits: &[("session_expiry_max_s", 0)], ..Options::beside_others() }
}

fn meter(round: &str) -> Connect {
    let name = format!("meter-{round}");
    Connect { clean: false, ..account_connect((&name, PASSWORD), Version::V311, &name) }
}

fn objects(round: &str) -> [(String, Value); 10] {
    let meter = format!("meter-{round}");
    let sink = json!({"type": "http", "url": "http://127.0.0.1:1/"});
    [
        ("users/meter", json!({"password": PASSWORD, "role": "client"})),
        ("block-rules/stolen", json!({"kind": "client_id", "include": format!("stolen-{round}-*")})),
        ("policies/no-secrets", json!({"effect": "deny", "actions": ["sub"], "resources": [format!("{round}/#")]})),
        ("device-identities/keyed", json!({"properties": [{"name": "site", "value": round}]})),
        ("device-identities/keyless", json!({"keyless": true})),
        ("device-identities/meter", json!({"keyless": true, "username": meter})),
        ("fleets/meters", json!({"client_ids": [meter]})),
        ("alert-rules/down", json!({"fleet": format!("meters-{round}"), "kind": "offline", "for_s": 3600})),
        ("sinks/out", sink),
        ("rules/all", json!({"sql": "SELECT * FROM 'exports/#'", "sinks": [format!("out-{round}")]})),
    ]
    .map(|(path, body)| (format!("{path}-{round}"), body))
}

fn tar(mode: &str, archive: &Path, directory: &Path) {
    let status = Command::new("tar").arg(mode).arg(archive).arg("-C").arg(directory).arg(".").status().unwrap();
    assert!(status.success(), "tar {mode} {}", archive.display());
}

fn write_round(cluster: &Cluster, round: &str, accepted: &mut Accepted) {
    for (path, mut body) in objects(round) {
        if api(cluster, 0, "PUT", &path, &body).status < 300 {
            body.as_object_mut().unwrap().remove("password");
            accepted.objects.insert(path, body);
        }
    }

    // Only the default policy allows this subscription.
    let topic = format!("commands/{round}");
    subscribed(cluster, 0, &meter(round), &topic, 1).disconnect().unwrap();
    devices::publish(cluster, 1, &topic, 1, QUEUED);
    publish(cluster, 2, &format!("settings/{round}"), std::iter::once("kept".to_owned()), true);

    if total(cluster, 0, "rollcall_raft_applied_index", "inboxes-") > 0.0 {
        accepted.sessions.insert(round.to_owned(), cluster.answer(0, &meter(round).client_id()).epoch);
    }
}

fn fill_logs(cluster: &Cluster) {
    for n in 0..FILLER_CHANGES {
        put_rule(cluster, "block-rules/filler", &json!({"kind": "client_id", "include": format!("filler-{n}-*")}));

        let filler = Connect { clean: false, ..user_connect(Version::V311, &format!("filler-{}", n % 15)) };
        subscribed(cluster, n % 3, &filler, &format!("filler/{n}"), 1).disconnect().unwrap();
    }
}

fn record(folder: &Path) {
    let mut cluster = Cluster::start(Options { program: binary::rollcall_before(), ..options() });
    use_default_policy(&cluster);
    let meters = json!({"effect": "allow", "username": "meter-*", "actions": ["connect", "pub", "sub"],
        "resources": ["meters/${Username}/#"]});
    put_rule(&cluster, "policies/meters", &meters);

    let mut accepted = Accepted::default();
    write_round(&cluster, ROUNDS[0], &mut accepted);
    fill_logs(&cluster);
    write_round(&cluster, ROUNDS[1], &mut accepted);

    let authorization = basic(ADMIN.0, ADMIN.1);
    let backup =
        http::request(cluster.nodes[0].addresses.admin, "GET", "/api/v1/backup", &[("Authorization", &authorization)]);
    std::fs::create_dir_all(folder).unwrap();
    std::fs::write(folder.join("backup"), backup.unwrap().body).unwrap();
    accepted.write(folder);

    cluster.nodes.iter().for_each(|node| node.terminate());
    for place in 0..cluster.nodes.len() {
        cluster.nodes[place].ended(STOPPED_WITHIN);
        tar("-czf", &folder.join(format!("n{}.tar.gz", place + 1)), &cluster.data_dir(place));
    }
}

fn assert_objects(cluster: &Cluster, accepted: &Accepted) {
    for (path, fields) in &accepted.objects {
        let stored = parsed(&api(cluster, 0, "GET", path, &Value::Null));
        for (field, value) in fields.as_object().unwrap() {
            assert_eq!(stored[field], *value, "{field} of {path}");
        }
    }

    super::attempt("the policy that keeps the meters' access is stored", || {
        let response = api(cluster, 0, "GET", "policies/unconfined-0.6-meters", &Value::Null);
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    });
}

fn assert_round(cluster: &Cluster, round: &str, accepted: &Accepted) {
    let connect = meter(round);
    let topic = format!("commands/{round}");
    let epoch = cluster.answer(1, &connect.client_id()).epoch;

    let (mut meter, has_session) = arrive(cluster, 1, &connect);
    assert_eq!(has_session, accepted.sessions.contains_key(round), "{round}");
    if has_session {
        assert_eq!(epoch, accepted.sessions[round], "{round}");
        assert_gets(&mut meter, QUEUED);
    } else {
        meter.subscribe_at(&topic, 1).unwrap();
    }

    devices::publish(cluster, 2, &topic, 1, 10..12);
    assert_gets(&mut meter, 10..12);

    let topic = format!("settings/{round}");
    let early = meter.subscribe_at(&topic, 1).unwrap();
    let mut retained: Vec<_> =
        early.iter().filter_map(|one| one.delivered(Version::V311)).map(super::text_of).collect();
    retained.extend(take(&mut meter, 1 - retained.len()));
    assert_eq!(retained, [(topic, "kept".to_owned())]);
}

fn assert_whole(cluster: &Cluster, folder: &Path) {
    let accepted = Accepted::read(folder);

    assert_objects(cluster, &accepted);
    for round in ROUNDS {
        assert_round(cluster, round, &accepted);
    }
}

/// Gives a node that has not started yet the data directory of its name.
fn unpack(folder: &Path, node: &Node) {
    // The harness keeps a node's data beside its log.
    let directory = node.log().with_file_name(&node.name);
    std::fs::create_dir(&directory).unwrap();
    tar("-xzf", &folder.join(format!("{}.tar.gz", node.name)), &directory);
}

fn open_data_directories(release: &str) {
    let folder = folder_of(release);
    let mut cluster = Cluster::start_with(options(), |node| unpack(&folder, node));

    // The second start reads what the first has converted.
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.start_all();
    assert_whole(&cluster, &folder);
}

fn restore_backup(release: &str) {
    let folder = folder_of(release);
    let backup = folder.join("backup");

    let mut cluster = Cluster::awaiting_restore(options());
    let (code, text) = outcome(cli(&cluster, (0, ADMIN), &["restore", backup.to_str().unwrap()]).output());
    assert_eq!(code, Some(0), "{text}");

    cluster.wait_ready();
    assert_whole(&cluster, &folder);
}

#[test]
fn keep_way_back_stops_a_node_before_it_converts_its_data() {
    let folder = folder_of("0.5.0");
    let mut cluster = Cluster::start(options());
    for node in &mut cluster.nodes {
        node.kill();
        std::fs::remove_dir_all(node.log().with_file_name(&node.name)).unwrap();
        unpack(&folder, node);
    }

    let files = files_under(&cluster.data_dir(0));
    let node = &mut cluster.nodes[0];
    node.set_variable(KEEP_WAY_BACK.0, KEEP_WAY_BACK.1);
    node.start();
    assert!(!node.ended(STOPPED_WITHIN).success());
    assert!(node.log_end().contains("remove that key on all members"), "{}", node.log_end());
    assert!(files == files_under(&cluster.data_dir(0)), "the node has changed its data directory");

    cluster.nodes[0].unset_variable(KEEP_WAY_BACK.0);
    cluster.start_all();
    assert_whole(&cluster, &folder);
}

macro_rules! releases {
    ($($module:ident: $release:literal),*) => {$(
        mod $module {
            #[test]
            fn the_data_directories_open_whole() {
                super::open_data_directories($release);
            }

            #[test]
            fn the_backup_is_restored_whole() {
                super::restore_backup($release);
            }
        }
    )*};
}

releases!(v0_1: "0.1.0", v0_2: "0.2.0", v0_3: "0.3.0", v0_4: "0.4.0", v0_5: "0.5.0", v0_6: "0.6.0");
