//! Denied subscriptions of sessions with an inbox.

use super::inbox_group::{FakeInboxes, node_with, subscribe_in_inbox};
use crate::world::{World, message_at};
use rollcall_broker::BrokerConfig;
use rollcall_contracts::InboxLog;
use rollcall_inbox::{InboxMaintenance, Operation, Publish, Recipients};
use rollcall_types::{ClientId, Epoch, InboxGroup, Incarnation, QoS};
use std::{sync::Arc, time::Duration};

async fn forbid(world: &World, topic: &str) {
    world.admission.forbid(Some(topic));
    world.broker.access.recheck_all().await;
}

async fn publish(log: &FakeInboxes, to: Recipients) {
    let publish = Publish { message: message_at("t", QoS::AtLeastOnce), publisher: None, id: 0, to };
    log.propose(InboxGroup(0), Incarnation(1), Operation::Publish(publish)).await.unwrap();
}

#[tokio::test]
async fn a_denied_subscription_resumes_when_it_is_allowed_again() {
    let log = Arc::new(FakeInboxes::default());
    let (world, _tasks) = node_with(BrokerConfig::default(), &log).await;
    let reader = world.connect_for("reader", false, 60).await;
    subscribe_in_inbox(&world, &reader, "t").await;

    for (forbidden, expected) in [("t", 0), ("other", 1)] {
        forbid(&world, forbidden).await;
        publish(&log, Recipients { plain: true, ..Recipients::default() }).await;
        assert_eq!(log.counts().messages, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_shared_backlog_is_kept_while_the_only_member_is_suspended() {
    let log = Arc::new(FakeInboxes::default());
    let (world, _tasks) = node_with(BrokerConfig::default(), &log).await;
    let first = world.connect_for("first", false, 60).await;
    let second = world.connect_for("second", false, 60).await;

    subscribe_in_inbox(&world, &first, "$share/g/t").await;
    publish(&log, Recipients { shared: vec!["$share/g/t".into()], ..Recipients::default() }).await;
    subscribe_in_inbox(&world, &second, "$share/g/t").await;
    forbid(&world, "t").await;

    for (ended, backlog) in [("first", 1), ("second", 0)] {
        let delete = InboxMaintenance::Delete(ClientId::new(ended).unwrap(), Epoch(u64::MAX));
        log.propose_maintenance(InboxGroup(0), delete).await.unwrap();
        // Several maintenance passes run on the paused clock.
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(log.counts().messages, backlog, "after {ended} has ended");
    }

    let losses = world.broker.losses.of_client(&ClientId::new("first").unwrap());
    assert!(losses.iter().any(|loss| loss.reason == "share_ended"), "{losses:?}");
}
