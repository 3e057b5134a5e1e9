//! Spools that are full, large, damaged or copied to new replicas.

use super::{await_sink, connect, http_target, inbox_leader, lose_disk, put_everywhere, start, take};
use crate::common::{cli, has_disks, outcome};
use crate::inboxes::devices::{WITHIN, arrive, next_packet, subscribed};
use crate::rules::client::Client;
use crate::rules::{api, assert_logged, put_rule as put};
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::http_target::HttpTarget;
use rollcall_test_cluster::mqtt::{Arrival, Connection, Publish, Version, user_connect};
use rollcall_test_cluster::{Cluster, Options, deadline};
use serde_json::{Value, json};
use std::{fs, path::PathBuf, time::Duration};

const SMALL_SPOOL_BYTES: usize = 64 << 10;
const QUOTA_EXCEEDED: u8 = 0x97;
/// The size of a spool's files. The last one of each group stays.
const SEGMENT_BYTES: u64 = 4 << 20;

fn padded(number: usize, bytes: usize) -> Vec<u8> {
    let mut payload = number.to_string().into_bytes();
    payload.resize(bytes, b' ');
    payload
}

fn numbers(target: &HttpTarget, count: usize) -> Vec<usize> {
    take(target, count).iter().map(|one| str::from_utf8(&one.body).unwrap().trim().parse().unwrap()).collect()
}

fn publish(publisher: &mut Connection, topic: &str, number: usize) -> u8 {
    publisher.publish_acknowledged(topic, &padded(number, 1_000), false).unwrap()
}

pub(super) fn a_full_spool_rejects_or_slows_publishers_and_loses_nothing_acknowledged(cluster: &Cluster) {
    let target = http_target();
    target.respond_with(|_| Some(503));
    let sink = json!({"type": "http", "url": target.url(), "spool_bytes_max": SMALL_SPOOL_BYTES});
    connect(cluster, "full", r#"SELECT * FROM "full""#, &sink);
    let mut subscriber = Client::clean(cluster, 2, "full-subscriber").subscribed("full", 1, &[]);
    let (mut publisher, _) = arrive(cluster, 0, &user_connect(Version::V5, "filler"));
    let accepted = (0..200).take_while(|number| publish(&mut publisher, "full", *number) == 0).count();
    assert!((50..100).contains(&accepted), "{accepted}");
    await_sink(cluster, "full", WITHIN, |status| status["spool_full"] == true && status["pending"] == accepted);
    assert_eq!(publish(&mut publisher, "full", 999), QUOTA_EXCEEDED);
    assert_eq!(subscriber.take(accepted).len(), accepted, "a rejected message reaches no subscriber");
    publisher.publish("full", b"998").unwrap();
    await_sink(cluster, "full", WITHIN, |status| status["dropped"]["spool_full"] == 1);

    let (mut old, _) = arrive(cluster, 0, &user_connect(Version::V311, "filler"));
    old.send_publish("full", &padded(accepted, 10), 1, 1).unwrap();
    assert!(matches!(old.next(Duration::from_millis(1_500)), Arrival::Silence), "an MQTT 3 client waits");
    target.respond_with(|_| Some(200));
    assert_eq!(next_packet(&mut old).acknowledgement(), Some((1, 0)));
    assert_eq!(numbers(&target, accepted + 1), Vec::from_iter(0..=accepted));
}

pub(super) fn a_sink_can_drop_instead_and_a_deleted_sink_leaves_no_backlog(cluster: &Cluster) {
    let sink = json!({"type": "http", "url": "http://127.0.0.1:1/", "spool_bytes_max": SMALL_SPOOL_BYTES, "when_full": "drop"});
    connect(cluster, "lossy", r#"SELECT * FROM "lossy""#, &sink);

    let (mut publisher, _) = arrive(cluster, 1, &user_connect(Version::V5, "dropper"));
    assert!((0..150).all(|number| publish(&mut publisher, "lossy", number) < 0x80));

    await_sink(cluster, "lossy", WITHIN, |status| {
        status["accepted"] == 150 && status["dropped"]["spool_full"].as_u64() > Some(49)
    });

    for (path, status) in [("rules/lossy", 204), ("sinks/lossy", 409), ("sinks/lossy?confirm=records_discarded", 204)] {
        assert_eq!(api(cluster, 0, "DELETE", path, &Value::Null).status, status, "{path}");
    }

    // At once, before any leader can have noticed the deletion.
    put(cluster, "sinks/lossy", &sink);
    await_sink(cluster, "lossy", WITHIN, |status| status["accepted"] == 0);
}

pub(super) fn the_dead_letters_of_one_device_leave_space_for_others(cluster: &Cluster) {
    let target = http_target();
    target.respond_with(|_| Some(400));

    let sink = json!({"type": "http", "url": target.url(), "spool_bytes_max": SMALL_SPOOL_BYTES});
    connect(cluster, "strict", r#"SELECT * FROM "strict""#, &sink);

    let [mut faulty, mut healthy] =
        ["faulty", "healthy"].map(|id| arrive(cluster, 0, &user_connect(Version::V5, id)).0);
    assert!(faulty.publish_acknowledged("strict", &padded(0, SMALL_SPOOL_BYTES * 3 / 4), false).unwrap() < 0x80);

    await_sink(cluster, "strict", WITHIN, |status| status["dead"] == 1 && status["spool_full"] == true);
    target.respond_with(|_| Some(200));
    assert_eq!(publish(&mut faulty, "strict", 1), QUOTA_EXCEEDED);
    assert!(publish(&mut healthy, "strict", 2) < 0x80);
    assert!(api(cluster, 0, "DELETE", "sinks/strict/dead-letters", &Value::Null).status < 300);

    await_sink(cluster, "strict", WITHIN, |status| status["delivered"] == 1 && status["spool_full"] == false);
}

fn spool_files(cluster: &Cluster, place: usize) -> Vec<PathBuf> {
    let entries = |path: PathBuf| fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    entries(cluster.data_dir(place).join("spools")).flat_map(entries).collect()
}

fn spool_bytes(cluster: &Cluster, place: usize) -> u64 {
    spool_files(cluster, place).iter().filter_map(|file| fs::metadata(file).ok()).map(|file| file.len()).sum()
}

/// Fills a disabled sink with more than two snapshots' worth of records, so that its start is no longer in the log.
fn fill(cluster: &Cluster, target: &HttpTarget) -> usize {
    const COUNT: usize = 160;

    connect(
        cluster,
        "later",
        r#"SELECT * FROM "later""#,
        &json!({"type": "http", "url": target.url(), "enabled": false}),
    );

    let mut publisher = Client::clean(cluster, 0, "hoarder");
    (0..COUNT).for_each(|number| publisher.publish(Publish::new("later", padded(number, 500_000)).at(1, 1)));
    COUNT
}

fn drain(cluster: &Cluster, target: &HttpTarget, count: usize) {
    put_everywhere(cluster, "sinks/later", &json!({"type": "http", "url": target.url()}));
    await_sink(cluster, "later", 3 * WITHIN, |status| status["delivered"] == count);
    let mut received = numbers(target, count);
    received.dedup();
    assert_eq!(received, Vec::from_iter(0..count));
}

#[test]
fn a_backlog_survives_replacing_every_disk_is_repaired_and_frees_its_space() {
    let mut cluster = start(Options::alone("saturates the disk with a backlog"));
    let target = http_target();
    let count = fill(&cluster, &target);

    for place in 0..3 {
        lose_disk(&mut cluster, place);
    }

    subscribed(&cluster, 1, &user_connect(Version::V5, "unaffected"), "other", 1);

    // Each replica loses other files, so the leader must repair its own whichever it is.
    for place in 0..3 {
        let is_chosen =
            |file: &&PathBuf| file.to_str().unwrap().rsplit('-').next().unwrap().parse::<usize>().unwrap() % 3 == place;
        for (index, file) in spool_files(&cluster, place).iter().filter(is_chosen).enumerate() {
            if index % 2 == 0 { fs::remove_file(file) } else { fs::write(file, vec![7; SEGMENT_BYTES as usize]) }
                .unwrap();
        }
    }
    assert!(spool_bytes(&cluster, inbox_leader(&cluster)) > 10 * SEGMENT_BYTES);

    drain(&cluster, &target, count);
    assert_logged(&cluster, "repairing a spool from another replica");

    deadline::until("every node frees the space", WITHIN, || {
        let sizes = [0, 1, 2].map(|place| spool_bytes(&cluster, place));
        if sizes.iter().all(|bytes| *bytes <= SEGMENT_BYTES) { Ok(()) } else { Err(format!("{sizes:?}")) }
    });
}

#[test]
fn a_backlog_survives_a_power_loss_of_all_nodes() {
    if !has_disks("a power loss with a backlog") {
        return;
    }

    let mut cluster = Cluster::on_disks(Options::default());
    let target = http_target();
    let count = fill(&cluster, &target);

    cluster.disks.iter().for_each(|disk| disk.cut_power());
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.disks.iter().for_each(|disk| disk.restore_power());
    cluster.start_all();
    drain(&cluster, &target, count);
}

#[test]
fn a_full_spool_takes_wills_and_a_backup_keeps_it_with_its_dead_letters() {
    let target = http_target();
    target.respond_with(|request| Some(if request.body == b"refused" { 400 } else { 503 }));
    let variables = &[("ROLLCALL_AUTH__FILTER_AT_DELIVERY", "true")];
    let options = Options { variables, ..Options::beside_others() };
    let cluster = start(options.clone());
    let sink = json!({"type": "http", "url": target.url(), "spool_bytes_max": SMALL_SPOOL_BYTES});
    connect(&cluster, "billing", r#"SELECT * FROM "meters""#, &sink);

    let (mut publisher, _) = arrive(&cluster, 0, &user_connect(Version::V5, "meter"));
    publisher.publish_acknowledged("meters", b"refused", false).unwrap();
    await_sink(&cluster, "billing", WITHIN, |status| status["dead"] == 1);
    let accepted = (0..200).take_while(|number| publish(&mut publisher, "meters", *number) == 0).count();

    // Together, the wills are far beyond the spool's limit.
    let wills = 40;
    for number in 0..wills {
        let payload = format!("{:<4000}", 1000 + number);
        drop(arrive(&cluster, 1, &user_connect(Version::V5, "meter").will("meters", &payload, 1, false)));
        cluster.wait_online(&[1], "meter", false, WITHIN);
    }
    await_sink(&cluster, "billing", WITHIN, |status| status["pending"] == accepted + wills);

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup").display().to_string();
    let run = |cluster: &Cluster, arguments: &[&str]| outcome(cli(cluster, (0, ADMIN), arguments).output());
    assert_eq!(run(&cluster, &["backup", "--output", &file]).0, Some(0));
    drop(cluster);

    // The restored policies would grant more without this setting.
    let single = Options { nodes: 1, replicas: 1, ..Options::beside_others() };
    let (code, text) = run(&Cluster::starting_for_restore(single), &["restore", &file]);
    assert!(code == Some(1) && text.contains("filter_at_delivery"), "{text}");

    target.respond_with(|_| Some(200));
    let mut cluster = Cluster::starting_for_restore(options);
    let (code, text) = run(&cluster, &["restore", &file]);
    assert_eq!(code, Some(0), "{text}");

    cluster.wait_ready();
    let status = await_sink(&cluster, "billing", WITHIN, |status| status["dead"] == 1 && status["pending"] == 0);
    assert_eq!(status["delivered"], accepted + wills);

    // A sink that restarts repeats the records in flight.
    let mut seen = std::collections::BTreeSet::new();
    let first_copies = numbers(&target, accepted + wills).into_iter().filter(|number| seen.insert(*number));
    assert_eq!(Vec::from_iter(first_copies), Vec::from_iter((0..accepted).chain(1000..1000 + wills)));
}
