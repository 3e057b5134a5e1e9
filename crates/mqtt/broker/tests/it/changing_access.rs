//! Users, policies and block rules change while clients are connected, or away.

use crate::world::{World, message_at, now, requested, topics};
use rollcall_cluster::{BlockKind, BlockRule};
use rollcall_session::{CloseReason, ConnectRequest, PublishOutcome, ReasonCode, SubscribeResult};
use rollcall_types::{Message, QoS, Will};
use std::sync::atomic::Ordering;

fn forbid(world: &World, topic: &str) {
    world.admission.forbid(Some(topic));
}

#[tokio::test]
async fn a_denied_subscription_is_suspended_until_it_is_allowed_again() {
    let world = World::default();
    let reader = world.connect("r").await;
    let writer = world.connect("w").await;

    for filter in ["t", "u", "$share/g/t"] {
        world.subscribe_at(&reader, filter, QoS::AtMostOnce);
    }

    let reliable = world.connect("reliable").await;
    world.subscribe_at(&reliable, "t", QoS::AtLeastOnce);

    forbid(&world, "t");
    world.broker.access.recheck_all().await;
    assert_eq!(reader.connection().close_reason(), None, "it stays connected");
    assert_eq!(reliable.connection().close_reason(), Some(CloseReason::NotAuthorized), "it must learn of its gap");
    drop(reliable);

    for topic in ["t", "u"] {
        let verdict = world.publish(writer.connection(), &message_at(topic, QoS::AtMostOnce));
        let expected =
            if topic == "t" { PublishOutcome::NotAuthorized } else { PublishOutcome::Accepted { matched: true } };
        assert_eq!(verdict, expected, "{topic}");
    }
    assert_eq!(topics(reader.connection()), ["u"]);

    let refused = now(world.broker.subscriber.subscribe(reader.connection(), None, &[], &[(requested("t"), None)]));
    assert_eq!(refused, [SubscribeResult::Refused(ReasonCode::NotAuthorized)]);

    // Publishing is allowed again, but the subscriptions have not been checked yet.
    forbid(&world, "other");

    let publish = || world.publish(writer.connection(), &message_at("t", QoS::AtMostOnce));
    assert_eq!(publish(), PublishOutcome::Accepted { matched: false });

    world.broker.access.recheck_all().await;
    publish();
    assert_eq!(topics(reader.connection()), ["t", "t"]);
}

#[tokio::test]
async fn a_client_that_loses_connect_permission_is_disconnected() {
    let world = World::default();
    let held = world.connect("a").await;
    world.broker.access.recheck_all().await;
    assert_eq!(held.connection().close_reason(), None);

    world.admission.denied.store(true, Ordering::SeqCst);
    world.broker.access.recheck_all().await;
    assert_eq!(held.connection().close_reason(), Some(CloseReason::NotAuthorized));
    assert!(!held.connection().may_send(), "nothing but the close");
}

#[tokio::test]
async fn the_connections_of_a_deleted_user_are_closed_and_its_sessions_end() {
    let world = World::default();
    let held = world.connect("a").await;
    let writer = world.connect("w").await;

    world.subscribe_at(&held, "t", QoS::AtLeastOnce);
    *world.admission.deleted.lock().unwrap() = Some("user0".to_owned());
    world.broker.access.recheck_all().await;
    assert_eq!(held.connection().close_reason(), Some(CloseReason::NotAuthorized));

    let mut freed: Vec<_> = world
        .store
        .session_expiries
        .lock()
        .unwrap()
        .iter()
        .map(|(id, _, expiry_s)| (id.to_string(), *expiry_s))
        .collect();

    freed.sort();
    assert_eq!(freed, ["a", "w"].map(|id| (id.to_owned(), 0)));

    let verdict = world.publish(writer.connection(), &message_at("t", QoS::AtMostOnce));
    assert_eq!(verdict, PublishOutcome::Accepted { matched: false });
}

#[tokio::test]
async fn a_due_will_is_checked_again_unless_this_node_has_older_rules_or_it_has_no_owner() {
    let world = World::default();
    world.admission.version.store(5, Ordering::SeqCst);

    let given = Will { message: Message::clone(&message_at("t", QoS::AtLeastOnce)), delay_s: 0 };
    let request = ConnectRequest { will: Some(given.clone()), ..crate::world::request("a") };
    let _held = world.broker.connector.connect(request, crate::world::peer()).await.unwrap();
    let claim = world.store.asked.lock().unwrap().pop().unwrap();
    let published = |will: &Will| world.broker.wills.message_if_authorized(&claim.client_id, will);
    let stored = claim.will.as_ref().unwrap();
    assert_eq!(published(stored).as_ref(), Some(&given.message));

    forbid(&world, "t");
    assert_eq!(published(stored), None);
    assert_eq!(published(&given).as_ref(), Some(&given.message), "stored by an earlier release");

    world.admission.version.store(4, Ordering::SeqCst);
    assert_eq!(published(stored), Some(given.message), "this node lags");
}

#[tokio::test]
async fn a_new_block_rule_rechecks_only_the_connections_that_it_matches() {
    for (kind, include, closed) in [
        (BlockKind::ClientId, "car", [true, false]),
        (BlockKind::ClientId, "v?n", [false, true]),
        (BlockKind::Username, "car", [false, false]),
        (BlockKind::Username, "user0", [true, true]),
        (BlockKind::Address, "10.0.0.0/8", [true, true]),
    ] {
        let world = World::default();
        let clients = [world.connect("car").await, world.connect("van").await];
        world.admission.denied.store(true, Ordering::SeqCst);

        let (name, excludes, expires_at, remark) = Default::default();
        let rule = BlockRule { name, kind, include: include.to_owned(), excludes, expires_at, remark };
        world.broker.access.recheck_blocked(&rule).await;
        assert_eq!(clients.map(|client| client.connection().is_closing()), closed, "{rule:?}");
    }
}
