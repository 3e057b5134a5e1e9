//! VerneMQ's modifiers rewrite messages, wills and subscriptions.

use super::{NOT_AUTHORIZED, configuration, log_in, one_node, refresh};
use crate::common::{assert_hears, next_message};
use crate::inboxes::devices::{WITHIN, next_packet, persistent, subscribed};
use rollcall_test_cluster::mqtt::{Version, subscribe, user_connect};
use rollcall_test_cluster::{Cluster, deadline};
use rollcall_test_servers::{Postgres, PostgresOptions};
use std::collections::BTreeSet;

const TABLE: &str = r#"CREATE TABLE vmq_auth_acl AS
    SELECT '' AS mountpoint, 'car' AS client_id, 'ada' AS username, md5('secret') AS password,
    '[{"pattern": "up/same"}, {"pattern": "up/+", "modifiers": {"topic": "up/new/1", "payload": "new", "qos": 1}}]' AS publish_acl,
    '[{"pattern": "old/%c", "modifiers": [["down/1", 1], ["down/2", 1]]}]'::jsonb AS subscribe_acl"#;

#[test]
fn modifiers_rewrite_messages_wills_and_subscriptions() {
    let Some(postgres) = Postgres::start("modifiers", &PostgresOptions::default()) else { return };
    postgres.query(TABLE);

    let cluster = Cluster::start(one_node(configuration(&postgres.address()) + "layout = 'vernemq'\n"));
    let mut backend = subscribed(&cluster, 0, &user_connect(Version::V5, "backend"), "up/#", 2);
    let connect = persistent(Version::V5, "car").account(Some("ada"), Some("secret")).will("up/will", "gone", 0, false);
    let mut car = log_in(&cluster, 0, &connect).unwrap();
    for qos in 0..=2 {
        car.send_publish("up/old", b"old", qos, 1).unwrap();
        let mut waiting = BTreeSet::from_iter((qos > 0).then_some(1));
        while !waiting.is_empty() {
            let packet = next_packet(&mut car);
            car.settle(&packet, &mut waiting);
        }

        let message = next_message(&mut backend, WITHIN);
        assert_eq!((message.topic.as_str(), message.payload.as_slice(), message.qos), ("up/new/1", &b"new"[..], 1));
    }

    car.publish("up/same", b"old").unwrap();
    assert_hears(&mut backend, "up/same", b"old", WITHIN);
    assert_eq!(car.publish_acknowledged("up/new/1", b"new", false), Ok(NOT_AUTHORIZED));

    for topic in ["old/car", "down/2"] {
        backend.publish_acknowledged(topic, b"retained", true).unwrap();
    }
    car.send(&subscribe(Version::V5, 1, &[("old/car", 1), ("other", 1)])).unwrap();
    let suback = next_packet(&mut car).body;
    assert_eq!(suback[3 + usize::from(suback[2])..], [1, NOT_AUTHORIZED], "the codes after the properties");
    assert_hears(&mut car, "down/2", b"retained", WITHIN);

    // The refresh checks the rewritten subscriptions and will again.
    postgres.query(r#"UPDATE vmq_auth_acl SET subscribe_acl = subscribe_acl || '{"pattern": "other"}'"#);
    deadline::until("the refresh succeeds", WITHIN, || refresh(&cluster, &[]));
    for topic in ["old/car", "down/1"] {
        backend.publish_acknowledged(topic, b"live", false).unwrap();
    }
    assert_hears(&mut car, "down/1", b"live", WITHIN);
    drop(car);
    assert_hears(&mut backend, "up/new/1", b"new", WITHIN);
}
