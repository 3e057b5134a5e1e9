//! The rows of different VerneMQ mountpoints never share a cluster.

use super::{configuration, log_in, one_node};
use crate::common::account_connect;
use rollcall_test_cluster::Cluster;
use rollcall_test_cluster::mqtt::{Connection, Refused, Version};
use rollcall_test_servers::{Postgres, PostgresOptions};

const TABLE: &str = r#"CREATE TABLE logins AS
    SELECT name AS mountpoint, name, md5('secret') AS password, '[{"pattern": "%m/up"}]' AS publish_acl, '[]' AS subscribe_acl
    FROM unnest('{north,south}'::text[]) name"#;
const SETTINGS: &str = r#"layout = "vernemq"
mountpoint = "north"
login_query = "SELECT * FROM logins WHERE name = ${username}"
"#;

#[test]
fn only_the_configured_mountpoint_logs_in() {
    let Some(postgres) = Postgres::start("mountpoints", &PostgresOptions::default()) else { return };
    postgres.query(TABLE);

    let cluster = Cluster::start(one_node(configuration(&postgres.address()) + SETTINGS));
    let [north, south] = ["north", "south"].map(|name| account_connect((name, "secret"), Version::V5, name));
    assert!(log_in(&cluster, 0, &north).unwrap().publish_acknowledged("north/up", b"", false).unwrap() < 0x80);
    assert_eq!(log_in(&cluster, 0, &south).err(), Some(0x86));

    postgres.query("ALTER TABLE logins RENAME mountpoint TO hidden");
    assert_eq!(Connection::connect(cluster.nodes[0].addresses.mqtt, &south).err(), Some(Refused::Code(0x88)));
}
