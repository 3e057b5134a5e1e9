//! Devices log in from the tables of EMQX, VerneMQ and mosquitto-go-auth, each with its own password and topics.
//!
//! `ROLLCALL_FLEET_DEVICES` sets the size, and `ROLLCALL_LOGIN_LAYOUT` selects one layout. Of the bcrypt and PBKDF2
//! hashes, `ROLLCALL_LOGIN_DEFAULT_COST_PERCENT` (default 2) have the product's default cost, and the rest a low one.

mod modifiers;
mod mountpoints;
mod restart;
mod slow_database;

use crate::common::{account_connect, cli, outcome, size};
use crate::inboxes::devices::{WITHIN, next_packet};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rollcall_test_cluster::config::OPERATOR;
use rollcall_test_cluster::mqtt::{Connect, Connection, Refused, Version, subscribe};
use rollcall_test_cluster::{Cluster, Options, deadline, open_files};
use rollcall_test_servers::{DATABASE, PASSWORD, Postgres, PostgresOptions, USERNAME};
use std::num::NonZeroU32;
use std::time::Instant;

const LAYOUTS: [(&str, &str); 4] = [
    ("emqx5", include_str!("emqx5.sql")),
    ("emqx4", include_str!("emqx4.sql")),
    ("vernemq", include_str!("vernemq.sql")),
    ("go_auth", include_str!("go_auth.sql")),
];
const THREADS: usize = 48;
const NOT_AUTHORIZED: u8 = 0x87;

/// Returns the configuration up to the keys of `[auth.postgres]` that differ between scenarios.
pub(super) fn configuration(address: &str) -> String {
    format!(
        "[auth]\nauthenticators = [\"postgres\", \"users\"]\n[auth.postgres]\n\
         url = \"postgres://{USERNAME}@{address}/{DATABASE}\"\npassword = \"{PASSWORD}\"\n"
    )
}

pub(super) fn one_node(more: String) -> Options {
    Options { nodes: 1, partitions: 1, replicas: 1, more, ..Options::beside_others() }
}

/// Connects, and retries while the node is busy or unavailable. Returns the code of any other rejection.
pub(super) fn log_in(cluster: &Cluster, node: usize, connect: &Connect) -> Result<Connection, u8> {
    deadline::until("the login is decided", 3 * WITHIN, || {
        match Connection::connect(cluster.nodes[node].addresses.mqtt, connect) {
            Ok((connection, _)) => Ok(Ok(connection)),
            Err(Refused::Code(code @ (0x86 | NOT_AUTHORIZED))) => Ok(Err(code)),
            Err(other) => Err(format!("{other:?}")),
        }
    })
}

/// Runs `rollcall logins refresh`, and returns its output.
pub(super) fn refresh(cluster: &Cluster, arguments: &[&str]) -> Result<String, String> {
    let (code, text) = outcome(cli(cluster, (0, OPERATOR), &[&["logins", "refresh"], arguments].concat()).output());
    if code == Some(0) { Ok(text) } else { Err(text) }
}

fn store_pbkdf2_hashes(postgres: &Postgres, devices: usize, percent: usize) {
    let row = |n: usize| {
        let iterations = NonZeroU32::new(if n % 100 < percent { 100_000 } else { 100 }).unwrap();
        let salt = format!("{n:016}");
        let password = format!("secret-{n}");
        let mut hash = [0; 64];
        ring::pbkdf2::derive(
            ring::pbkdf2::PBKDF2_HMAC_SHA512,
            iterations,
            salt.as_bytes(),
            password.as_bytes(),
            &mut hash,
        );

        format!("({n}, 'PBKDF2$sha512${iterations}${}${}')", STANDARD.encode(salt), STANDARD.encode(hash))
    };

    for rows in (0..devices).map(row).collect::<Vec<_>>().chunks(500) {
        let rows = rows.join(",");
        postgres
            .query(&format!("UPDATE test_user SET password_hash = hash FROM (VALUES {rows}) v (n, hash) WHERE id = n"));
    }
}

fn check_device(cluster: &Cluster, n: usize) -> Connection {
    let connect = account_connect((&format!("user-{n}"), &format!("secret-{n}")), Version::V5, &format!("car-{n}"));
    let mut device = log_in(cluster, n % cluster.nodes.len(), &connect.keep_alive(3600)).unwrap();
    let [up, other_up] = [n, n + 1].map(|n| format!("up/car-{n}/speed"));
    let [down, other_down] = [n, n + 1].map(|n| format!("down/{n}"));
    let filters = [down.as_str(), other_down.as_str(), up.as_str(), "down/+"].map(|filter| (filter, 1));
    device.send(&subscribe(Version::V5, 1, &filters)).unwrap();

    let suback = next_packet(&mut device);
    assert!(suback.body.ends_with(&[1, NOT_AUTHORIZED, NOT_AUTHORIZED, NOT_AUTHORIZED]), "{n}: {suback:?}");

    let codes = [up, other_up, down].map(|topic| device.publish_acknowledged(&topic, b"1", false).unwrap());
    assert!(matches!(codes, [0 | 0x10, NOT_AUTHORIZED, NOT_AUTHORIZED]), "{n}: {codes:?}");

    device
}

fn check_fleet(cluster: &Cluster, devices: usize) -> Vec<Connection> {
    std::thread::scope(|scope| {
        let share =
            move |first| (first..devices).step_by(THREADS).map(|n| check_device(cluster, n)).collect::<Vec<_>>();
        let threads: Vec<_> = (0..THREADS).map(|first| scope.spawn(move || share(first))).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}

#[test]
fn devices_log_in_from_each_layout_with_their_own_permissions() {
    let Some(postgres) = Postgres::start("logins from each layout", &PostgresOptions::default()) else { return };

    let (devices, nodes) = size("ROLLCALL_FLEET_DEVICES").map_or((20, 1), |devices| (devices, 3_u16));
    let percent = size("ROLLCALL_LOGIN_DEFAULT_COST_PERCENT").unwrap_or(2);
    let mut layouts = LAYOUTS.to_vec();
    layouts.retain(|(name, _)| std::env::var("ROLLCALL_LOGIN_LAYOUT").ok().is_none_or(|wanted| wanted == *name));
    assert!(!layouts.is_empty(), "ROLLCALL_LOGIN_LAYOUT names no layout");
    assert!(open_files::raised() > devices, "raise the limit on open files");

    postgres.query(&format!(
        "CREATE EXTENSION IF NOT EXISTS pgcrypto;
         CREATE VIEW devices AS SELECT n, 'user-' || n AS username, 'secret-' || n AS password, 'car-' || n AS client_id,
             n % 100 < {percent} AS has_default_cost FROM generate_series(0, {devices} - 1) n"
    ));

    for (layout, tables) in layouts {
        postgres.query(&format!("DROP TABLE IF EXISTS mqtt_user, mqtt_acl;\n{tables} ANALYZE"));
        if layout == "go_auth" {
            store_pbkdf2_hashes(&postgres, devices, percent);
        }

        let more = format!("{}layout = \"{layout}\"\n", configuration(&postgres.address()));
        let base = if nodes == 1 { Options::beside_others() } else { Options::server_defaults() };
        let cluster = Cluster::start(Options { nodes: nodes.into(), replicas: nodes, more, ..base });
        let began = Instant::now();
        let _connected = check_fleet(&cluster, devices);

        let logins = began.elapsed();
        let refreshed = deadline::until("the refresh succeeds", WITHIN, || refresh(&cluster, &[]));
        assert!(refreshed.contains(&format!("0 changed, 0 revoked, {devices} unchanged")), "{layout}: {refreshed}");

        println!("{layout}: {devices} devices checked in {logins:.1?}, refreshed in {:.1?}", began.elapsed() - logins);
        for account in [("user-0", "secret-1"), ("user-3", ""), ("nobody", "secret-0"), ("' OR '' = '", "secret-0")] {
            let rejected = log_in(&cluster, 0, &account_connect(account, Version::V5, "intruder"));
            assert_eq!(rejected.err(), Some(0x86), "{layout}: {account:?}");
        }
    }
}

#[test]
fn a_name_of_the_wrong_type_reaches_the_next_authenticator() {
    let Some(postgres) = Postgres::start("names of the wrong type", &PostgresOptions::default()) else { return };
    postgres.query("CREATE TABLE mqtt_user (username uuid, password_hash text); CREATE TABLE mqtt_acl (username uuid)");
    let cluster = Cluster::start(one_node(configuration(&postgres.address())));
    assert_eq!(log_in(&cluster, 0, &account_connect(OPERATOR, Version::V5, "stored")).err(), None);
    assert_eq!(log_in(&cluster, 0, &account_connect(("nobody", "secret"), Version::V5, "other")).err(), Some(0x86));
}
