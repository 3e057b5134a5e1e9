//! Messages for one client, with no subscription.

use crate::{
    fakes::FakeOwners,
    world::{World, deliveries, id, message, message_at, status},
};
use rollcall_broker::Extensions;
use rollcall_contracts::{CallError, StatusError};
use rollcall_session::PublishOutcome;
use rollcall_types::{Epoch, QoS};
use std::{sync::Arc, time::Duration};

#[tokio::test]
async fn a_p2p_message_reaches_the_local_client_and_ordinary_subscribers() {
    let world = World::default();
    let a = world.connect("a").await;
    let b = world.connect("b").await;
    let c = world.connect("c").await;
    world.subscribe(&c, "first/#");

    let to_a = message("first/p2p/a");
    let epoch = a.connection().epoch();
    *world.store.status.lock().unwrap() = Some(Ok(status(true, epoch.0, "here")));

    let verdict = world.broker.publisher.publish(b.connection(), &to_a, None).outcome().await;
    assert_eq!(verdict, PublishOutcome::Accepted { matched: true });

    let got = deliveries(a.connection());
    assert_eq!((got.len(), got[0].message.topic.as_str(), got[0].retain), (1, "first/p2p/a", false));
    assert_eq!((deliveries(b.connection()).len(), deliveries(c.connection()).len()), (0, 1));

    world.subscribe(&a, "+/p2p/a");
    assert_eq!(world.broker.publisher.publish(b.connection(), &to_a, None).outcome().await, verdict);

    let got = (deliveries(a.connection()).len(), deliveries(c.connection()).len());
    assert_eq!(got, (2, 1), "once as the one it is for, and once as a subscriber");

    let later = world.broker.point_to_point.deliver_locally(&id("a"), Epoch(epoch.0 + 1), &to_a, None).await;
    assert!(!later, "a later connection is elsewhere");
}

#[tokio::test]
async fn a_resent_p2p_message_is_deduplicated_by_sequence_number() {
    let world = World::default();
    let a = world.connect("a").await;
    let epoch = a.connection().epoch();
    let send =
        async |number| world.broker.point_to_point.deliver_locally(&id("a"), epoch, &message("x/p2p/a"), number).await;
    for number in [7, 7, 8, 7] {
        assert!(send(Some(number)).await, "each time it is reported as taken");
    }

    assert_eq!(deliveries(a.connection()).len(), 2);
    assert!(send(None).await && send(None).await, "without a number, as at QoS 0");
    assert_eq!(deliveries(a.connection()).len(), 2);
}

#[tokio::test]
async fn a_p2p_message_reaches_a_remote_client_but_not_an_offline_one() {
    let owners = Arc::new(FakeOwners::default());
    let world = World::with(Extensions { owners: Some(owners.clone()), ..Extensions::default() });
    let b = world.connect("b").await;
    let to_far = message("x/p2p/far/away");
    *world.store.status.lock().unwrap() = Some(Ok(status(true, 40, "n2")));

    let verdict = world.broker.publisher.publish(b.connection(), &to_far, None).outcome().await;
    assert_eq!(verdict, PublishOutcome::Accepted { matched: true });
    assert_eq!(*owners.sent.lock().unwrap(), [("n2".to_owned(), "far/away".to_owned(), Epoch(40))]);

    let unavailable = |may_have_happened| PublishOutcome::Unavailable { may_have_happened };
    for (answer, expected) in [
        (Ok(false), PublishOutcome::NoReceiver),
        (Err(CallError::Full), unavailable(false)),
        (Err(CallError::Unknown("cut".to_owned())), PublishOutcome::Failed),
    ] {
        *owners.answer.lock().unwrap() = Some(answer);
        assert_eq!(world.broker.publisher.publish(b.connection(), &to_far, None).outcome().await, expected);
    }

    let store = world.store.clone();
    let goes = move || *store.status.lock().unwrap() = Some(Ok(status(false, 40, "")));
    *owners.meanwhile.lock().unwrap() = Some(Box::new(goes));

    let verdict = world.broker.publisher.publish(b.connection(), &to_far, None).outcome().await;
    assert_eq!(verdict, PublishOutcome::NoReceiver, "its node is silent since it is dead");

    *world.store.status.lock().unwrap() = Some(Ok(status(false, 40, "")));
    assert_eq!(
        world.broker.publisher.publish(b.connection(), &to_far, None).outcome().await,
        PublishOutcome::NoReceiver
    );

    *world.store.status.lock().unwrap() = Some(Err(StatusError::NotReady));
    assert_eq!(world.broker.publisher.publish(b.connection(), &to_far, None).outcome().await, unavailable(false));

    let forbidden = world.broker.publisher.publish(b.connection(), &message("forbidden/p2p/b"), None).outcome().await;
    assert_eq!(forbidden, PublishOutcome::NotAuthorized, "as any publish");
    assert_eq!(owners.sent.lock().unwrap().len(), 5);
}

#[tokio::test(start_paused = true)]
async fn one_node_sends_a_p2p_will_and_retries_it_during_an_election() {
    let world = World::default();
    let lock = world.connect("lock").await;
    let will = message_at("x/p2p/lock", QoS::AtLeastOnce);
    *world.store.status.lock().unwrap() = Some(Err(StatusError::NotReady));

    for is_leader in [false, true] {
        world.broker.wills.deliver_due(&id("door"), &will, is_leader);
    }

    tokio::time::sleep(Duration::from_secs(2)).await;
    *world.store.status.lock().unwrap() = Some(Ok(status(true, lock.connection().epoch().0, "here")));
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(deliveries(lock.connection()).len(), 1);
}
