//! `$SYS`: values for those who subscribe to them.

use super::inbox_group::node_with_sessions;
use crate::world::{deliveries, message};
use rollcall_types::DisconnectReason;
use std::collections::BTreeMap;

#[tokio::test]
async fn a_subscriber_gets_the_values_at_once_and_then_again_and_others_get_nothing() {
    let (world, _tasks) = node_with_sessions().await;
    let a = world.connect("a").await;
    let b = world.connect("b").await;

    world.connect_for("away", false, 100).await.release(DisconnectReason::Normal);
    world.subscribe(&b, "#");
    world.broker.publisher.publish(b.connection(), &message("t"), None);
    deliveries(b.connection());
    world.subscribe_for_retained(&a, None, "$SYS/broker/clients/+");

    let first = deliveries(a.connection());
    let values: BTreeMap<_, _> =
        first.iter().map(|d| (d.message.topic.as_str(), d.message.payload.as_slice())).collect();
    assert_eq!(values["$SYS/broker/clients/connected"], b"2");
    assert_eq!(values["$SYS/broker/clients/disconnected"], b"1");
    assert_eq!(values["$SYS/broker/clients/total"], b"3");
    assert_eq!(values["$SYS/broker/clients/maximum"], b"3");
    assert_eq!(first.len(), 6);
    assert!(first.iter().all(|d| d.retain));

    world.broker.system_topics.publish();
    let again = deliveries(a.connection());
    assert_eq!(again.len(), 6);
    assert!(again.iter().all(|d| !d.retain), "an established subscription");
    assert_eq!(deliveries(b.connection()).len(), 0, "hidden from # (MQTT-4.7.2-1)");

    world.subscribe_for_retained(&a, None, "$SYS/broker/messages/received");
    let received = deliveries(a.connection());
    assert_eq!(received[0].message.payload, b"1");
}
