//! What users of Mosquitto rely on: anonymous clients, filtering at delivery, queued QoS 0 and `$SYS`.

use crate::common::{ALL, account_connect, assert_hears, call, next_message, next_text, parsed, total};
use crate::inboxes::devices::{WITHIN, arrive, persistent, resume, subscribed};
use rollcall_test_cluster::config::{ADMIN, OPERATOR};
use rollcall_test_cluster::mqtt::{Connect, Connection, Refused, Version, user_connect};
use rollcall_test_cluster::{Cluster, Options, deadline};
use serde_json::{Value, json};

const NOT_AUTHORIZED: u8 = 0x87;

fn cluster(variables: &'static [(&'static str, &'static str)]) -> Cluster {
    Cluster::start(Options { variables, ..Options::beside_others() })
}

fn put_policy(cluster: &Cluster, name: &str, policy: &Value) {
    deadline::until("the policy is stored", WITHIN, || {
        let response = call(cluster, (0, ADMIN), "PUT", &format!("policies/{name}"), policy);
        if response.status == 201 { Ok(()) } else { Err(response.text()) }
    });
}

/// A policy for anonymous clients is accepted only under stored format 7.
fn wait_for_format_7(cluster: &Cluster) {
    put_policy(cluster, "format-7", &json!({"effect": "deny", "actions": ["pub"], "username": "${Anonymous}"}));
}

#[test]
fn anonymous_clients_get_only_what_their_own_policies_allow() {
    let on = &[("ROLLCALL_AUTH__ANONYMOUS", "true"), ("ROLLCALL_AUTH__ANONYMOUS_OUTSIDE_LOOPBACK", "true")];
    let cluster = cluster(on);
    let guest = Connect::new(Version::V5, "guest");
    assert!(std::fs::read_to_string(cluster.nodes[0].log()).unwrap().contains("anonymous_outside_loopback is set"));
    let refused = Connection::connect(cluster.nodes[1].addresses.mqtt, &guest).err();
    assert_eq!(refused, Some(Refused::Code(NOT_AUTHORIZED)));

    let policy = json!({"effect": "allow", "actions": ["connect", "sub"], "resources": ["public/#"], "username": "${Anonymous}"});
    put_policy(&cluster, "guests", &policy);
    let mut guest = subscribed(&cluster, 1, &guest, "public/#", 0);
    assert!(guest.subscribe("private").unwrap_err().contains("135"));
    assert_eq!(guest.publish_acknowledged("public/a", b"x", false), Ok(NOT_AUTHORIZED));
    assert_eq!(cluster.connect(2, "writer").publish_acknowledged("public/a", b"news", false), Ok(0));
    assert_hears(&mut guest, "public/a", b"news", WITHIN);
    assert_eq!(cluster.request(1, "GET", "/client-id/guest/status", &[]).unwrap().status, 401);
}

#[test]
fn a_wide_subscription_receives_only_permitted_messages_live_retained_and_queued() {
    let cluster = cluster(&[("ROLLCALL_AUTH__FILTER_AT_DELIVERY", "true")]);
    wait_for_format_7(&cluster);
    put_policy(&cluster, "secret", &json!({"effect": "deny", "actions": ["sub"], "resources": ["a/secret"]}));
    assert_eq!(call(&cluster, (0, ADMIN), "PUT", "policies/secret/place", &json!({"place": 0})).status, 204);

    let mut writer = cluster.connect(2, "writer");
    deadline::until("every node denies the topic", WITHIN, || {
        let is_denied = |place| cluster.connect(place, "probe").subscribe("$share/g/a/#").is_err();
        ALL.into_iter().all(is_denied).then_some(()).ok_or_else(|| "a shared subscription is granted".to_owned())
    });

    let mut publish = |payload: &[u8], retain| {
        for topic in ["a/secret", "a/open"] {
            assert_eq!(writer.publish_acknowledged(topic, payload, retain).unwrap() & 0x80, 0);
        }
    };
    publish(b"retained", true);

    let device = persistent(Version::V5, "device");
    let mut reader = subscribed(&cluster, 0, &device, "a/#", 1);
    assert_hears(&mut reader, "a/open", b"retained", WITHIN);

    publish(b"live", false);
    assert_hears(&mut reader, "a/open", b"live", WITHIN);

    reader.disconnect().unwrap();
    publish(b"queued", false);
    assert_hears(&mut resume(&cluster, 1, &device), "a/open", b"queued", WITHIN);
    assert_eq!(total(&cluster, 1, "rollcall_messages_dropped_total", "filtered"), 1.0);
}

#[test]
fn qos_0_messages_wait_for_an_offline_session_and_arrive_as_qos_0() {
    let cluster = cluster(&[("ROLLCALL_LIMITS__QUEUE_QOS0", "true")]);
    let device = persistent(Version::V311, "sleepy");
    subscribed(&cluster, 0, &device, "t", 0).disconnect().unwrap();
    let mut writer = cluster.connect(1, "writer");
    let queued =
        || parsed(&call(&cluster, (2, OPERATOR), "GET", "sessions/sleepy", &Value::Null))["queued_messages"].clone();
    deadline::until("the publisher's node knows that the client is offline", WITHIN, || {
        writer.publish("t", b"probe")?;
        if queued() == 0 { Err("nothing is queued".to_owned()) } else { Ok(()) }
    });
    writer.publish("t", b"first").unwrap();
    // The acknowledgement also shows that the earlier messages are committed.
    assert_eq!(writer.publish_acknowledged("t", b"second", false), Ok(0));

    let mut reader = resume(&cluster, 2, &device);
    let messages = std::iter::repeat_with(|| next_message(&mut reader, WITHIN));
    let received: Vec<_> =
        messages.filter(|one| one.payload != b"probe").take(2).map(|one| (one.payload, one.qos)).collect();
    assert_eq!(received, [(b"first".to_vec(), 0), (b"second".to_vec(), 0)]);
}

#[test]
fn system_topics_count_bytes_and_retained_messages() {
    let cluster = cluster(&[]);
    let (mut writer, _) = arrive(&cluster, 0, &user_connect(Version::V311, "writer"));
    assert_eq!(writer.publish_acknowledged("t", &[0; 1000], true), Ok(0));

    let value = |place, name: &str| -> u64 {
        let exporter = account_connect(OPERATOR, Version::V5, "exporter");
        next_text(&mut subscribed(&cluster, place, &exporter, &format!("$SYS/broker/{name}"), 0), WITHIN)
            .parse()
            .unwrap()
    };
    assert!(value(0, "bytes/sent") >= 8, "at least the writer's CONNACK and PUBACK");
    assert_eq!((value(0, "publish/bytes/received"), value(0, "publish/messages/received")), (1000, 1));
    assert!((1001..2000).contains(&value(0, "bytes/received")));

    deadline::until("the nodes' counts add up", WITHIN, || {
        let counts = ALL.map(|place| value(place, "retained messages/count"));
        if counts.iter().sum::<u64>() == 1 { Ok(()) } else { Err(format!("{counts:?}")) }
    });
}
