//! A password that has matched needs no hash after a restart or a failover, and the database still decides.

use super::{configuration, log_in, one_node};
use crate::common::{account_connect, total};
use crate::inboxes::devices::WITHIN;
use rollcall_test_cluster::mqtt::Version;
use rollcall_test_cluster::{Cluster, Options, deadline};
use rollcall_test_servers::{Postgres, PostgresOptions};

const TABLE: &str = "CREATE EXTENSION IF NOT EXISTS pgcrypto;
    CREATE TABLE logins AS SELECT 'car' AS name, crypt('old', gen_salt('bf', 4)) AS password_hash";
const SETTINGS: &str = r#"login_query = "SELECT password_hash FROM logins WHERE name = ${username}"
acl_query = "none"
"#;

fn wait_until(what: &str, condition: impl Fn() -> bool) {
    deadline::until(what, WITHIN, || if condition() { Ok(()) } else { Err("not yet".to_owned()) });
}

#[test]
fn a_match_survives_a_kill_but_not_a_new_password_or_the_switch() {
    let Some(postgres) = Postgres::start("logins after a restart", &PostgresOptions::default()) else { return };
    postgres.query(TABLE);
    let mut cluster = Cluster::start(one_node(configuration(&postgres.address()) + SETTINGS));
    let [old, new] = ["old", "new"].map(|password| account_connect(("car", password), Version::V5, "car"));
    let file = cluster.data_dir(0).join("login-verifiers");
    log_in(&cluster, 0, &old).unwrap();
    wait_until("the verifier is written", || file.metadata().is_ok_and(|file| file.len() > 0));

    cluster.nodes[0].kill();
    cluster.start_all();
    wait_until("the key is loaded", || total(&cluster, 0, "rollcall_password_verifier_key_current", "") > 0.0);
    let hashes = || total(&cluster, 0, "rollcall_password_hashes_total", "");
    let before = hashes();
    log_in(&cluster, 0, &old).unwrap();
    assert_eq!(hashes(), before);
    assert_eq!(log_in(&cluster, 0, &new).err(), Some(0x86));
    assert_eq!(hashes(), before, "the match rules out other passwords");
    postgres.query("UPDATE logins SET password_hash = crypt('new', gen_salt('bf', 4))");
    for _ in 0..2 {
        assert_eq!(log_in(&cluster, 0, &old).err(), Some(0x86));
        assert_eq!(hashes(), before + 1.0);
    }

    cluster.nodes[0].kill();
    cluster.nodes[0].set_variable("ROLLCALL_AUTH__PASSWORD_VERIFIERS", "false");
    cluster.start_all();
    log_in(&cluster, 0, &new).unwrap();
    wait_until("the file is deleted", || !file.exists());
}

#[test]
fn a_match_on_one_node_needs_no_hash_on_another() {
    let Some(postgres) = Postgres::start("logins after a failover", &PostgresOptions::default()) else { return };
    postgres.query(TABLE);

    let cluster =
        Cluster::start(Options { more: configuration(&postgres.address()) + SETTINGS, ..Options::beside_others() });
    let car = account_connect(("car", "old"), Version::V5, "car");
    log_in(&cluster, 0, &car).unwrap();
    wait_until("the verifier is fetched", || cluster.data_dir(1).join("login-verifiers").exists());

    let hashes = || total(&cluster, 1, "rollcall_password_hashes_total", "");
    let before = hashes();
    log_in(&cluster, 1, &car).unwrap();
    assert_eq!(hashes(), before);
}
