//! Subscriptions with a `$where` condition, across nodes.

use super::client::{Client, number_of, payload, reading};
use super::{HOT, IMPLEMENTATION_SPECIFIC_ERROR, add_subscription, api, assert_error, subscriptions};
use crate::common::{ALL, account_connect, json_of};
use crate::inboxes::devices::{WITHIN, persistent};
use rollcall_test_cluster::config::OPERATOR;
use rollcall_test_cluster::mqtt::properties::user;
use rollcall_test_cluster::mqtt::{Publish, Version, user_connect};
use rollcall_test_cluster::{Cluster, Options, deadline};
use serde_json::{Value, json};

const QUEUE_LIMIT: u32 = 20;
/// Conditions do not parse a larger payload.
const JSON_BYTES_MAX: usize = 1 << 20;

fn the_reference_examples_select_their_messages(cluster: &Cluster) {
    let examples: [(&[&str], &[u64]); 8] = [
        (&["clientid = 'sensor-a'"], &[1, 4]),
        (&["topic LIKE 'sensor/%/temp'"], &[1, 2]),
        (&["qos = 2"], &[2, 4]),
        (&[HOT], &[1]),
        (&["payload.temp IS NULL"], &[3]),
        // The last property of a name counts.
        (&["region = 'north'"], &[1]),
        (&["UPPER(region) IN ('SOUTH', 'EAST') OR level >= 5"], &[2, 3]),
        // Only the first `$where` counts.
        (&["qos = 1", "qos = 2"], &[1, 3]),
    ];

    let mut pairs = Vec::new();
    for (index, (conditions, expected)) in examples.into_iter().enumerate() {
        pairs.push((Client::pair(cluster, &format!("example-{index}"), "sensor/#", conditions), expected));
    }

    let mut remote = Client::clean(cluster, 0, "sensor-a");
    let mut local = Client::clean(cluster, 2, "sensor-b");
    remote.publish(reading("sensor/a/temp", 1, 35).with(&user("region", "north")));

    let regions = [user("region", "north"), user("region", "south")].concat();
    local.publish(reading("sensor/b/temp", 2, 20).at(2, 1).with(&regions));
    local.publish(Publish::new("sensor/b/humidity", r#"{"number":3}"#).at(1, 1).with(&user("level", "10")));
    remote.publish(reading("sensor/a/humidity", 4, 30).at(2, 1));

    for (pair, expected) in pairs {
        for mut subscriber in pair {
            subscriber.assert_receives(expected);
        }
    }
}

fn an_invalid_condition_is_rejected_with_its_position_and_the_listed_one_remains(cluster: &Cluster) {
    let [mut connected, offline] = Client::pair(cluster, "listed", "listed", &[HOT]);
    let (code, reason) = connected.try_subscribe("listed", 1, &["qos == 1"]);
    assert!(code == IMPLEMENTATION_SPECIFIC_ERROR && reason.contains("position 5"), "{code:#x} {reason}");

    offline.disconnect();
    for id in ["listed-clean", "listed-persistent"] {
        for invalid in ["qos == 1", "1=1 \0"] {
            let subscription = json!({"filter": "listed", "qos": 1, "where": invalid});
            assert_error(&add_subscription(cluster, 0, id, &subscription), 422, "position 5");
        }

        for place in ALL {
            assert_eq!(subscriptions(cluster, place, id)["listed"]["where"], HOT, "{id}");
        }
    }
}

fn a_condition_applies_to_retained_messages(cluster: &Cluster) {
    let mut publisher = Client::clean(cluster, 0, "retainer");
    for number in 0..6 {
        let temp = if number % 3 == 1 { 40 } else { 10 };
        publisher.publish(reading(&format!("state/{number}"), number, temp).retained());
    }

    for mut subscriber in Client::pair(cluster, "retained", "state/#", &[HOT]) {
        subscriber.assert_receives(&[1, 4]);
    }
}

fn a_condition_reads_the_payload_and_the_client_id_of_a_will(cluster: &Cluster) {
    let condition = ["clientid = 'fragile' AND payload.temp > 30"];
    let plain = Client::pair(cluster, "wills", "wills", &condition);
    let member = Client::persistent(cluster, 1, "wills-member").subscribed("$share/g/wills", 1, &condition);

    // The wills of one client id arrive in order, so the unwanted one would come first.
    for (number, temp) in [(1, 10), (2, 40)] {
        let connect = user_connect(Version::V5, "fragile").will("wills", &payload(number, temp), 1, false);
        drop(Client::connect(cluster, 0, &connect));
        cluster.wait_online(&[0], "fragile", false, WITHIN);
    }

    for mut subscriber in plain.into_iter().chain([member]) {
        subscriber.assert_receives(&[2]);
    }
}

fn a_condition_selects_client_events(cluster: &Cluster) {
    let condition = ["payload.clientid = 'watched' AND payload.event = 'client.disconnected'"];
    let watchers = [
        account_connect(OPERATOR, Version::V5, "events-clean"),
        persistent(Version::V5, "events-persistent").account(Some(OPERATOR.0), Some(OPERATOR.1)),
    ];
    let watchers = watchers.map(|connect| Client::connect(cluster, 2, &connect).subscribed("$events/#", 1, &condition));

    for id in ["ignored", "watched"] {
        Client::clean(cluster, 0, id).subscribed("unused", 0, &[]).disconnect();
    }

    for mut watcher in watchers {
        let parse = |message: &Publish| serde_json::from_slice::<Value>(&message.payload).unwrap();
        let events: Vec<_> = watcher.take(1).iter().map(parse).collect();
        let events: Vec<_> = events.iter().map(|event| (event["clientid"].as_str(), event["event"].as_str())).collect();
        assert_eq!(events, [(Some("watched"), Some("client.disconnected"))], "{}", watcher.id);
    }
}

fn members_share_messages_only_if_their_conditions_are_equal(cluster: &Cluster) {
    let filter = "$share/g/jobs";
    let mut hot = Client::pair(cluster, "hot", filter, &[HOT]);
    let mut cold = Client::clean(cluster, 0, "cold").subscribed(filter, 1, &["payload.temp <= 30"]);
    let mut all = Client::persistent(cluster, 1, "all").subscribed(filter, 1, &[]);

    let mut publisher = Client::clean(cluster, 0, "dispatcher");
    for (number, temp) in [(1, 40), (2, 10), (3, 40), (4, 40), (5, 10), (6, 40)] {
        publisher.publish(reading("jobs", number, temp));
    }

    cold.assert_receives(&[2, 5]);
    all.assert_receives(&[1, 2, 3, 4, 5, 6]);

    let mut shared: Vec<_> = hot.iter_mut().flat_map(|member| member.take(0)).map(|one| number_of(&one)).collect();
    shared.sort_unstable();
    assert_eq!(shared, [1, 3, 4, 6]);
}

fn a_new_member_first_changes_a_shared_condition_without_loss(cluster: &Cluster) {
    let filter = "$share/change/orders";
    Client::persistent(cluster, 1, "old-member").subscribed(filter, 1, &[HOT]).disconnect();

    let mut publisher = Client::clean(cluster, 0, "orderer");
    publisher.publish(reading("orders", 1, 35));

    let mut new = Client::persistent(cluster, 2, "new-member").subscribed(filter, 1, &["payload.temp > 20"]);
    publisher.publish(reading("orders", 2, 35));
    publisher.publish(reading("orders", 3, 25));

    let mut old = Client::persistent(cluster, 1, "old-member");
    old.assert_receives(&[1, 2]);

    publisher.publish(reading("orders", 4, 35));
    old.disconnect();
    Client::clean(cluster, 1, "old-member").disconnect();
    publisher.publish(reading("orders", 5, 35));
    new.assert_receives(&[2, 3, 4, 5]);
}

fn the_property_name_ignores_letter_case_and_spaces(cluster: &Cluster) {
    let mut subscriber = Client::clean(cluster, 0, "shouting");
    subscriber.where_property = " $WHERE ";
    let mut subscriber = subscriber.subscribed("shout", 1, &[HOT]);
    subscriber.publish(reading("shout", 1, 10));
    subscriber.publish(reading("shout", 2, 40));
    subscriber.assert_receives(&[2]);
}

fn binary_huge_and_deeply_nested_payloads_are_acknowledged_and_do_not_pass(cluster: &Cluster) {
    let subscribers = Client::pair(cluster, "payloads", "payloads", &[HOT]);
    let mut publisher = Client::clean(cluster, 0, "odd-payloads");
    let hot_with = |value: String| format!(r#"{{"temp":40,"more":{value}}}"#).into_bytes();
    for bytes in [
        Vec::new(),
        (0..=255).collect(),
        hot_with(format!(r#""{}""#, "x".repeat(JSON_BYTES_MAX))),
        hot_with("[".repeat(50_000) + &"]".repeat(50_000)),
    ] {
        publisher.publish(Publish::new("payloads", bytes).at(1, 1));
    }

    publisher.publish(reading("payloads", 1, 40));
    for mut subscriber in subscribers {
        // The payload that is too large to be read may satisfy the condition.
        let sizes = Vec::from_iter(subscriber.take(2).iter().map(|message| message.payload.len()));
        assert!(matches!(sizes[..], [large, small] if large > JSON_BYTES_MAX && small < 100), "{sizes:?}");
    }
}

fn a_persistent_condition_survives_a_kill_and_unwanted_messages_never_enter_the_queue(cluster: &mut Cluster) {
    let _connected = Client::persistent(cluster, 0, "survivor").subscribed("boiler", 2, &[HOT]);
    cluster.nodes[0].kill();
    cluster.wait_online(&[1, 2], "survivor", false, WITHIN);

    let mut publishers =
        [Client::clean(cluster, 1, "boiler-clean"), Client::persistent(cluster, 2, "boiler-persistent")];
    let mut wanted = 0;
    for publisher in &mut publishers {
        for qos in [1, 2] {
            for _ in 0..=QUEUE_LIMIT {
                publisher.publish(reading("boiler", 0, 10).at(qos, 1));
            }
            wanted += 1;
            publisher.publish(reading("boiler", wanted, 40).at(qos, 1));
        }
    }

    // A QoS 2 message from a persistent publisher may reach the inbox after its acknowledgement.
    deadline::until("the queue holds exactly the wanted messages", WITHIN, || {
        let session = json_of(&api(cluster, 1, "GET", "sessions/survivor", &Value::Null));
        let is_exact = session["queued_messages"] == wanted && session["dropped_messages"] == 0;
        if is_exact { Ok(()) } else { Err(session.to_string()) }
    });

    cluster.start_all();
    let mut restarted = Client::clean(cluster, 0, "boiler-restarted");
    restarted.publish(reading("boiler", 0, 10));
    restarted.publish(reading("boiler", 5, 40));
    Client::persistent(cluster, 0, "survivor").assert_receives(&[1, 2, 3, 4, 5]);
}

#[test]
fn subscribers_receive_only_the_messages_that_pass_their_conditions() {
    let limits =
        &[("client_queue_messages", QUEUE_LIMIT), ("packet_bytes_max", 2 << 20), ("payload_bytes_max", 2 << 20)];
    let mut cluster = Cluster::start(Options { limits, ..Options::beside_others() });
    the_reference_examples_select_their_messages(&cluster);
    a_condition_applies_to_retained_messages(&cluster);
    a_condition_reads_the_payload_and_the_client_id_of_a_will(&cluster);
    a_condition_selects_client_events(&cluster);

    members_share_messages_only_if_their_conditions_are_equal(&cluster);
    a_new_member_first_changes_a_shared_condition_without_loss(&cluster);
    the_property_name_ignores_letter_case_and_spaces(&cluster);
    binary_huge_and_deeply_nested_payloads_are_acknowledged_and_do_not_pass(&cluster);
    an_invalid_condition_is_rejected_with_its_position_and_the_listed_one_remains(&cluster);
    a_persistent_condition_survives_a_kill_and_unwanted_messages_never_enter_the_queue(&mut cluster);
}
