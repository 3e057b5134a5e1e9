//! A backup that is taken while the cluster serves, all of that cluster lost, and a new one that goes on from it.

use crate::common::{ALL, account_connect, assert_hears, call, cli, outcome};
use crate::inboxes::devices::{assert_gets, persistent, publish, resume, subscribed};
use crate::rules::HOT;
use crate::rules::client::{Client, reading};
use rollcall_test_cluster::ending::StopsThreads;
use rollcall_test_cluster::http::{self, basic};
use rollcall_test_cluster::mqtt::{Arrival, Connection, Version};
use rollcall_test_cluster::{Cluster, Options, deadline};
use rollcall_test_cluster::{
    config::{ADMIN, OPERATOR, USER},
    mqtt::user_connect,
};
use serde_json::json;
use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

const CLIENTS: usize = 30;
const SOON: Duration = Duration::from_secs(10);
/// What the wills of those who were connected wait for after a restore, and some room.
const WILLS_WITHIN: Duration = Duration::from_secs(30);
const ACCEPTED: [u8; 2] = [0x10, 0];
/// An account that is made later than the cluster.
const MADE_LATER: (&str, &str) = ("later0", "secret7");

/// Exit code and all that a verb said.
fn rollcall(cluster: &Cluster, place: usize, account: (&str, &str), arguments: &[&str]) -> (Option<i32>, String) {
    outcome(cli(cluster, (place, account), arguments).output())
}

fn put(cluster: &Cluster, path: &str, body: &serde_json::Value) {
    let answer = call(cluster, (0, ADMIN), "PUT", path, body);
    assert!([200, 201, 204].contains(&answer.status), "{path}: {} {}", answer.status, answer.text());
}

fn send(cluster: &Cluster, place: usize, file: &[u8]) -> http::Response {
    let authorization = basic(ADMIN.0, ADMIN.1);
    http::post(cluster.nodes[place].addresses.admin, "/api/v1/backup", &[("Authorization", &authorization)], file)
        .unwrap()
}

/// Retained messages below `kept/`, as a new subscriber gets them.
fn retained(cluster: &Cluster, place: usize, expected: usize) -> BTreeMap<String, Vec<u8>> {
    let mut subscriber = cluster.connect(place, &format!("reader-at-{place}"));
    subscriber.subscribe("kept/#").unwrap();

    let mut got = BTreeMap::new();
    while got.len() < expected {
        match subscriber.next(SOON) {
            Arrival::Packet(packet) => got.extend(packet.publish(Version::V5)),
            other => panic!("{other:?} after {got:?}"),
        }
    }

    got
}

fn says(cluster: &Cluster, place: usize, what: &str) {
    deadline::until(&format!("n{} says {what}", place + 1), SOON, || {
        let ready = http::request(cluster.nodes[place].addresses.admin, "GET", "/readyz", &[])?;
        match ready.status == 503 && ready.text().contains(what) {
            true => Ok(()),
            false => Err(ready.text()),
        }
    });
}

/// Publishes a message that fails the condition [`HOT`], and one with this number that passes it.
fn publish_cold_and_hot(cluster: &Cluster, number: u64) {
    let mut publisher = Client::clean(cluster, 1, "boiler");
    publisher.publish(reading("boiler", 0, 10));
    publisher.publish(reading("boiler", number, 40));
    publisher.disconnect();
}

/// A cluster with accounts, clients and messages, and a backup of it that was taken under load. Gives the epochs of the
/// clients.
fn backed_up(file: &Path) -> BTreeMap<String, u64> {
    let cluster = Cluster::beside_others();
    put(&cluster, "users/later0", &json!({"password": MADE_LATER.1, "role": "client"}));
    put(&cluster, "block-rules/b", &json!({"kind": "client_id", "include": "blocked"}));

    let deny = json!({"effect": "deny", "actions": ["pub"], "resources": ["closed/#"]});
    put(&cluster, "policies/closed", &deny);
    put(&cluster, "policies/closed/place", &json!({"place": 0}));

    let ids: Vec<String> = (0..CLIENTS).map(|number| format!("device-{number}")).collect();
    let mut clients: Vec<Connection> = ids.iter().enumerate().map(|(n, id)| cluster.connect(n % 3, id)).collect();
    let _owing = cluster.connect_as(1, &user_connect(Version::V5, "owes").will("gone", "will", 0, false));

    cluster.connect(0, "left").disconnect().unwrap();
    subscribed(&cluster, 0, &persistent(Version::V5, "away"), "queued", 2).disconnect().unwrap();
    publish(&cluster, 1, "queued", 2, 0..10);
    Client::persistent(&cluster, 0, "conditional").subscribed("boiler", 1, &[HOT]).disconnect();
    publish_cold_and_hot(&cluster, 1);

    for number in 0..5 {
        let code = clients[0].publish_acknowledged(&format!("kept/{number}"), b"before", true).unwrap();
        assert!(ACCEPTED.contains(&code), "{code:#x}");
    }

    // Clients come and go, and messages are retained, all the while.
    let stop = AtomicBool::new(false);
    let changes = AtomicU64::new(0);
    let during = std::thread::scope(|scope| {
        let _stops = StopsThreads::by(|| stop.store(true, Ordering::SeqCst));
        let load = scope.spawn(|| {
            let mut publisher = cluster.connect(2, "load");
            while !stop.load(Ordering::SeqCst) {
                let number = changes.fetch_add(1, Ordering::SeqCst);
                cluster.connect(number as usize % 3, &format!("passing-{number}")).disconnect().unwrap();
                publisher.publish_acknowledged("load/x", number.to_string().as_bytes(), true).unwrap();
            }
        });

        deadline::until("the load runs", SOON, || match changes.load(Ordering::SeqCst) {
            0..3 => Err("not yet".to_owned()),
            _ => Ok(()),
        });

        let taken = rollcall(&cluster, 1, ADMIN, &["backup", "--output", file.to_str().unwrap()]);
        stop.store(true, Ordering::SeqCst);
        load.join().unwrap();
        taken
    });

    assert!(during.0 == Some(0) && during.1.contains("backup"), "{during:?}");
    assert!(changes.load(Ordering::SeqCst) > 3, "it was no backup under load");

    let again = rollcall(&cluster, 1, ADMIN, &["backup", "--output", file.to_str().unwrap()]);
    assert!(again.0 == Some(1) && again.1.contains("already exists"), "{again:?}");
    let other = file.with_extension("other");
    let refused = rollcall(&cluster, 1, OPERATOR, &["backup", "--output", other.to_str().unwrap()]);
    assert!(refused.0 == Some(1) && refused.1.contains("403") && !other.exists(), "{refused:?}");
    // Not into what is in use; nobody notices.
    let refused = rollcall(&cluster, 0, ADMIN, &["restore", file.to_str().unwrap()]);
    assert!(refused.0 == Some(1) && refused.1.contains("the cluster is not empty: it has or had"), "{refused:?}");
    clients.iter_mut().for_each(|client| client.ping().unwrap());
    ids.iter().map(|id| (id.clone(), cluster.ask(0, id).unwrap().epoch.unwrap())).collect()
}

#[test]
fn a_new_cluster_restores_a_backup_taken_under_load() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a.backup");
    let epochs = backed_up(&file);
    let path = file.to_str().unwrap();
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1, "nothing is left beside it");
    let whole = std::fs::read(&file).unwrap();

    let mut cluster = Cluster::awaiting_restore(Options::beside_others());
    let served = |place: usize| cluster.status(place, "device-0").unwrap().status;
    assert_eq!(ALL.map(served), [503; 3], "an empty cluster is no answer");
    assert!(Connection::connect(cluster.nodes[0].addresses.mqtt, &user_connect(Version::V5, "early")).is_err());

    // What is no whole backup changes nothing: it is seen before it is sent, or else by the node.
    let mut flipped = whole.clone();
    let place = flipped.len() / 2;
    flipped[place] ^= 1;

    let bad = folder.path().join("bad.backup");
    std::fs::write(&bad, &flipped).unwrap();
    for (arguments, said) in [
        (vec!["restore", bad.to_str().unwrap()], "the backup is damaged at"),
        (vec!["restore", path, "--check"], "verified"),
    ] {
        let (code, text) = rollcall(&cluster, 0, ADMIN, &arguments);
        assert!(text.contains(said), "{code:?} {text}");
    }

    let answer = send(&cluster, 0, b"no backup at all, but long enough to be told from one");
    assert!(answer.status == 400 && answer.text().contains("bad_backup"), "{}", answer.text());

    ALL.iter().for_each(|place| says(&cluster, *place, "await_restore"));

    // One that breaks off is known for ever, by every node, over the death of one; and nobody is served.
    let answer = send(&cluster, 1, &whole[..whole.len() - 40]);
    assert!(answer.status == 400 && answer.text().contains("is truncated"), "{}", answer.text());
    ALL.iter().for_each(|place| says(&cluster, *place, "being restored"));
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    says(&cluster, 0, "being restored");
    assert_eq!(cluster.status(2, "device-0").unwrap().status, 503);

    // The same backup goes on where it was.
    let (code, text) = rollcall(&cluster, 2, ADMIN, &["restore", path]);
    assert!(code == Some(0) && text.contains("cluster \"scenarios\""), "{code:?} {text}");

    cluster.wait_ready();
    for id in epochs.keys() {
        cluster.assert_online(&ALL, id, false);
    }

    for id in ["left", "owes", "load"] {
        cluster.assert_online(&ALL, id, false);
    }

    let mut wills = cluster.connect(0, "hears");
    wills.subscribe("gone").unwrap();

    for place in ALL {
        let got = retained(&cluster, place, 5);
        assert!(got.len() == 5 && got.values().all(|payload| payload == b"before"), "{got:?}");
    }

    // A session has its subscription and its queue.
    publish(&cluster, 0, "queued", 2, 10..11);
    assert_gets(&mut resume(&cluster, 2, &persistent(Version::V5, "away")), 0..11);

    publish_cold_and_hot(&cluster, 2);
    Client::persistent(&cluster, 2, "conditional").assert_receives(&[1, 2]);

    // Accounts, policies and rules are those of the backup.
    let mqtt = cluster.nodes[1].addresses.mqtt;
    let (mut later, _) = Connection::connect(mqtt, &account_connect(MADE_LATER, Version::V5, "later")).unwrap();
    assert_eq!(later.publish_acknowledged("closed/x", b"", false).unwrap(), 0x87);
    assert!(Connection::connect(mqtt, &account_connect(USER, Version::V5, "blocked")).is_err());

    // Epochs go on above all that were told, and status answers follow.
    for (id, before) in &epochs {
        let mut client = cluster.connect(2, id);
        let answer = cluster.ask(0, id).unwrap();
        assert!(answer.online && answer.epoch.unwrap() > *before, "{id}: {answer:?} after {before}");
        client.ping().unwrap();
    }

    // Whoever was connected with a will had it told, once.
    assert_hears(&mut wills, "gone", b"will", WILLS_WITHIN);

    let again = rollcall(&cluster, 0, ADMIN, &["restore", path]);
    assert!(again.0 == Some(1) && again.1.contains("was already restored into"), "{again:?}");

    // And what was restored is kept as anything else is.
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.start_all();
    assert_eq!(retained(&cluster, 1, 5).len(), 5);

    for place in ALL {
        let metrics = http::request(cluster.nodes[place].addresses.admin, "GET", "/metrics", &[]).unwrap().text();
        let broken = metrics
            .lines()
            .find(|line| line.starts_with("rollcall_invariant_violations_total") && !line.ends_with(" 0"));
        assert_eq!(broken, None);
    }
}

#[test]
fn a_restore_waits_for_nodes_that_are_still_starting() {
    let cluster = Cluster::beside_others();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup").display().to_string();
    assert_eq!(rollcall(&cluster, 0, ADMIN, &["backup", "--output", &file]).0, Some(0));

    drop(cluster);
    let cluster = Cluster::starting_for_restore(Options::beside_others());
    let (code, text) = rollcall(&cluster, 2, ADMIN, &["restore", &file]);
    assert!(code == Some(0) && text.contains("restored backup"), "{code:?} {text}");
}
