//! Many users are imported while the cluster serves. `ROLLCALL_IMPORT_USERS=100000` sets their number.

use super::import;
use crate::common::{ALL, account_connect};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rollcall_test_cluster::{Cluster, mqtt::Version};
use serde_json::json;
use sha2::{Digest as _, Sha512};
use std::time::{Duration, Instant};

const DEFAULT_USERS: usize = 5000;
const IMPORT_TIME_MAX: Duration = Duration::from_secs(60);

/// Returns a line with Mosquitto's `$6$` hash, which is quick to compute.
pub(crate) fn password_line(number: usize) -> String {
    let salt = format!("{number:012}");
    let hash = Sha512::digest(format!("secret-{number}{salt}"));
    format!("device{number}:$6${}${}\n", STANDARD.encode(salt), STANDARD.encode(hash))
}

#[test]
fn many_users_are_imported_while_the_cluster_serves() {
    let users = std::env::var("ROLLCALL_IMPORT_USERS").map_or(DEFAULT_USERS, |text| text.parse().unwrap());
    let cluster = Cluster::alone("measures latency during an import");
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("passwords");
    std::fs::write(&file, (0..users).map(password_line).collect::<String>()).unwrap();
    let arguments = ["mosquitto", "--passwords", file.to_str().unwrap()];
    let mut client = cluster.connect(1, "steady");

    let began = Instant::now();
    let mut rounds = 0;
    let mut slowest = Duration::ZERO;
    let report = std::thread::scope(|scope| {
        let importing = scope.spawn(|| import(&cluster, &arguments));
        while !importing.is_finished() {
            let round_began = Instant::now();
            assert!(client.publish_acknowledged("load", b"x", false).unwrap() < 0x80);
            cluster.assert_online(&ALL, "steady", true);
            rounds += 1;
            slowest = slowest.max(round_began.elapsed());
        }

        importing.join().unwrap()
    });

    let elapsed = began.elapsed();
    println!(
        "{users} users in {elapsed:.1?}; {rounds} rounds of a publish and three queries, the slowest {slowest:.1?}"
    );
    assert_eq!(report["totals"], json!({"users": {"created": users}}));
    assert!(rounds > 0 && elapsed < IMPORT_TIME_MAX, "{rounds} rounds in {elapsed:?}");

    assert_eq!(import(&cluster, &arguments)["totals"], json!({"users": {"unchanged": users}}));
    for (node, number) in ALL.into_iter().zip([0, users / 2, users - 1]) {
        let name = format!("device{number}");
        let password = format!("secret-{number}");
        cluster.connect_as(node, &account_connect((&name, &password), Version::V5, &name)).disconnect().unwrap();
    }
}
