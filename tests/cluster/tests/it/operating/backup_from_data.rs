//! A majority of the nodes is lost, and a new cluster restores a backup from the data directories that are left.

use crate::common::{account_connect, call, cli, outcome};
use crate::inboxes::devices::{arrive, assert_gets, persistent, publish, resume, subscribed, take};
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::ending::StopsThreads;
use rollcall_test_cluster::mqtt::Version;
use rollcall_test_cluster::{Cluster, Options, binary, deadline};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
const ADDED_USER: (&str, &str) = ("added", "secret7");
const SESSIONS: usize = 12;

struct Salvaged {
    code: Option<i32>,
    report: Value,
    stderr: String,
}

impl Salvaged {
    fn groups_with(&self, status: &str) -> Vec<&str> {
        let groups = self.report["groups"].as_array().unwrap().iter();
        groups.filter(|group| group["status"] == status).map(|group| group["group"].as_str().unwrap()).collect()
    }
}

fn salvage(directories: &[PathBuf], file: &Path) -> Salvaged {
    let mut command = Command::new(binary::rollcall());
    command.args(["backup", "--json", "--force", "--from-data"]).args(directories).arg("-o").arg(file);

    let output = command.output().unwrap();
    let report = serde_json::from_slice(&output.stdout).unwrap_or_default();
    Salvaged { code: output.status.code(), report, stderr: String::from_utf8(output.stderr).unwrap() }
}

fn restored(file: &Path, partitions: u16) -> Cluster {
    let mut cluster = Cluster::awaiting_restore(Options { nodes: 1, partitions, ..Options::beside_others() });
    let (code, text) = outcome(cli(&cluster, (0, ADMIN), &["restore", file.to_str().unwrap()]).output());
    assert_eq!(code, Some(0), "{text}");

    cluster.wait_ready();
    cluster
}

fn session_ids() -> impl Iterator<Item = String> {
    (0..SESSIONS).map(|number| format!("offline-{number}"))
}

/// Adds a user, a retained message, and offline sessions that subscribe to `queued`.
fn fill(cluster: &Cluster) {
    let user = call(cluster, (0, ADMIN), "PUT", "users/added", &json!({"password": ADDED_USER.1, "role": "client"}));
    assert_eq!(user.status, 201, "{}", user.text());

    cluster.connect(0, "retainer").publish_acknowledged("kept", b"value", true).unwrap();
    for id in session_ids() {
        subscribed(cluster, 0, &persistent(Version::V5, &id), "queued", 2).disconnect().unwrap();
    }
}

fn assert_has_user_and_retained_message(cluster: &Cluster) {
    arrive(cluster, 0, &account_connect(ADDED_USER, Version::V5, "added"));

    let retained = call(cluster, (0, ADMIN), "GET", "retained/kept", &Value::Null);
    assert!(retained.text().contains("value"), "{}", retained.text());
}

fn kill_all(cluster: &mut Cluster) {
    cluster.nodes.iter_mut().for_each(|node| node.kill());
}

#[test]
fn one_survivor_of_three_restores_all_that_it_committed_before_a_kill_under_load() {
    let mut cluster = Cluster::beside_others();
    fill(&cluster);

    // With two nodes left, the survivor has stored every write that is acknowledged.
    cluster.nodes[2].kill();
    publish(&cluster, 0, "queued", 2, 0..10);

    let acknowledged = AtomicU16::new(10);
    let stop = AtomicBool::new(false);
    let mut publisher = cluster.connect(0, "load");

    std::thread::scope(|scope| {
        let _stops = StopsThreads::by(|| stop.store(true, Ordering::SeqCst));
        scope.spawn(|| {
            while !stop.load(Ordering::SeqCst) {
                let number = acknowledged.load(Ordering::SeqCst).to_string();
                if publisher.publish_acknowledged("queued", number.as_bytes(), false) != Ok(0) {
                    break;
                }
                acknowledged.fetch_add(1, Ordering::SeqCst);
            }
        });

        deadline::until("the load runs", TIMEOUT, || match acknowledged.load(Ordering::SeqCst) {
            count @ 0..60 => Err(format!("{count} messages")),
            _ => Ok(()),
        });
        kill_all(&mut cluster);
    });

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("last.backup");
    let salvaged = salvage(&[cluster.data_dir(1)], &file);
    assert_eq!((salvaged.code, salvaged.groups_with("minority").len()), (Some(0), 7), "{}", salvaged.stderr);
    assert!(salvaged.stderr.contains("no majority") && salvaged.stderr.contains("n1 or n3"), "{}", salvaged.stderr);
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1, "temporary files are left");

    drop(cluster);
    let cluster = restored(&file, 3);
    assert_has_user_and_retained_message(&cluster);

    // The message that was in flight at the kill may be stored too, although it was never acknowledged.
    let acknowledged = acknowledged.load(Ordering::SeqCst);
    for id in session_ids() {
        let mut numbers = take(&mut resume(&cluster, 0, &persistent(Version::V5, &id)), acknowledged.into());
        numbers.pop_if(|last| *last == acknowledged);
        assert_eq!(numbers, (0..acknowledged).collect::<Vec<_>>());
    }
}

#[test]
fn two_survivors_of_five_restore_their_groups_and_name_the_missing_ones() {
    let mut cluster = Cluster::start(Options { nodes: 5, partitions: 5, ..Options::beside_others() });
    fill(&cluster);
    publish(&cluster, 0, "queued", 1, 0..10);

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("last.backup");
    let running = salvage(&[cluster.data_dir(0)], &file);
    assert!(running.code == Some(1) && running.stderr.contains("stop that node"), "{}", running.stderr);
    assert!(!file.exists());

    kill_all(&mut cluster);
    let all: Vec<PathBuf> = (0..5).map(|node| cluster.data_dir(node)).collect();
    let whole = salvage(&all, &file);
    assert_eq!((whole.code, whole.groups_with("complete").len()), (Some(0), 11), "{}", whole.stderr);

    // Two nodes have no replica of the first partition.
    let lacks_partition = |directory: &&PathBuf| {
        salvage(std::slice::from_ref(*directory), &file).groups_with("missing").contains(&"partition-0")
    };
    let survivors: Vec<PathBuf> = all.iter().filter(lacks_partition).cloned().collect();
    assert_eq!(survivors.len(), 2);

    let salvaged = salvage(&survivors, &file);
    assert_eq!((salvaged.code, &salvaged.report["incomplete"]), (Some(3), &json!(true)), "{}", salvaged.stderr);
    for text in ["partition-0 has no readable replica", "inboxes-0 has no readable replica", "is incomplete"] {
        assert!(salvaged.stderr.contains(text), "{}", salvaged.stderr);
    }

    drop(cluster);
    let cluster = restored(&file, 5);
    arrive(&cluster, 0, &account_connect(ADDED_USER, Version::V5, "added"));

    // Every client can connect. The sessions in the salvaged groups are present, with their queues.
    let mut resumed = 0;
    for id in session_ids() {
        let (mut connection, is_present) = arrive(&cluster, 0, &persistent(Version::V5, &id));
        if is_present {
            assert_gets(&mut connection, 0..5);
            resumed += 1;
        }
    }

    assert!((1..SESSIONS).contains(&resumed), "{resumed} sessions");
}

#[test]
fn a_damaged_directory_gives_its_readable_part_and_another_one_fills_the_gap() {
    let mut cluster = Cluster::beside_others();
    fill(&cluster);

    // With two nodes left, both have stored every write that is acknowledged.
    cluster.nodes[2].kill();
    publish(&cluster, 0, "queued", 1, 0..10);
    cluster.connect(0, "last").publish_acknowledged("queued", b"10          ", false).unwrap();

    // A leader writes entries of its own after the acknowledgement. The follower needs time to store those too.
    cluster.nodes[0].kill();
    deadline::until("n2 has lost its quorum", TIMEOUT, || match cluster.ask(1, "last") {
        Ok(_) => Err("it still answers".to_owned()),
        Err(_) => Ok(()),
    });
    kill_all(&mut cluster);

    let damaged = cluster.data_dir(0);
    let segment = damaged.join("journal/segment-000000000000");
    let mut journal = fs::read(&segment).unwrap();
    while let Some(offset) = journal.windows(12).position(|window| window == b"10          ") {
        journal[offset] ^= 1;
    }

    fs::write(segment, journal).unwrap();
    fs::write(damaged.join("header"), "damaged").unwrap();

    let folder = tempfile::tempdir().unwrap();
    let [partial_file, whole_file] = ["partial", "whole"].map(|name| folder.path().join(name));
    let partial = salvage(std::slice::from_ref(&damaged), &partial_file);
    assert_eq!(partial.code, Some(3), "{}", partial.stderr);
    assert_eq!(partial.groups_with("damaged"), ["inboxes-0", "inboxes-1", "inboxes-2"], "{}", partial.stderr);

    let whole = salvage(&[damaged, cluster.data_dir(1)], &whole_file);
    assert!(whole.code == Some(0) && whole.stderr.contains("journal segment 0 are damaged"), "{}", whole.stderr);

    drop(cluster);
    for (file, messages) in [(partial_file, 10), (whole_file, 11)] {
        let cluster = restored(&file, 3);
        assert_has_user_and_retained_message(&cluster);
        publish(&cluster, 0, "queued", 1, messages..messages + 1);

        for id in session_ids() {
            assert_gets(&mut resume(&cluster, 0, &persistent(Version::V5, &id)), 0..messages + 1);
        }
    }
}
