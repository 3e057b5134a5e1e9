//! Logins that time out do not use up the connections of a slow database.

use super::{configuration, log_in, one_node};
use crate::common::account_connect;
use crate::inboxes::devices::WITHIN;
use rollcall_test_cluster::mqtt::{Connection, Refused, Version};
use rollcall_test_cluster::{Cluster, deadline};
use rollcall_test_servers::{Postgres, PostgresOptions};

/// The user name is the duration of the query.
const SETTINGS: &str = r#"login_query = "SELECT md5('secret') AS password_hash FROM pg_sleep(${username})"
acl_query = "none"
connections_max = 1
timeout_s = 1
"#;

#[test]
fn the_database_ends_a_query_that_has_timed_out() {
    let Some(postgres) = Postgres::start("slow logins", &PostgresOptions::default()) else { return };
    let cluster = Cluster::start(one_node(configuration(&postgres.address()) + SETTINGS));
    let [fast, slow] = ["0", "3600"].map(|seconds| account_connect((seconds, "secret"), Version::V5, seconds));
    log_in(&cluster, 0, &fast).unwrap();
    assert_eq!(Connection::connect(cluster.nodes[0].addresses.mqtt, &slow).err(), Some(Refused::Code(0x88)));

    deadline::until("the query has ended", WITHIN, || {
        let sleeping = postgres.query("SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'");
        if sleeping.is_empty() { Ok(()) } else { Err(sleeping) }
    });
    log_in(&cluster, 0, &fast).unwrap();
}

#[test]
fn a_silent_connection_does_not_reject_a_login() {
    let Some(postgres) = Postgres::start("silent connections", &PostgresOptions::default()) else { return };
    postgres.query("CREATE TABLE silent (pid int)");

    let settings = "acl_query = \"none\"\ntimeout_s = 10\nlogin_query = \"SELECT md5(${username}) AS password_hash \
                    FROM pg_sleep((SELECT 3600 * count(*) FROM silent WHERE pid = pg_backend_pid()))\"\n";
    let cluster = Cluster::start(one_node(configuration(&postgres.address()) + settings));
    let connect = account_connect(("car", "car"), Version::V5, "car");
    log_in(&cluster, 0, &connect).unwrap();
    postgres.query("INSERT INTO silent SELECT pid FROM pg_stat_activity");
    assert_eq!(Connection::connect(cluster.nodes[0].addresses.mqtt, &connect).err(), None);
}
