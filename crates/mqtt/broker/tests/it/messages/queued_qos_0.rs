//! `limits.queue_qos0`.

use super::inbox_group::{FakeInboxes, node_with, subscribe_in_inbox};
use crate::world::{arrived, message, topics};
use rollcall_broker::BrokerConfig;
use rollcall_contracts::InboxLog;
use rollcall_inbox::InboxMaintenance;
use rollcall_types::{DisconnectReason, InboxGroup, QoS};
use std::sync::Arc;

#[tokio::test]
async fn queued_messages_do_not_delay_the_publisher_and_arrive_once_before_newer_ones() {
    let log = Arc::new(FakeInboxes::default());
    let (world, _tasks) = node_with(BrokerConfig { queue_qos_0: true, ..BrokerConfig::default() }, &log).await;
    log.propose_maintenance(InboxGroup(0), InboxMaintenance::SetQueueQos0(true)).await.unwrap();
    let reader = world.connect_for("reader", false, 60).await;
    let writer = world.connect_for("writer", false, 60).await;
    subscribe_in_inbox(&world, &reader, "#").await;
    world.publish(writer.connection(), &message("online"));
    assert_eq!((topics(reader.connection()), log.counts().messages), (vec!["online".to_owned()], 0));
    reader.release(DisconnectReason::Normal);
    log.until(|counts| counts.offline_sessions == 1).await;

    // More than one page, while no commit is confirmed.
    let mut expected: Vec<String> = (0..600).map(|number| number.to_string()).collect();
    log.held.send_replace(true);
    for topic in &expected {
        world.publish(writer.connection(), &message(topic));
    }
    log.held.send_replace(false);
    let reader = world.connect_for("reader", false, 60).await;
    world.publish(writer.connection(), &message("live"));
    expected.push("live".to_owned());
    let received = arrived(reader.connection(), expected.len()).await;
    assert!(received.iter().all(|delivery| delivery.qos == QoS::AtMostOnce));
    assert_eq!(received.iter().map(|delivery| delivery.message.topic.clone()).collect::<Vec<_>>(), expected);
    log.until(|counts| counts.messages == 0).await;
}
