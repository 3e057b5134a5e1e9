//! The data directories and the backup in `tests/cluster/releases/`, which a release has written, open whole.
//!
//! `ROLLCALL_BIN_BEFORE=PROGRAM ROLLCALL_RECORD_RELEASE=VERSION` writes the files of that release first.

use super::{STOPPED_WITHIN, publish, take};
use crate::access::confinement::use_default_policy;
use crate::common::{account_connect, cli, json_of, outcome, parsed};
use crate::inboxes::devices::{self, assert_gets, resume, subscribed};
use crate::rules::{api, put_rule};
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::http::{self, basic};
use rollcall_test_cluster::mqtt::{Connect, Version};
use rollcall_test_cluster::{Cluster, Options, binary};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

const METER: (&str, &str) = ("meter-1", "a-long-secret");
const QUEUED: std::ops::Range<u16> = 0..10;

static RELEASE: LazyLock<PathBuf> = LazyLock::new(|| {
    let recorded = std::env::var("ROLLCALL_RECORD_RELEASE").ok();
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("releases").join(recorded.as_deref().unwrap_or("0.6.0"));
    if recorded.is_some() {
        record(&folder);
    }

    folder
});

/// The files are opened years later, so their session must not expire.
fn options() -> Options {
    Options { limits: &[("session_expiry_max_s", 0)], ..Options::beside_others() }
}

fn meter() -> Connect {
    Connect { clean: false, ..account_connect(METER, Version::V311, METER.0) }
}

fn tar(mode: &str, archive: &Path, directory: &Path) {
    let status = Command::new("tar").arg(mode).arg(archive).arg("-C").arg(directory).arg(".").status().unwrap();
    assert!(status.success(), "tar {mode} {}", archive.display());
}

fn record(folder: &Path) {
    let mut cluster = Cluster::start(Options { program: binary::rollcall_before(), ..options() });
    use_default_policy(&cluster);
    put_rule(&cluster, "users/meter-1", &json!({"password": METER.1, "role": "client"}));
    put_rule(&cluster, "device-identities/meter-1", &json!({"keyless": true, "username": METER.0}));
    put_rule(&cluster, "block-rules/stolen", &json!({"kind": "client_id", "include": "stolen-*"}));
    let meters = json!({"effect": "allow", "username": "meter-*", "actions": ["connect", "pub", "sub"],
        "resources": ["meters/${Username}/#"]});
    put_rule(&cluster, "policies/meters", &meters);

    // Only the default policy allows this subscription.
    subscribed(&cluster, 0, &meter(), "commands/#", 1).disconnect().unwrap();
    devices::publish(&cluster, 1, "commands/meter-1", 1, QUEUED);
    publish(&cluster, 2, "settings", std::iter::once("kept".to_owned()), true);

    let authorization = basic(ADMIN.0, ADMIN.1);
    let backup =
        http::request(cluster.nodes[0].addresses.admin, "GET", "/api/v1/backup", &[("Authorization", &authorization)]);
    std::fs::create_dir_all(folder).unwrap();
    std::fs::write(folder.join("backup"), backup.unwrap().body).unwrap();

    cluster.nodes.iter().for_each(|node| node.terminate());
    for place in 0..cluster.nodes.len() {
        cluster.nodes[place].ended(STOPPED_WITHIN);
        tar("-czf", &folder.join(format!("n{}.tar.gz", place + 1)), &cluster.data_dir(place));
    }
}

fn assert_whole(cluster: &Cluster) {
    let get = |path: &str| api(cluster, 0, "GET", path, &Value::Null);
    assert_eq!(parsed(&get("device-identities/meter-1"))["username"], METER.0);
    assert_eq!(parsed(&get("block-rules/stolen"))["include"], "stolen-*");

    super::attempt("the policy that keeps the meter's access is stored", || {
        let list = json_of(&get("policies"));
        let names: Vec<_> = list["policies"].as_array().unwrap().iter().map(|policy| &policy["name"]).collect();
        if names == ["meters", "unconfined-0.6-meters", "default_policy"] { Ok(()) } else { Err(list.to_string()) }
    });

    let mut meter = resume(cluster, 1, &meter());
    assert_gets(&mut meter, QUEUED);
    devices::publish(cluster, 2, "commands/meter-1", 1, 10..12);
    assert_gets(&mut meter, 10..12);

    let early = meter.subscribe_at("settings", 1).unwrap();
    let mut retained: Vec<_> =
        early.iter().filter_map(|one| one.delivered(Version::V311)).map(super::text_of).collect();
    retained.extend(take(&mut meter, 1 - retained.len()));
    assert_eq!(retained, [("settings".to_owned(), "kept".to_owned())]);
}

#[test]
fn the_data_directories_of_a_release_open_whole() {
    let release = &*RELEASE;
    let cluster = Cluster::start_with(options(), |node| {
        // The harness keeps a node's data beside its log.
        let directory = node.log().with_file_name(&node.name);
        std::fs::create_dir(&directory).unwrap();
        tar("-xzf", &release.join(format!("{}.tar.gz", node.name)), &directory);
    });

    assert_whole(&cluster);
}

#[test]
fn the_backup_of_a_release_is_restored_whole() {
    let backup = RELEASE.join("backup");
    let mut cluster = Cluster::awaiting_restore(options());
    let (code, text) = outcome(cli(&cluster, (0, ADMIN), &["restore", backup.to_str().unwrap()]).output());
    assert_eq!(code, Some(0), "{text}");

    cluster.wait_ready();
    assert_whole(&cluster);
}
