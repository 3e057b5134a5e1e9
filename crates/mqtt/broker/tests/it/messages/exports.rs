//! Messages whose records are very large or very many.

use super::inbox_group::FakeInboxes;
use crate::{
    keeping::opened,
    world::{World, message_at},
};
use rollcall_broker::{Extensions, HeldClaim, PublishProgress};
use rollcall_contracts::{FanOut, InboxLog as _};
use rollcall_inbox::{InboxMaintenance, Recipients};
use rollcall_resources::{ResourceCatalog, ResourceKind, RuleKind, SinkKind};
use rollcall_session::{Event, Packet, Publish, PublishOutcome, Receipt};
use rollcall_types::{BootTime, Epoch, InboxGroup, QoS, QueuePolicy};
use serde_json::{Value, json};
use std::{num::NonZeroU16, sync::Arc, time::Duration};
use tokio::{sync::oneshot, time::timeout};

fn set<K: ResourceKind>(catalog: &ResourceCatalog, body: Value) {
    catalog.set::<K>(K::compile(vec![("out".to_owned(), serde_json::from_value(body).unwrap())]));
}

fn node(log: &Arc<FakeInboxes>) -> World {
    let extensions = Extensions { inboxes: Some(log.clone()), ..Extensions::default() };
    set::<SinkKind>(&extensions.resources, SinkKind::example());
    set::<RuleKind>(&extensions.resources, json!({"sql": r#"SELECT * FROM "t""#, "sinks": ["out"]}));

    let world = World::with(extensions);
    *world.store.session.lock().unwrap() = Some(Epoch(1));

    let inboxes = vec![(InboxGroup(0), Recipients { plain: true, ..Recipients::default() })];
    *world.peers.spread.lock().unwrap() = Some(FanOut { inboxes, ..FanOut::local_only() });
    world
}

async fn publish(world: &World, from: &HeldClaim, dup: bool) -> PublishOutcome {
    let mut message = message_at("t", QoS::ExactlyOnce);
    let packet_id = NonZeroU16::MIN;
    let packet = Publish {
        message: message.clone(),
        packet_id: Some(packet_id),
        dup,
        topic_alias: None,
        has_subscription_id: false,
    };

    let event = Event::Packet(Packet::Publish(packet));
    drop(from.connection().with_session(|session| opened().handle(event, session, BootTime(0))));
    Arc::make_mut(&mut message).payload = vec![0; 12 << 20];

    let receipt = Receipt { packet_id, exactly_once: true };
    world.broker.publisher.publish(from.connection(), &message, Some(receipt)).outcome().await
}

fn records(log: &FakeInboxes) -> u64 {
    let mut count = 0;
    log.inspect_if_leader(InboxGroup(0), &mut |state, _| {
        count = state.spools().all().values().map(|spool| spool.pending_records()).sum();
    });
    count
}

#[tokio::test(start_paused = true)]
async fn a_very_large_qos_2_message_that_is_resent_to_another_node_is_exported_once() {
    let log = Arc::new(FakeInboxes::default());
    log.propose_maintenance(InboxGroup(0), InboxMaintenance::SetPolicy(QueuePolicy::DropNewest)).await.unwrap();
    let failing = node(&log);
    let other = node(&log);
    // The first node stores the record, but never the packet id.
    let (_unanswered, answer) = oneshot::channel();
    let first = failing.connect_for("a", false, 60).await;
    *failing.peers.answer.lock().unwrap() = Some(answer);
    assert!(timeout(Duration::from_millis(100), publish(&failing, &first, false)).await.is_err());
    assert_eq!(records(&log), 1);

    let _takes_the_first_epoch = other.connect("b").await;
    let second = other.connect_for("a", false, 60).await;
    assert!(matches!(publish(&other, &second, true).await, PublishOutcome::Accepted { .. }));
    assert_eq!(records(&log), 1);
}

#[tokio::test]
async fn a_message_with_many_records_delays_the_next_one_until_they_are_stored() {
    let log = Arc::new(FakeInboxes::default());
    log.propose_maintenance(InboxGroup(0), InboxMaintenance::SetPolicy(QueuePolicy::DropNewest)).await.unwrap();

    let extensions = Extensions { inboxes: Some(log.clone()), ..Extensions::default() };
    set::<SinkKind>(&extensions.resources, SinkKind::example());
    set::<RuleKind>(&extensions.resources, json!({"sql": "FOREACH payload DO item FROM 't'", "sinks": ["out"]}));

    let world = World::with(extensions);
    let from = world.connect("a").await;
    log.held.send_replace(true);
    tokio::time::pause();

    for (count, is_delayed) in [(2, false), (100, true)] {
        let mut message = message_at("t", QoS::AtMostOnce);
        Arc::make_mut(&mut message).payload = json!(vec![0; count]).to_string().into_bytes();

        let dispatched = async {
            let mut progress = world.broker.publisher.publish(from.connection(), &message, None);
            while let PublishProgress::Preparing(step) = progress {
                progress = step.await;
            }
        };
        assert_eq!(timeout(Duration::from_millis(100), dispatched).await.is_err(), is_delayed);
    }
    assert_eq!(records(&log), 102);
}
