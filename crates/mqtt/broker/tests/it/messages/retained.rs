//! Retained messages: committed before they are acknowledged, and sent to whoever subscribes.

use crate::{
    fakes::FakeRetained,
    order_timeouts::OrderTimeouts,
    world::{World, arrived, message, now, requested, topics},
};
use rollcall_broker::{BrokerConfig, Extensions, PublishProgress, RetainedWait};
use rollcall_contracts::{ClaimEndListener, ClaimEndReason, DeliveryTarget, RetainError};
use rollcall_session::{Delivery, PublishOutcome, RequestedSubscription};
use rollcall_types::{BootTime, Message, PartitionId, QoS};
use std::{
    num::NonZeroU32,
    sync::{Arc, atomic::Ordering},
    task::Waker,
};
use tokio::task::JoinSet;

/// A broker with a store, and what serves its subscriptions.
struct Serving {
    world: World,
    store: Arc<FakeRetained>,
    /// Ends when this is dropped.
    _serving: JoinSet<()>,
}

impl Serving {
    fn new(config: BrokerConfig) -> Self {
        let store = Arc::new(FakeRetained::default());
        let world = World::extended(config, Extensions { retained: Some(store.clone()), ..Extensions::default() });
        let mut serving = JoinSet::new();
        serving.spawn(world.broker.retained.clone().run());
        Serving { world, store, _serving: serving }
    }
}

/// Topics, each with whether it came as what had been retained.
fn flagged(got: &[Delivery]) -> Vec<(&str, bool)> {
    got.iter().map(|delivery| (delivery.message.topic.as_str(), delivery.retain)).collect()
}

fn retained(topic: &str, qos: QoS) -> Arc<Message> {
    Arc::new(Message { retain: true, qos, ..Message::clone(&message(topic)) })
}

#[tokio::test]
async fn a_connection_sees_whether_queued_messages_wait_behind_retained_ones() {
    let world = World::default();
    let a = world.connect("a").await;
    let b = world.connect("b").await;
    let known = || (a.connection().has_pending_messages(), a.connection().has_held_back_messages());
    world.subscribe(&a, "t");
    assert_eq!(known(), (false, false));

    world.broker.retained.hold_live_messages(a.connection());
    assert_eq!(known(), (false, false), "nothing waits yet");

    world.publish(b.connection(), &message("t"));
    assert_eq!(known(), (true, true));

    world.broker.retained.release_live_messages(a.connection());
    assert_eq!(known(), (true, false));
    assert_eq!(topics(a.connection()), ["t"]);
    assert_eq!(known(), (false, false));
}

#[tokio::test]
async fn subscribers_share_one_copy_of_a_large_retained_message() {
    let Serving { world, store, .. } = &Serving::new(BrokerConfig::default());
    let mut image = retained("firmware", QoS::AtLeastOnce);
    Arc::make_mut(&mut image).payload = vec![7; 100_000];
    store.kept.lock().unwrap().push(image);

    let a = world.connect("a").await;
    let b = world.connect("b").await;
    world.subscribe_for_retained(&a, None, "firmware");
    world.subscribe_for_retained(&b, None, "firmware");

    let first = arrived(a.connection(), 1).await;
    let second = arrived(b.connection(), 1).await;
    assert!(Arc::ptr_eq(&first[0].message, &second[0].message));
    assert_eq!(world.broker.delivery.memory.used() / 100_000, 1);
}

#[tokio::test]
async fn retained_messages_carry_the_retain_flag_and_subscription_identifier() {
    let Serving { world, store, .. } = &Serving::new(BrokerConfig::default());
    for topic in ["a/1", "b", "a/2", "a/3", "$x"] {
        store.kept.lock().unwrap().push(retained(topic, QoS::AtLeastOnce));
    }

    store.failures.store(2, Ordering::SeqCst);
    let a = world.connect("a").await;
    world.subscribe_for_retained(&a, NonZeroU32::new(7), "a/#");

    let got = arrived(a.connection(), 3).await;
    assert_eq!(got.iter().map(|d| d.message.topic.as_str()).collect::<Vec<_>>(), ["a/1", "a/2", "a/3"]);
    assert!(got.iter().all(|d| d.retain && d.subscription_ids == [NonZeroU32::new(7).unwrap()]), "{got:?}");
}

#[tokio::test]
async fn a_subscription_reads_only_the_partitions_that_may_have_a_match() {
    let Serving { world, store, .. } = &Serving::new(BrokerConfig::default());
    for topic in ["b", "c", "a/1", "a/2", "d", "e", "f", "a/3", "g"] {
        store.kept.lock().unwrap().push(retained(topic, QoS::AtMostOnce));
    }

    *store.candidates.lock().unwrap() = Some(vec![PartitionId(1), PartitionId(3)]);
    let a = world.connect("a").await;
    let b = world.connect("b").await;
    world.subscribe_for_retained(&a, None, "a/#");
    world.publish(b.connection(), &message("a/live"));

    let got = arrived(a.connection(), 4).await;
    assert_eq!(flagged(&got), [("a/1", true), ("a/2", true), ("a/3", true), ("a/live", false)]);
    assert_eq!(*store.pages.borrow(), 2);
}

#[tokio::test]
async fn a_client_gets_more_retained_messages_than_its_queue_holds() {
    let Serving { world, store, .. } =
        &Serving::new(BrokerConfig { client_queue_messages: 2, ..BrokerConfig::default() });
    for n in 0..7 {
        store.kept.lock().unwrap().push(retained(&format!("a/{n}"), QoS::AtMostOnce));
    }

    let a = world.connect("a").await;
    world.subscribe_for_retained(&a, None, "#");
    arrived(a.connection(), 7).await;
}

#[tokio::test]
async fn retained_delivery_stops_when_the_subscription_is_removed_and_pauses_while_it_is_suspended() {
    for by_policy in [false, true] {
        let Serving { world, store, .. } =
            &Serving::new(BrokerConfig { client_queue_messages: 2, ..BrokerConfig::default() });
        let topics = (0..20).map(|n| format!("a/{n:02}")).chain(["z".to_owned()]);
        store.kept.lock().unwrap().extend(topics.map(|topic| retained(&topic, QoS::AtMostOnce)));

        let a = world.connect("a").await;
        world.subscribe_for_retained(&a, None, "a/#");

        let first = arrived(a.connection(), 1).await;
        if by_policy {
            world.admission.forbid(Some("a/#"));
            world.broker.access.recheck_all().await;
        } else {
            world.broker.subscriber.unsubscribe(a.connection(), &["a/#".to_owned()], &[]).unwrap();
        }

        let queued_before = crate::world::topics(a.connection());

        // A connection's subscriptions are served in order, so the rest of `a/#` would come first.
        world.subscribe_for_retained(&a, None, "z");
        assert_eq!(flagged(&arrived(a.connection(), 1).await), [("z", true)], "by policy: {by_policy}");

        if by_policy {
            world.admission.forbid(None);
            world.broker.access.recheck_all().await;
            let rest = arrived(a.connection(), 20 - first.len() - queued_before.len()).await;
            assert_eq!(rest.last().unwrap().message.topic, "a/19");
        }
    }
}

#[tokio::test]
async fn a_retained_message_is_stored_before_delivery() {
    let Serving { world, store, .. } = &Serving::new(BrokerConfig::default());
    let a = world.connect("a").await;
    world.subscribe(&a, "t");

    let soon = retained("t", QoS::AtMostOnce);
    let sure = retained("t", QoS::AtLeastOnce);
    let (_commit, late) = tokio::sync::oneshot::channel();
    *store.kept_late.lock().unwrap() = Some(late);
    assert!(matches!(world.broker.publisher.publish(a.connection(), &sure, None), PublishProgress::Preparing(_)));

    let matched = PublishOutcome::Accepted { matched: true };
    assert_eq!(world.broker.publisher.publish(a.connection(), &soon, None).outcome().await, matched);
    assert_eq!(world.broker.publisher.publish(a.connection(), &sure, None).outcome().await, matched);
    assert_eq!((store.kept.lock().unwrap().len(), topics(a.connection()).len()), (2, 2));

    for (error, verdict) in [
        (RetainError::LimitReached, PublishOutcome::RetainedLimit),
        (RetainError::TooLarge, PublishOutcome::RetainedLimit),
        (RetainError::Unavailable, PublishOutcome::Unavailable { may_have_happened: true }),
        (RetainError::Busy, PublishOutcome::Unavailable { may_have_happened: false }),
    ] {
        *store.refuse.lock().unwrap() = Some(error);
        assert_eq!(world.broker.publisher.publish(a.connection(), &sure, None).outcome().await, verdict);
    }
    assert_eq!(topics(a.connection()), [""; 0], "what is refused leaves no trace");

    let forbidden = retained("$SYS/broker/version", QoS::AtLeastOnce);
    assert_eq!(
        world.broker.publisher.publish(a.connection(), &forbidden, None).outcome().await,
        PublishOutcome::NotAuthorized
    );
}

#[tokio::test]
async fn retained_delivery_does_not_wait_for_a_closed_connection() {
    let Serving { world, store, .. } =
        &Serving::new(BrokerConfig { client_queue_messages: 1, ..BrokerConfig::default() });
    for n in 0..3 {
        store.kept.lock().unwrap().push(retained(&format!("a/{n}"), QoS::AtMostOnce));
    }

    let gone = world.connect("gone").await;
    world.subscribe_for_retained(&gone, None, "#");
    arrived(gone.connection(), 1).await;
    world.broker.connections.claim_ended(
        gone.connection().client_id(),
        gone.connection().epoch(),
        ClaimEndReason::Takeover,
    );

    let a = world.connect("a").await;
    world.subscribe_for_retained(&a, None, "#");
    arrived(a.connection(), 3).await;
}

#[tokio::test]
async fn stalled_clients_do_not_block_retained_delivery_to_others() {
    let Serving { world, store, .. } =
        &Serving::new(BrokerConfig { client_queue_messages: 4, ..BrokerConfig::default() });
    for n in 0..9 {
        store.kept.lock().unwrap().push(retained(&format!("a/{n}"), QoS::AtLeastOnce));
    }

    store.kept.lock().unwrap().push(retained("b", QoS::AtLeastOnce));
    let mut stuck = Vec::new();
    for n in 0..70 {
        let client = world.connect(&format!("stuck-{n}")).await;
        for _ in 0..3 {
            world.subscribe_for_retained(&client, None, "a/#");
        }
        stuck.push(client);
    }

    let a = world.connect("a").await;
    world.subscribe_for_retained(&a, None, "b");
    world.publish(a.connection(), &message("b"));

    let got = arrived(a.connection(), 2).await;
    assert_eq!(got.iter().map(|delivery| delivery.retain).collect::<Vec<_>>(), [true, false]);
}

#[tokio::test]
async fn live_messages_wait_only_briefly_for_an_unresponsive_retained_store() {
    let timeouts = OrderTimeouts::record();
    let Serving { world, store, .. } = &Serving::new(BrokerConfig::default());
    store.failures.store(usize::MAX, Ordering::SeqCst);

    let a = world.connect("a").await;
    world.broker.retained.hold_live_messages(a.connection());
    world.subscribe_for_retained(&a, None, "t");

    for _ in 0..3 {
        world.publish(a.connection(), &message("t"));
    }

    assert_eq!(topics(a.connection()), [""; 0]);
    assert_eq!(timeouts.count("retained_before_live"), 0);

    arrived(a.connection(), 3).await;
    assert_eq!(timeouts.count("retained_before_live"), 1);
}

#[tokio::test]
async fn a_request_that_stops_waiting_for_retained_messages_is_counted_once() {
    let timeouts = OrderTimeouts::record();
    let Serving { world, store, .. } = &Serving::new(BrokerConfig::default());
    store.failures.store(usize::MAX, Ordering::SeqCst);
    let client = world.connect("a").await;
    world.subscribe_for_retained(&client, None, "t");

    let wait = RetainedWait { timeout_ms: 100, waiting_since: BootTime(0) };
    for (now_ms, must_wait, count) in [(99, true, 0), (100, false, 1), (101, false, 1)] {
        let deadline = client.connection().check_retained_wait(wait, Waker::noop(), BootTime(now_ms));
        assert_eq!(deadline.is_some(), must_wait, "at {now_ms} ms");
        assert_eq!(timeouts.count("retained_before_request"), count, "at {now_ms} ms");
    }
}

#[tokio::test]
async fn an_older_message_of_a_topic_never_comes_behind_a_newer_one() {
    let Serving { world, store, .. } = &Serving::new(BrokerConfig::default());
    for topic in ["t", "u"] {
        store.kept.lock().unwrap().push(retained(topic, QoS::AtMostOnce));
    }

    store.failures.store(usize::MAX, Ordering::SeqCst);
    let a = world.connect("a").await;
    world.subscribe_for_retained(&a, None, "#");
    world.publish(a.connection(), &message("live"));
    arrived(a.connection(), 1).await;

    // Nothing is held back any more, and the page is read before the newer message comes.
    let (answer, late) = tokio::sync::oneshot::channel();
    *store.late.lock().unwrap() = Some(late);
    store.failures.store(0, Ordering::SeqCst);

    let reading = async {
        while store.late.lock().unwrap().is_some() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(10), reading).await.unwrap();
    world.broker.delivery.deliver_local(retained("t", QoS::AtMostOnce));
    answer.send(()).unwrap();

    let got = arrived(a.connection(), 2).await;
    assert_eq!(flagged(&got), [("t", false), ("u", true)]);
}

#[tokio::test]
async fn retained_messages_precede_live_messages() {
    let Serving { world, store, .. } = &Serving::new(BrokerConfig::default());
    store.kept.lock().unwrap().push(retained("t", QoS::AtMostOnce));
    store.failures.store(3, Ordering::SeqCst);

    let a = world.connect("a").await;
    world.broker.retained.hold_live_messages(a.connection());
    world.subscribe_for_retained(&a, None, "t");
    world.broker.retained.release_live_messages(a.connection());
    world.publish(a.connection(), &message("t"));
    assert_eq!(topics(a.connection()), [""; 0], "the store has not answered yet");

    let got = arrived(a.connection(), 2).await;
    assert_eq!(got.iter().map(|delivery| delivery.retain).collect::<Vec<_>>(), [true, false]);

    world.publish(a.connection(), &message("t"));
    assert_eq!(topics(a.connection()), ["t"], "nothing is held back any more");
}

#[tokio::test]
async fn a_publish_after_suback_is_delivered_once_as_live_even_if_already_retained() {
    let Serving { world, store, .. } = &Serving::new(BrokerConfig::default());
    store.kept.lock().unwrap().extend([retained("t", QoS::AtMostOnce), retained("u", QoS::AtMostOnce)]);
    store.failures.store(3, Ordering::SeqCst);

    let a = world.connect("a").await;
    world.broker.retained.hold_live_messages(a.connection());
    world.subscribe_for_retained(&a, None, "#");
    world.broker.retained.release_live_messages(a.connection());
    world.broker.publisher.publish(a.connection(), &retained("t", QoS::AtMostOnce), None).outcome().await;
    assert_eq!(topics(a.connection()), [""; 0], "the store has not answered yet");

    let got = arrived(a.connection(), 2).await;
    assert_eq!(flagged(&got), [("u", true), ("t", false)]);
}

#[tokio::test]
async fn a_message_stored_before_its_live_copy_arrives_is_delivered_once_as_live() {
    let Serving { world, store, .. } = &Serving::new(BrokerConfig::default());
    store.just_kept.store(true, Ordering::SeqCst);
    store.kept.lock().unwrap().push(retained("t", QoS::AtLeastOnce));

    let mut pages = store.pages.subscribe();
    let a = world.connect("a").await;
    world.broker.retained.hold_live_messages(a.connection());
    world.subscribe_for_retained(&a, None, "#");
    world.broker.retained.release_live_messages(a.connection());

    // Its publisher is told only now that it is kept.
    pages.wait_for(|pages| *pages > 0).await.unwrap();
    world.broker.delivery.deliver_local(retained("t", QoS::AtLeastOnce));
    world.broker.delivery.deliver_local(message("later"));

    let got = arrived(a.connection(), 2).await;
    assert_eq!(flagged(&got), [("t", false), ("later", false)]);
}

#[tokio::test]
async fn a_recently_retained_message_without_a_live_copy_is_still_delivered() {
    let Serving { world, store, .. } = &Serving::new(BrokerConfig::default());
    store.just_kept.store(true, Ordering::SeqCst);
    store.kept.lock().unwrap().extend(["t", "u"].map(|topic| retained(topic, QoS::AtLeastOnce)));
    let a = world.connect("a").await;
    world.subscribe_for_retained(&a, None, "#");
    let got = arrived(a.connection(), 2).await;
    assert!(got.iter().all(|delivery| delivery.retain), "{got:?}");
}

#[tokio::test(start_paused = true)]
async fn no_local_excludes_the_stored_messages_that_the_client_published_after_its_subscribe() {
    let Serving { world, store, .. } = &Serving::new(BrokerConfig::default());
    store.failures.store(3, Ordering::SeqCst);

    let a = world.connect("a").await;
    let publish = |topic| world.broker.publisher.publish(a.connection(), &retained(topic, QoS::AtMostOnce), None);
    publish("before").outcome().await;

    let no_local = RequestedSubscription { no_local: true, ..requested("#") };
    now(world.broker.subscriber.subscribe(a.connection(), None, &[], &[(no_local, None)]));
    world.broker.retained.send_matching(a.connection(), None, vec![requested("#")]);
    publish("after").outcome().await;
    publish("replaced").outcome().await;

    let foreign =
        Message { payload: "of another client".into(), ..Message::clone(&retained("replaced", QoS::AtMostOnce)) };
    *store.kept.lock().unwrap() =
        vec![retained("after", QoS::AtMostOnce), retained("before", QoS::AtMostOnce), Arc::new(foreign)];
    assert_eq!(flagged(&arrived(a.connection(), 2).await), [("before", true), ("replaced", true)]);
}

#[tokio::test(start_paused = true)]
async fn more_retained_messages_than_the_queue_holds_arrive_without_a_pause() {
    const COUNT: usize = 3000;

    let Serving { world, store, .. } = &Serving::new(BrokerConfig::default());
    store.kept.lock().unwrap().extend((0..COUNT).map(|number| retained(&number.to_string(), QoS::AtMostOnce)));
    let a = world.connect("a").await;
    world.subscribe_for_retained(&a, None, "#");

    // The paused clock advances only once the read waits for the full queue.
    tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    let began = tokio::time::Instant::now();
    arrived(a.connection(), COUNT).await;

    assert!(began.elapsed().is_zero(), "{:?}", began.elapsed());
}

#[tokio::test]
async fn a_subscription_that_is_known_to_have_no_match_delays_nothing() {
    let Serving { world, store, .. } = &Serving::new(BrokerConfig::default());
    store.is_local.store(true, Ordering::SeqCst);
    let a = world.connect("a").await;

    world.subscribe_for_retained(&a, None, "#");
    world.publish(a.connection(), &message("t"));

    assert!(!a.connection().may_owe_retained());
    assert_eq!(topics(a.connection()), ["t"]);
}
