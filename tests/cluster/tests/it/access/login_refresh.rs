//! A refresh applies changes in PostgreSQL or an HTTP service to existing clients, and an outage changes nothing.

use super::postgres_logins::{configuration, log_in, one_node, refresh};
use crate::common::{assert_closed, call, json_of, next_message};
use crate::inboxes::devices::{WITHIN, arrive, assert_gets, next_packet, persistent, publish, resume, subscribed};
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::http_target::HttpTarget;
use rollcall_test_cluster::mqtt::properties::{RECEIVE_MAXIMUM, WILL_DELAY, interval};
use rollcall_test_cluster::mqtt::{
    Arrival, Connect, Connection, Refused, Version, kind, packet, unsubscribe, user_connect,
};
use rollcall_test_cluster::{Cluster, Options, deadline};
use rollcall_test_servers::{PgBouncer, Postgres, PostgresOptions};
use serde_json::Value;
use std::time::Duration;

/// A persistent session of the user with the same name.
fn device(id: &str) -> Connect {
    persistent(Version::V5, id).account(Some(id), Some("secret"))
}

fn with_will(id: &str, delay_s: u32) -> Connect {
    device(id).will(&format!("wills/{id}"), "gone", 1, false).will_properties(&interval(WILL_DELAY, delay_s))
}

/// Leaves an offline session on the third node, with a subscription and a delayed will.
fn leave_offline(cluster: &Cluster, id: &str) {
    drop(subscribed(cluster, 2, &with_will(id, 3600), "cmd", 1));
    cluster.wait_online(&[0], id, false, WITHIN);
}

fn restart_third_node(cluster: &mut Cluster) {
    cluster.nodes[2].terminate();
    cluster.nodes[2].ended(WITHIN);
    cluster.nodes[2].start();
    cluster.wait_node_ready(2);
}

fn refreshed(cluster: &Cluster, arguments: &[&str]) -> String {
    deadline::until("the refresh succeeds", WITHIN, || refresh(cluster, arguments))
}

fn is_suspended(cluster: &Cluster, id: &str) -> bool {
    deadline::until("the subscriptions are listed", WITHIN, || {
        let listed = json_of(&call(cluster, (0, ADMIN), "GET", &format!("clients/{id}/subscriptions"), &Value::Null));
        listed["subscriptions"].get(0).map(|one| one["suspended"].is_string()).ok_or_else(|| listed.to_string())
    })
}

/// Triggers the wills with clean starts. Only that of the last client may be published.
fn assert_only_last_will(cluster: &Cluster, watcher: &mut Connection, ids: &[&str]) {
    for id in ids {
        arrive(cluster, 0, &Connect { clean: true, ..device(id) });
    }
    assert_eq!(next_message(watcher, WITHIN).topic, format!("wills/{}", ids.last().unwrap()));
    assert!(matches!(watcher.next(Duration::from_millis(300)), Arrival::Silence));
}

fn assert_unavailable(cluster: &Cluster, connected: &mut Connection) {
    // A stored user comes later in the chain, and must not be reached.
    for (connect, code) in [(device("online"), 0x88), (user_connect(Version::V311, "stored"), 3)] {
        assert_eq!(Connection::connect(cluster.nodes[1].addresses.mqtt, &connect).err(), Some(Refused::Code(code)));
    }
    assert!(refresh(cluster, &[]).unwrap_err().contains("503"));
    assert!(connected.publish_acknowledged("up", b"", false).unwrap() < 0x80);
}

const TABLES: &str = "
    CREATE TABLE accounts AS SELECT unnest('{online,offline,delayed,kept,deleted,rotated}'::text[]) AS name, 'secret' AS secret;
    CREATE TABLE grants AS SELECT name, '#' AS topic FROM accounts";
const QUERIES: &str = r#"login_query = "SELECT secret AS password_hash FROM accounts WHERE name = ${username}"
acl_query = "SELECT 'allow' AS permission, 'all' AS action, topic FROM grants WHERE name = ${username}"
password_hash = "plain"
deny_unmatched = true
"#;

#[test]
fn changes_in_postgres_reach_connections_sessions_and_wills() {
    let Some(postgres) = Postgres::start("login refresh", &PostgresOptions::default()) else { return };
    let Some(bouncer) = PgBouncer::start("login refresh", &postgres) else { return };
    postgres.query(TABLES);
    let mut cluster =
        Cluster::start(Options { more: configuration(&bouncer.address()) + QUERIES, ..Options::beside_others() });
    for id in ["offline", "delayed", "kept"] {
        leave_offline(&cluster, id);
    }
    restart_third_node(&mut cluster);
    let mut watcher = subscribed(&cluster, 0, &user_connect(Version::V5, "watcher"), "wills/#", 1);
    let [mut online, mut deleted, mut rotated] = [with_will("online", 0), with_will("deleted", 0), device("rotated")]
        .map(|connect| subscribed(&cluster, 1, &connect, "cmd", 1));

    postgres.query(
        "UPDATE grants SET topic = 'new' WHERE name <> 'kept'; DELETE FROM accounts WHERE name = 'deleted';
         UPDATE accounts SET secret = 'other' WHERE name = 'rotated'",
    );

    refreshed(&cluster, &["--username", "deleted"]);
    assert_closed(&mut deleted, 0x87, WITHIN);
    assert!(online.publish_acknowledged("up", b"", false).unwrap() < 0x80, "it was not selected");

    refreshed(&cluster, &[]);
    assert_closed(&mut rotated, 0x87, WITHIN);
    assert_closed(&mut online, 0x87, WITHIN);
    let mut online = resume(&cluster, 1, &device("online"));
    assert_eq!(online.publish_acknowledged("up", b"", false), Ok(0x87));
    assert_eq!(
        ["online", "offline", "deleted", "kept"].map(|id| is_suspended(&cluster, id)),
        [true, true, true, false]
    );

    publish(&cluster, 0, "cmd", 1, 0..2);

    postgres.query("UPDATE grants SET topic = 'cmd' WHERE name <> 'kept'");
    for id in ["online", "offline"] {
        refreshed(&cluster, &["--client-id", id]);
    }

    let mut offline = resume(&cluster, 0, &device("offline"));

    // The suspended subscriptions have kept their messages.
    publish(&cluster, 0, "cmd", 1, 2..3);
    assert_gets(&mut online, 0..3);
    assert_gets(&mut offline, 0..3);
    assert_only_last_will(&cluster, &mut watcher, &["online", "delayed", "kept"]);

    // Without a refresh, the next login withholds what was queued after the revocation.
    drop(offline);
    cluster.wait_online(&[0], "offline", false, WITHIN);
    postgres.query("UPDATE grants SET topic = 'new' WHERE name = 'offline'");
    publish(&cluster, 0, "cmd", 1, 3..4);
    let mut offline = subscribed(&cluster, 0, &device("offline"), "new", 1);
    publish(&cluster, 0, "new", 1, 4..5);
    assert_gets(&mut offline, 4..5);
}

#[test]
fn revoked_messages_are_withheld_after_an_unsubscribe() {
    let Some(postgres) = Postgres::start("revoked messages", &PostgresOptions::default()) else { return };
    postgres.query(TABLES);

    let cluster = Cluster::start(one_node(configuration(&postgres.address()) + QUERIES));
    let mut clients =
        ["online", "offline"].map(|id| subscribed(&cluster, 0, &device(id).with(&[RECEIVE_MAXIMUM, 0, 1]), "cmd", 1));
    publish(&cluster, 0, "cmd", 1, 0..3);

    let [in_flight, _] = clients.each_mut().map(|client| {
        let first = next_packet(client);
        assert_eq!(client.subscribe_at("new/#", 1), Ok(Vec::new()));
        client.send(&unsubscribe(Version::V5, 9, &["cmd"])).unwrap();
        assert_eq!(next_packet(client).kind(), kind::UNSUBACK);
        first.delivered(Version::V5).unwrap().packet_id.unwrap()
    });

    // This rule allows the filter, but not the topics that it matches.
    postgres.query("UPDATE grants SET topic = 'eq new/#'");
    refreshed(&cluster, &[]);
    publish(&cluster, 0, "new/1", 1, 3..4);
    clients[0].send(&packet(kind::PUBACK << 4, &in_flight.to_be_bytes())).unwrap();
    assert_gets(&mut clients[0], 3..4);
    assert_gets(&mut resume(&cluster, 0, &device("offline")), 3..4);
}

#[test]
fn logins_and_refreshes_move_to_the_next_host() {
    let start = || Postgres::start("logins from several hosts", &PostgresOptions::default());
    let (Some(mut first), Some(mut second)) = (start(), start()) else { return };
    first.query(TABLES);
    second.query(&format!("{TABLES}; DELETE FROM accounts WHERE name = 'deleted'"));

    let hosts = format!("{},{}", first.address(), second.address());
    let cluster = Cluster::start(one_node(configuration(&hosts) + QUERIES));
    let mut deleted = log_in(&cluster, 0, &device("deleted")).unwrap();

    first.pause();
    log_in(&cluster, 0, &device("kept")).unwrap();
    refreshed(&cluster, &["--client-id", "deleted"]);
    assert_closed(&mut deleted, 0x87, WITHIN);

    first.resume();
    second.crash();
    log_in(&cluster, 0, &device("deleted")).unwrap();
}

#[test]
fn while_postgres_fails_logins_are_unavailable_and_devices_stay() {
    let Some(mut postgres) = Postgres::start("login outage", &PostgresOptions::default()) else { return };
    postgres.query(TABLES);

    let more = configuration(&postgres.address()) + QUERIES + "timeout_s = 1\n";
    postgres.stop();

    let cluster = Cluster::start(Options { more, ..Options::beside_others() });
    postgres.restart();

    let mut kept = log_in(&cluster, 1, &device("kept")).unwrap();
    let faults: [[fn(&mut Postgres); 2]; 3] = [
        [Postgres::crash, Postgres::restart],
        [Postgres::pause, Postgres::resume],
        [
            |db| drop(db.query("ALTER TABLE grants RENAME TO gone")),
            |db| drop(db.query("ALTER TABLE gone RENAME TO grants")),
        ],
    ];

    for [fail, repair] in faults {
        fail(&mut postgres);
        assert_unavailable(&cluster, &mut kept);
        repair(&mut postgres);
        log_in(&cluster, 1, &device("online")).unwrap();
    }
}

#[test]
fn decisions_of_an_http_service_reach_connections_sessions_and_wills() {
    let service = HttpTarget::start([127, 0, 0, 1].into());
    service.respond_with(|_| Some(204));

    let more = format!("[auth]\nauthenticators = [\"http\", \"users\"]\n[auth.http]\nurl = \"{}\"\n", service.url());
    let mut cluster = Cluster::start(Options { more, ..Options::beside_others() });
    leave_offline(&cluster, "forgotten");
    restart_third_node(&mut cluster);

    let mut watcher = subscribed(&cluster, 0, &device("kept-watcher"), "wills/#", 1);
    let mut online = subscribed(&cluster, 1, &with_will("online", 0), "cmd", 1);

    for id in ["delayed", "kept"] {
        leave_offline(&cluster, id);
    }

    for status in [404, 429] {
        service.respond_with(move |_| Some(status));
        assert!(refresh(&cluster, &[]).unwrap_err().contains("503"));
    }

    service.respond_with(|_| Some(503));
    assert_unavailable(&cluster, &mut online);

    service.respond_with(|request| {
        let body = String::from_utf8_lossy(&request.body);
        Some(if body.contains("kept") && body.contains("secret") {
            204
        } else if body.contains("online") {
            403
        } else {
            401
        })
    });

    let summary = refreshed(&cluster, &[]);
    assert!(summary.contains("0 changed, 2 revoked, 2 unchanged, 1 deferred"), "{summary}");
    assert_closed(&mut online, 0x87, WITHIN);
    assert_eq!(["online", "delayed", "kept"].map(|id| is_suspended(&cluster, id)), [true, true, false]);

    service.respond_with(|_| Some(204));
    assert!(!is_suspended(&cluster, "forgotten"), "its next login decides on its messages");
    assert_only_last_will(&cluster, &mut watcher, &["forgotten"]);
    assert_only_last_will(&cluster, &mut watcher, &["delayed", "kept"]);
}
