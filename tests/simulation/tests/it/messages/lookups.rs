//! A publisher's node looks up the client that a topic names through a pattern route.

use rollcall_broker::{PublishProgress, SourceIdentity};
use rollcall_contracts::{Account, DataPlane as _, HttpPublisher, PublishAccepted, Role, mutants::Mutant};
use rollcall_proto::Kind;
use rollcall_test_simulation::script::{Calls, Client, Cluster, Connect, Setup, catches, ensure, passes};
use rollcall_types::{ClientId, Message, MessageId, MessageProperties, QoS};
use std::{net::Ipv4Addr, sync::Arc};

pub(super) const FILTER: &str = "devices/sensor/#";
pub(super) const TOPIC: &str = "devices/sensor/cmd";
pub(super) const PUBLISHER_NODE: u64 = 5;
const NO_MATCHING_SUBSCRIBERS: u8 = 0x10;

/// Makes nodes 3 and 4 announce the pattern, and returns a publisher.
pub(super) fn start_fleet(c: &mut Cluster) -> Client {
    for node in [3, 4] {
        c.fold(node, "devices/{id}/#");
    }
    c.connect(PUBLISHER_NODE, Connect::clean("backend"))
}

pub(super) fn device_on(c: &mut Cluster, node: u64) -> Client {
    let device = c.connect(node, Connect::clean("sensor"));
    c.subscribe(&device, FILTER, QoS::AtLeastOnce);
    device
}

pub(super) fn lookups() -> Calls {
    Calls::of(Kind::PresenceRead).from(PUBLISHER_NODE)
}

fn messages_to(node: u64) -> Calls {
    Calls::of(Kind::Stream).to(node).containing(TOPIC)
}

fn message(topic: &str, payload: Vec<u8>, qos: QoS) -> Message {
    Message { topic: topic.to_owned(), payload, qos, retain: false, properties: MessageProperties::default() }
}

#[test]
fn a_client_that_moves_after_a_lookup_gets_what_follows_its_suback() {
    catches(Mutant::LocationCachedWithoutWatch, Setup::default(), |c| {
        let publisher = start_fleet(c);
        let _old = device_on(c, 4);
        let outdated = c.hold(lookups().replies());
        publisher.publish(TOPIC, "before", QoS::AtLeastOnce);
        c.until("the location is read", |c| c.matched(outdated) > 0);

        let moved = device_on(c, 3);
        c.release(outdated);
        c.run(20);
        c.publish(&publisher, TOPIC, "after", QoS::AtLeastOnce);
        c.expect_payloads(&moved, &["after"])
    });
}

#[test]
fn a_node_that_missed_a_takeover_long_ago_still_finds_the_client() {
    catches(Mutant::OldConnectionTrusted, Setup::default(), |c| {
        let publisher = start_fleet(c);
        let revoked = c.connect(PUBLISHER_NODE, Connect::clean("sensor"));

        c.lose(Calls::of(Kind::ReadFeed).from(PUBLISHER_NODE).replies());
        c.lose(Calls::of(Kind::Status).from(PUBLISHER_NODE));
        c.lose(Calls::of(Kind::ClaimEnded).to(PUBLISHER_NODE));
        c.connect(3, Connect::clean("sensor")).disconnect();
        c.run(31_000);

        let device = device_on(c, 4);
        assert!(!revoked.is_closed(), "the former owner learned of the takeover");

        c.publish(&publisher, TOPIC, "after", QoS::AtLeastOnce);
        c.expect_payloads(&device, &["after"])
    });
}

#[test]
fn a_subscription_that_races_a_retained_publish_gets_the_message() {
    catches(Mutant::LookupBeforeRetainedCommit, Setup::default(), |c| {
        let publisher = start_fleet(c);
        let commit = c.hold(Calls::of(Kind::RetainedPropose).from(PUBLISHER_NODE));
        publisher.publish_retained(TOPIC, "state", QoS::AtLeastOnce);
        c.until("the message is proposed", |c| c.matched(commit) > 0);

        let device = device_on(c, 4);
        c.run(100);
        c.release(commit);
        c.expect_payloads(&device, &["state"])
    });
}

#[test]
fn a_will_follows_the_messages_that_wait_for_a_lookup() {
    catches(Mutant::ReleaseBeforeRouting, Setup::default(), |c| {
        let _ = start_fleet(c);
        let device = device_on(c, 4);
        let publisher = c.connect(PUBLISHER_NODE, Connect::clean("fragile").will(TOPIC, "will", QoS::AtMostOnce));
        let slow = c.hold(lookups().replies());

        publisher.publish(TOPIC, "last", QoS::AtMostOnce);
        publisher.abort();
        c.run(200);
        c.release(slow);
        c.expect_payloads(&device, &["last", "will"])
    });
}

#[test]
fn a_publishers_next_connection_does_not_overtake_messages_that_wait_for_a_lookup() {
    catches(Mutant::ReleaseBeforeRouting, Setup::default(), |c| {
        let publisher = start_fleet(c);
        let device = device_on(c, 4);
        let slow = c.hold(lookups().replies());

        publisher.publish(TOPIC, "old", QoS::AtMostOnce);
        publisher.disconnect();
        c.run(20);
        c.connect(4, Connect::clean("backend")).publish(TOPIC, "new", QoS::AtMostOnce);
        c.run(100);
        c.release(slow);
        c.expect_payloads(&device, &["old", "new"])
    });
}

#[test]
fn a_message_without_a_lookup_follows_its_publishers_earlier_messages() {
    catches(Mutant::WaitingMessagesOvertaken, Setup::default(), |c| {
        let publisher = start_fleet(c);
        let device = device_on(c, 4);
        c.subscribe(&device, "all", QoS::AtLeastOnce);

        let other = c.connect(PUBLISHER_NODE, Connect::clean("other"));
        let slow = c.hold(lookups().replies());

        publisher.publish(TOPIC, "first", QoS::ExactlyOnce);
        publisher.publish("all", "second", QoS::ExactlyOnce);
        c.publish(&other, "all", "unrelated", QoS::AtLeastOnce);
        c.release(slow);
        c.expect_payloads(&device, &["unrelated", "first", "second"])
    });
}

#[test]
fn slow_lookups_are_batched_and_send_nothing_to_other_nodes() {
    catches(Mutant::QueuedLookupsSkipped, Setup::default(), |c| {
        let publisher = start_fleet(c);
        let device = device_on(c, 4);
        let reads = c.count(lookups().containing("sensor"));
        let misdirected = c.count(messages_to(3));

        let slow = c.hold(lookups().replies());
        let payloads: Vec<String> = (0..100).map(|number| number.to_string()).collect();
        for payload in &payloads {
            publisher.publish(TOPIC, payload, QoS::AtMostOnce);
            c.run(1);
        }

        c.release(slow);
        c.expect_payloads(&device, &payloads.iter().map(String::as_str).collect::<Vec<_>>())?;
        ensure(c.matched(reads) <= 3, "the lookups were not batched")?;
        ensure(c.matched(misdirected) == 0, "a node without the client received its messages")
    });
}

#[test]
fn a_source_continues_during_lookups_until_16_mib_wait() {
    passes(Setup::default(), |c| {
        start_fleet(c);

        let accepted = c.call(PUBLISHER_NODE, |member| async move {
            let id = ClientId::new("$source/in").unwrap();
            let source = SourceIdentity::new(id, Account::new("source", Role::Client), "kafka".into());
            let large = Arc::new(message(TOPIC, vec![0; 1 << 20], QoS::AtLeastOnce));
            let published = (0..100).map(|_| member.broker.publisher.publish_from_source(&source, &large, None));
            published.take_while(|progress| matches!(progress, PublishProgress::Pending(_))).count()
        });

        ensure(accepted == 16, format!("{accepted} messages were accepted before backpressure"))
    });
}

#[test]
fn messages_go_to_every_announcer_while_lookups_fail() {
    catches(Mutant::FailedLookupMeansOffline, Setup::default(), |c| {
        let publisher = start_fleet(c);
        let device = device_on(c, 4);
        let outage = c.lose(lookups());
        c.publish(&publisher, TOPIC, "first", QoS::AtLeastOnce);

        let second = publisher.publish(TOPIC, "second", QoS::AtLeastOnce);
        c.within(100, "a later message does not wait for the deadline again", |_| second.is_acked())?;
        c.release(outage);
        c.run(1_000);

        let misdirected = c.count(messages_to(3));
        c.publish(&publisher, TOPIC, "third", QoS::AtLeastOnce);
        c.expect_payloads(&device, &["first", "second", "third"])?;
        ensure(c.matched(misdirected) == 0, "lookups did not resume")
    });
}

#[test]
fn mqtt_and_http_publishers_learn_whether_the_client_is_there() {
    passes(Setup::default(), |c| {
        let publisher = start_fleet(c);
        let device = device_on(c, 4);
        let misdirected = c.count(messages_to(3));
        for (topic, matched) in [(TOPIC, true), ("devices/unknown/cmd", false)] {
            for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
                let from = HttpPublisher {
                    account: Arc::new(Account::new("api", Role::Client)),
                    client_id: ClientId::new("api").unwrap(),
                    source: Ipv4Addr::LOCALHOST.into(),
                    message_id: MessageId::new(1, 2, 3),
                };

                let message = message(topic, b"http".to_vec(), qos);
                let response = c.call(PUBLISHER_NODE, |member| member.broker.data_plane.clone().publish(from, message));
                ensure(response == Ok(PublishAccepted { matched }), format!("{topic}: {response:?}"))?;
            }

            let ack = publisher.publish(topic, "mqtt", QoS::AtLeastOnce);
            c.until("PUBACK", |_| ack.is_acked());

            let expected = if matched { 0 } else { NO_MATCHING_SUBSCRIBERS };
            ensure(ack.code() == Some(expected), format!("{topic}: {:?}", ack.code()))?;
        }

        let own_lookups = c.count(Calls::of(Kind::PresenceRead).from(4).containing("sensor"));
        c.publish(&device, TOPIC, "own", QoS::AtLeastOnce);
        ensure(c.matched(own_lookups) == 0, "a local client was looked up")?;
        c.expect_payloads(&device, &["http", "http", "mqtt", "own"])?;
        ensure(c.matched(misdirected) == 0, "a node without the client received its messages")
    });
}

#[test]
fn a_persistent_publisher_that_leaves_during_a_lookup_loses_no_qos_2_message() {
    catches(Mutant::ReleaseBeforeRouting, Setup::default(), |c: &mut Cluster| {
        let _backend = start_fleet(c);
        let device = device_on(c, 4);
        let [orderly, lost] = ["orderly", "lost"].map(|id| c.connect(PUBLISHER_NODE, Connect::persistent(id)));
        let rule = c.hold(lookups().replies());

        for publisher in [&orderly, &lost] {
            publisher.publish(TOPIC, "sent", QoS::ExactlyOnce);
        }

        c.run(20);
        orderly.disconnect();
        lost.abort();
        c.run(400);
        c.release(rule);
        c.expect_payloads(&device, &["sent", "sent"])
    });
}
