//! The messages of a batch share one quota charge and one wake-up.

use crate::world::{World, message, topics};
use rollcall_session::PublishOutcome;
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    task::{Context, Wake, Waker},
};

#[derive(Default)]
struct WakeUps(AtomicUsize);

impl Wake for WakeUps {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, SeqCst);
    }
}

#[tokio::test]
async fn a_batch_charges_its_publishes_and_deliveries_with_one_call() {
    let world = World::default();
    let reader = world.connect("r").await;
    let writer = world.connect("w").await;
    world.subscribe(&reader, "t");
    world.admission.quota.set(1000).unwrap();

    let charged = || (world.admission.charges.load(SeqCst), world.admission.charged.load(SeqCst));
    world.broker.delivery.in_batch(|_| {
        for topic in ["t", "t", "unread", "forbidden"] {
            world.publish(writer.connection(), &message(topic));
        }
    });
    assert_eq!(charged(), (1, 5));

    world.broker.delivery.in_batch(|_| ());
    world.publish(writer.connection(), &message("unread"));
    assert_eq!(charged(), (2, 6), "no credit outlasts its batch");
}

#[tokio::test]
async fn a_batch_that_reaches_the_limit_admits_exactly_the_quota() {
    for quota in [0, 1, 2, 37] {
        let world = World::default();
        let writer = world.connect("w").await;
        world.admission.quota.set(quota).unwrap();

        let publish = |_| world.publish(writer.connection(), &message("t"));
        let outcomes: Vec<_> = world.broker.delivery.in_batch(|_| (0..64).map(publish).collect());
        assert_eq!(outcomes[..quota], vec![PublishOutcome::Accepted { matched: false }; quota]);
        assert!(outcomes[quota..].iter().all(|one| matches!(one, PublishOutcome::OverQuota { .. })), "{outcomes:?}");
        assert_eq!(world.admission.charged.load(SeqCst), quota);
    }
}

/// Returns how many wake-ups a batch of three messages causes before its end, and in all.
async fn wake_ups_of_a_batch(subscribers: usize) -> (usize, usize) {
    let world = World::default();
    let wake_ups = Arc::new(WakeUps::default());
    let mut readers = Vec::new();

    let writer = world.connect("w").await;
    let waker = Waker::from(wake_ups.clone());
    for number in 0..subscribers {
        let reader = world.connect(&format!("r{number}")).await;
        world.subscribe(&reader, "+");
        assert!(reader.connection().poll_next(&mut Context::from_waker(&waker), true).is_pending());
        readers.push(reader);
    }

    let early = world.broker.delivery.in_batch(|_| {
        for topic in ["a", "b", "c"] {
            world.publish(writer.connection(), &message(topic));
        }
        wake_ups.0.load(SeqCst)
    });

    let total = wake_ups.0.load(SeqCst);
    assert!(readers.iter().all(|reader| topics(reader.connection()) == ["a", "b", "c"]));

    (early, total)
}

#[tokio::test]
async fn a_batch_wakes_each_subscriber_once_at_its_end() {
    assert_eq!(wake_ups_of_a_batch(2).await, (0, 2));
}

#[tokio::test]
async fn a_large_fan_out_wakes_some_subscribers_early_and_forgets_none() {
    let (early, total) = wake_ups_of_a_batch(300).await;
    assert!(early > 0 && total == 300, "{early} of {total}");
}

#[tokio::test]
async fn a_lease_check_does_not_outlast_its_batch() {
    let world = World::default();
    let client = world.connect("a").await;
    let may_send_in_batch = || world.broker.delivery.in_batch(|_| client.connection().may_send());
    assert!(may_send_in_batch() && client.connection().may_send());
    world.lease.lose();
    assert!(!client.connection().may_send() && !may_send_in_batch());
}

#[tokio::test]
async fn a_change_in_the_middle_of_a_batch_applies_to_its_next_message() {
    let world = World::default();
    let reader = world.connect("r").await;
    let writer = world.connect("w").await;
    let publish = || world.publish(writer.connection(), &message("t"));
    world.broker.delivery.in_batch(|_| {
        assert_eq!(publish(), PublishOutcome::Accepted { matched: false });

        for filter in ["t", "#", "$share/g/+"] {
            world.subscribe(&reader, filter);
            assert_eq!(publish(), PublishOutcome::Accepted { matched: true }, "{filter}");
            world.broker.subscriber.unsubscribe(reader.connection(), &[filter.to_owned()], &[]).unwrap();
            // This filter may take the place of the removed one in the table.
            world.subscribe(&reader, &format!("other/{filter}"));
            assert_eq!(publish(), PublishOutcome::Accepted { matched: false }, "{filter}");
        }

        world.admission.forbid(Some("t"));
        assert_eq!(publish(), PublishOutcome::NotAuthorized);
    });
}
