//! A publisher learns whether a message that follows a pattern route has a subscriber.
#![allow(clippy::unwrap_used)]

use super::{
    inbox_patterns::announce_pattern,
    lookups::{FILTER, PUBLISHER_NODE, TOPIC, device_on, start_fleet},
    watches::make_busy,
};
use rollcall_client_admin::ClientAdmin;
use rollcall_contracts::{Account, DataPlane as _, Diagnostics as _, HttpPublisher, Role};
use rollcall_proto::Kind;
use rollcall_test_simulation::script::{Calls, Client, Cluster, Connect, Setup, ensure, passes};
use rollcall_types::{ClientId, Message, MessageId, MessageProperties, QoS};
use std::{net::Ipv4Addr, sync::Arc};

fn matches_over_http(c: &mut Cluster, qos: QoS) -> bool {
    let from = HttpPublisher {
        account: Arc::new(Account::new("api", Role::Client)),
        client_id: ClientId::new("api").unwrap(),
        source: Ipv4Addr::LOCALHOST.into(),
        message_id: MessageId::new(1, 2, 3),
    };

    let properties = MessageProperties::default();
    let message = Message { topic: TOPIC.to_owned(), payload: b"http".to_vec(), qos, retain: false, properties };
    c.call(PUBLISHER_NODE, |member| member.broker.data_plane.clone().publish(from, message)).unwrap().matched
}

/// Checks the HTTP responses, the reason codes and the publisher's diagnostics.
#[track_caller]
fn assert_matched(c: &mut Cluster, publisher: &Client, matched: bool) {
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce] {
        assert_eq!(matches_over_http(c, qos), matched, "HTTP at {qos:?}");
    }

    let ack = publisher.publish(TOPIC, "mqtt", QoS::AtLeastOnce);
    c.until("PUBACK", |_| ack.is_acked());
    assert_eq!(ack.code(), Some(if matched { 0 } else { 0x10 }));

    let id = ClientId::new("backend").unwrap();
    let activity =
        c.call(PUBLISHER_NODE, |member| async move { ClientAdmin::new(&member.broker).client_activity(&id).await });
    assert_eq!(activity.connections[0].1.undelivered.is_empty(), matched, "{activity:?}");
}

#[test]
fn a_clean_session_matches_only_while_it_is_subscribed() {
    passes(Setup::default(), |c| {
        let publisher = start_fleet(c);
        let device = c.connect(4, Connect::clean("sensor"));
        assert_matched(c, &publisher, false);

        c.subscribe(&device, FILTER, QoS::AtLeastOnce);
        assert_matched(c, &publisher, true);

        make_busy(c, &publisher);
        device.disconnect();
        c.until("the connection closes", |_| device.is_closed());
        assert_matched(c, &publisher, false);

        Ok(())
    });
}

#[test]
fn a_persistent_session_matches_only_once_it_is_subscribed() {
    passes(Setup::default(), |c| {
        announce_pattern(c);
        let publisher = start_fleet(c);
        let device = c.connect(4, Connect::persistent("sensor"));
        assert_matched(c, &publisher, false);

        for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
            c.subscribe(&device, FILTER, qos);
            assert_matched(c, &publisher, true);
        }

        device.disconnect();
        c.until("the connection closes", |_| device.is_closed());
        ensure(matches_over_http(c, QoS::AtLeastOnce), "a queued message was reported as unmatched")
    });
}

#[test]
fn another_subscriber_matches_although_the_named_client_does_not() {
    passes(Setup::default(), |c| {
        announce_pattern(c);

        let publisher = start_fleet(c);
        let _device = c.connect(4, Connect::persistent("sensor"));
        for node in [3, PUBLISHER_NODE] {
            let monitor = c.connect(node, Connect::clean("monitor"));
            c.subscribe(&monitor, "devices/#", QoS::AtLeastOnce);
            assert_matched(c, &publisher, true);
        }

        Ok(())
    });
}

#[test]
fn a_qos_0_message_counts_as_matched_if_the_node_does_not_respond() {
    passes(Setup::default(), |c| {
        let _publisher = start_fleet(c);
        let device = device_on(c, 4);
        c.hold(Calls::of(Kind::Stream).from(PUBLISHER_NODE).to(4).replies());
        ensure(matches_over_http(c, QoS::AtMostOnce), "a delivered message was reported as unmatched")?;
        c.expect_payloads(&device, &["http"])
    });
}
