//! Messages: who gets them, how often, and who pays.

pub(crate) mod announcing;
pub(crate) mod batches;
pub(crate) mod cached_permissions;
pub(crate) mod data_plane;
pub(crate) mod events;
pub(crate) mod exports;
pub(crate) mod filtering;
pub(crate) mod folding;
pub(crate) mod inbox_group;
pub(crate) mod inboxes;
pub(crate) mod losses;
pub(crate) mod point_to_point;
pub(crate) mod queued_qos_0;
pub(crate) mod repeated_subscriptions;
pub(crate) mod republished;
pub(crate) mod retained;
pub(crate) mod sharing;
pub(crate) mod slow_consumers;
pub(crate) mod subscription_changes;
pub(crate) mod suspensions;
pub(crate) mod system_topics;

use crate::world::{World, deliveries, id, message, message_at, now, requested, topics};
use rollcall_broker::BrokerConfig;
use rollcall_contracts::{ClaimEndListener, ClaimEndReason, DeliveryTarget};
use rollcall_session::{PublishOutcome, ReasonCode, RequestedSubscription, SubscribeResult, UnsubscribeResult};
use rollcall_types::{DisconnectReason, QoS};
use std::{num::NonZeroU32, sync::atomic::Ordering};

#[tokio::test]
async fn a_message_reaches_each_matching_session_once_and_every_other_node() {
    let world = World::default();
    let a = world.connect("a").await;
    let b = world.connect("b").await;
    let c = world.connect("c").await;

    world.subscribe(&a, "t/+");
    world.subscribe(&a, "t/#");
    world.subscribe(&b, "t/1");
    world.subscribe(&c, "other");

    let verdict = world.publish(c.connection(), &message("t/1"));
    assert_eq!(verdict, PublishOutcome::Accepted { matched: true });
    assert_eq!(topics(a.connection()), ["t/1"], "two filters, one message");
    assert_eq!(topics(b.connection()), ["t/1"]);
    assert_eq!(topics(c.connection()), [""; 0]);
    assert_eq!(world.peers.published.lock().unwrap().len(), 1);

    let nobody = world.publish(c.connection(), &message("nobody"));
    assert_eq!(nobody, PublishOutcome::Accepted { matched: false });
}

#[tokio::test]
async fn a_forwarded_message_is_delivered_locally_and_not_forwarded_again() {
    let world = World::default();
    let a = world.connect("a").await;
    world.subscribe(&a, "t");
    world.broker.delivery.deliver_local(message("t"));
    assert_eq!(topics(a.connection()), ["t"]);
    assert!(world.peers.published.lock().unwrap().is_empty());
}

#[tokio::test]
async fn subscription_identifiers_of_all_matching_filters_come_with_the_one_message() {
    let world = World::default();
    let a = world.connect("a").await;
    for (filter, number) in [("t", 1), ("#", 2), ("x", 3)] {
        world.broker.subscriber.subscribe(a.connection(), NonZeroU32::new(number), &[], &[(requested(filter), None)]);
    }

    world.broker.delivery.deliver_local(message("t"));
    let got = deliveries(a.connection());
    let mut ids: Vec<u32> = got[0].subscription_ids.iter().map(|id| id.get()).collect();
    ids.sort_unstable();
    assert_eq!((got.len(), ids), (1, vec![1, 2]));
}

#[tokio::test]
async fn no_local_suppresses_only_the_clients_own_messages() {
    let world = World::default();
    let a = world.connect("a").await;
    let b = world.connect("b").await;
    let quiet = RequestedSubscription { no_local: true, ..requested("t") };
    world.broker.subscriber.subscribe(a.connection(), None, &[], &[(quiet, None)]);

    let own = world.publish(a.connection(), &message("t"));
    assert_eq!(topics(a.connection()), [""; 0]);
    assert_eq!(own, PublishOutcome::Accepted { matched: true }, "its subscription matched");

    world.publish(b.connection(), &message("t"));
    assert_eq!(topics(a.connection()), ["t"]);
}

#[tokio::test]
async fn messages_beyond_a_full_queue_are_dropped_and_the_rest_keeps_its_order() {
    let world = World::new(BrokerConfig { client_queue_messages: 3, ..BrokerConfig::default() });
    let a = world.connect("a").await;
    world.subscribe(&a, "#");

    for number in 0..5 {
        world.broker.delivery.deliver_local(message(&number.to_string()));
    }
    assert_eq!(topics(a.connection()), ["0", "1", "2"]);

    world.broker.delivery.deliver_local(message("5"));
    assert_eq!(topics(a.connection()), ["5"]);
}

#[tokio::test]
async fn only_the_broker_publishes_under_its_own_topics() {
    let world = World::default();
    let a = world.connect("a").await;
    world.subscribe(&a, "$events/#");

    for topic in ["$events/client_connected", "$SYS/x", "forbidden/x"] {
        let verdict = world.publish(a.connection(), &message(topic));
        assert_eq!(verdict, PublishOutcome::NotAuthorized, "{topic}");
    }

    assert_eq!(topics(a.connection()), [""; 0]);
    assert!(world.peers.published.lock().unwrap().is_empty());

    world.broker.delivery.deliver_local(message("$events/client_connected"));
    assert_eq!(topics(a.connection()), ["$events/client_connected"]);
}

#[tokio::test]
async fn publishes_and_deliveries_are_charged_and_stop_over_quota() {
    let world = World::default();
    let a = world.connect("a").await;
    let b = world.connect("b").await;

    world.subscribe(&a, "t");
    world.subscribe(&b, "t");
    world.publish(a.connection(), &message("t"));
    assert_eq!(world.admission.charged.load(Ordering::SeqCst), 3, "one in, two out");
    assert_eq!((topics(a.connection()).len(), topics(b.connection()).len()), (1, 1));

    world.admission.over_quota.store(true, Ordering::SeqCst);
    let verdict = world.publish(a.connection(), &message("t"));
    assert_eq!(verdict, PublishOutcome::OverQuota { retry_after_ms: 1_000 });

    world.broker.delivery.deliver_local(message("t"));
    assert_eq!((topics(a.connection()).len(), topics(b.connection()).len()), (0, 0));
    assert_eq!(world.peers.published.lock().unwrap().len(), 1);

    // Somebody was promised this one, wherever it was published: it is owed.
    world.subscribe_at(&b, "t", QoS::AtLeastOnce);
    world.broker.delivery.deliver_local(message_at("t", QoS::AtLeastOnce));
    assert_eq!((topics(a.connection()).len(), topics(b.connection()).len()), (0, 1));
    assert_eq!(world.admission.charged.load(Ordering::SeqCst), 4);
}

#[tokio::test]
async fn subscriptions_are_answered_one_by_one() {
    let world = World::new(BrokerConfig { client_filters: 2, ..BrokerConfig::default() });
    let a = world.connect("a").await;
    let filters = vec![
        (requested("a"), None),
        (requested("forbidden"), None),
        (requested("$share/g/forbidden"), None),
        (requested("long"), Some(ReasonCode::TopicFilterInvalid)),
        (requested("b"), None),
        (requested("c"), None),
        (requested("a"), None),
    ];

    let refused = SubscribeResult::Refused;
    let granted = |is_new| SubscribeResult::Granted { qos: QoS::AtMostOnce, is_new };
    assert_eq!(
        now(world.broker.subscriber.subscribe(a.connection(), None, &[], &filters)),
        vec![
            granted(true),
            refused(ReasonCode::NotAuthorized),
            refused(ReasonCode::NotAuthorized),
            refused(ReasonCode::TopicFilterInvalid),
            granted(true),
            refused(ReasonCode::QuotaExceeded),
            granted(false),
        ]
    );

    let existed = world.broker.subscriber.unsubscribe(a.connection(), &["a".into(), "zzz".into()], &[]);
    assert_eq!(existed, Ok(vec![UnsubscribeResult::Removed, UnsubscribeResult::NotSubscribed]));

    world.broker.delivery.deliver_local(message("a"));
    assert_eq!(topics(a.connection()), [""; 0]);
}

#[tokio::test]
async fn an_ended_connection_gets_no_message() {
    let world = World::default();
    let a = world.connect("a").await;
    world.subscribe(&a, "t");
    world.broker.delivery.deliver_local(message("t"));
    world.broker.connections.claim_ended(&id("a"), a.connection().epoch(), ClaimEndReason::Takeover);
    world.broker.delivery.deliver_local(message("t"));
    assert_eq!(topics(a.connection()), [""; 0], "the order to end comes first, again and again");

    let connection = a.connection().clone();
    a.release(DisconnectReason::Takeovered);

    let other = world.connect("b").await;
    let verdict = world.publish(other.connection(), &message("t"));
    assert_eq!(verdict, PublishOutcome::Accepted { matched: false }, "its subscriptions are gone");
    assert!(!connection.may_send());
}

#[tokio::test]
async fn one_filter_can_be_refused_for_outside_test_suites() {
    let refused_filter = Some("test/nosubscribe");
    let world = World::new(BrokerConfig { refused_filter, ..BrokerConfig::default() });
    let a = world.connect("a").await;
    let filters = ["test/nosubscribe", "test/nosubscribe/x"].map(|filter| (requested(filter), None));
    let answers = now(world.broker.subscriber.subscribe(a.connection(), None, &[], &filters));
    let granted = SubscribeResult::Granted { qos: QoS::AtMostOnce, is_new: true };
    assert_eq!(answers, [SubscribeResult::Refused(ReasonCode::UnspecifiedError), granted]);
}
