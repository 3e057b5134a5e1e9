//! What operators do to a client whose session is here, or on another node.

use crate::world::{World, arrived, id, message_at, next, now, requested, topics};
use async_trait::async_trait;
use bytes::Bytes;
use rollcall_broker::{Broker, ConnectionCommand, Extensions};
use rollcall_client_admin::ClientAdmin;
use rollcall_contracts::{
    CallError, ClientControl, ControlError, DeliveryTarget, OnlineStatus, SessionLinks, StatusError,
};
use rollcall_session::{CloseReason, SubscribeResult, UnsubscribeResult};
use rollcall_types::{DisconnectReason, Epoch, LogIndex, NodeId, PartitionId, QoS, Subscription};
use std::{num::NonZeroU32, sync::Arc, time::Duration};

/// Straight to the brokers of the others; one that is not there says nothing.
struct Straight(Vec<Option<Arc<Broker>>>);

#[async_trait]
impl SessionLinks for Straight {
    fn local_node_id(&self) -> NodeId {
        NodeId(99)
    }

    fn live_peers(&self) -> Vec<NodeId> {
        (0..self.0.len() as u64).map(NodeId).collect()
    }

    async fn send_request(&self, node: NodeId, request: Bytes, _: Duration) -> Result<Bytes, CallError> {
        match &self.0[usize::try_from(node.0).unwrap()] {
            Some(broker) => broker.peer_server.handle_request(&request).await.map_err(CallError::Refused),
            None => Err(CallError::Unknown("no answer".to_owned())),
        }
    }

    async fn flush(&self, _: NodeId) {}
}

/// A node that is asked, among others.
fn asked(others: Vec<Option<Arc<Broker>>>) -> World {
    World::with(Extensions { session_links: Some(Arc::new(Straight(others))), ..Extensions::default() })
}

/// What the record of the client says at this node.
fn on_record(world: &World, epoch: Epoch) {
    let answer =
        OnlineStatus { online: true, partition: PartitionId(0), index: LogIndex(1), epoch: Some(epoch), node: None };
    *world.store.status.lock().unwrap() = Some(Ok(answer));
}

fn record_offline(world: &World, epoch: Epoch) {
    let answer =
        OnlineStatus { online: false, partition: PartitionId(0), index: LogIndex(1), epoch: Some(epoch), node: None };
    *world.store.status.lock().unwrap() = Some(Ok(answer));
}

fn wanted(filter: &str) -> Subscription {
    Subscription {
        filter: filter.into(),
        qos: QoS::AtLeastOnce,
        no_local: false,
        retain_as_published: true,
        subscription_id: NonZeroU32::new(9),
        condition: None,
    }
}

#[tokio::test]
async fn subscriptions_are_listed_added_and_removed_on_the_local_node() {
    let world = asked(Vec::new());
    let held = world.connect("c").await;

    let admin = ClientAdmin::new(&world.broker);
    assert_eq!(admin.subscriptions_of(&id("c")).await, Ok(vec![]));
    assert_eq!(admin.clone().subscribe_client(&id("c"), wanted("a/+")).await, Ok(true));
    assert_eq!(admin.clone().subscribe_client(&id("c"), wanted("a/+")).await, Ok(false), "there already");
    assert_eq!(admin.clone().subscribe_client(&id("c"), wanted("$share/g/b")).await, Ok(true));
    assert_eq!(admin.subscriptions_of(&id("c")).await, Ok(vec![wanted("a/+"), wanted("$share/g/b")]));

    world.broker.delivery.deliver_local(message_at("a/1", QoS::AtLeastOnce));
    assert_eq!(topics(held.connection()), ["a/1"]);
    assert_eq!(admin.unsubscribe_client(&id("c"), "a/+").await, Ok(()));
    assert_eq!(admin.unsubscribe_client(&id("c"), "a/+").await, Err(ControlError::NotSubscribed));

    world.broker.delivery.deliver_local(message_at("a/1", QoS::AtLeastOnce));
    assert_eq!(topics(held.connection()), [""; 0]);
}

#[tokio::test]
async fn subscriptions_are_listed_added_and_removed_on_a_remote_node() {
    let there = World::default();
    let elsewhere = World::default();
    let held = there.connect("c").await;
    there.subscribe(&held, "own");

    let world = asked(vec![Some(elsewhere.broker.clone()), Some(there.broker.clone())]);
    on_record(&world, held.connection().epoch());

    let admin = ClientAdmin::new(&world.broker);
    assert_eq!(admin.clone().subscribe_client(&id("c"), wanted("a")).await, Ok(true));

    let filters: Vec<String> =
        admin.subscriptions_of(&id("c")).await.unwrap().into_iter().map(|one| one.filter).collect();
    assert_eq!(filters, ["a", "own"]);

    there.broker.delivery.deliver_local(message_at("a", QoS::AtLeastOnce));
    assert_eq!(topics(held.connection()), ["a"]);
    assert_eq!(admin.unsubscribe_client(&id("c"), "own").await, Ok(()));
    assert_eq!(admin.unsubscribe_client(&id("c"), "own").await, Err(ControlError::NotSubscribed));
}

#[tokio::test]
async fn an_operator_cannot_add_a_subscription_denied_to_the_client() {
    let world = asked(Vec::new());
    let _held = world.connect("c").await;
    world.admission.forbid(Some("secret"));

    let admin = ClientAdmin::new(&world.broker);
    assert_eq!(admin.clone().subscribe_client(&id("c"), wanted("secret")).await, Err(ControlError::NotAuthorized));

    world.broker.limits.set_shares(usize::MAX, 0);
    assert_eq!(admin.clone().subscribe_client(&id("c"), wanted("a")).await, Err(ControlError::LimitReached));
    assert_eq!(admin.subscriptions_of(&id("c")).await, Ok(vec![]));
}

#[tokio::test]
async fn session_lookup_uses_the_latest_claim_and_reports_unresponsive_nodes() {
    let early = World::default();
    let late = World::default();
    let first = early.connect("c").await;
    early.subscribe(&first, "early");
    late.store.skip_epochs(50);

    let second = late.connect("c").await;
    late.subscribe(&second, "late");

    let world = asked(vec![Some(late.broker.clone()), Some(early.broker.clone()), None]);
    on_record(&world, second.connection().epoch());

    let filter = |subscriptions: &[Subscription]| subscriptions[0].filter.clone();
    assert_eq!(filter(&ClientAdmin::new(&world.broker).subscriptions_of(&id("c")).await.unwrap()), "late");

    let world = asked(vec![Some(early.broker.clone()), None]);
    on_record(&world, second.connection().epoch());

    let not_now = ControlError::Unavailable { may_have_happened: false };
    assert_eq!(ClientAdmin::new(&world.broker).subscriptions_of(&id("c")).await, Err(not_now));

    let world = asked(vec![Some(World::default().broker)]);
    on_record(&world, second.connection().epoch());
    assert_eq!(ClientAdmin::new(&world.broker).subscriptions_of(&id("c")).await, Err(ControlError::NoSession));

    *world.store.status.lock().unwrap() = Some(Err(StatusError::NoQuorum));
    assert_eq!(
        ClientAdmin::new(&world.broker).subscriptions_of(&id("c")).await,
        Err(ControlError::LookupFailed(StatusError::NoQuorum))
    );
}

#[tokio::test]
async fn a_kick_optionally_deletes_the_session() {
    let there = World::default();
    let held = there.connect("c").await;
    let world = asked(vec![Some(there.broker.clone())]);
    record_offline(&world, held.connection().epoch());

    // No claim holds at this store, and without the session nothing is ended.
    assert_eq!(ClientAdmin::new(&world.broker).kick(&id("c"), false).await, Err(ControlError::NotConnected));
    assert_eq!(next(held.connection()), None);
    assert_eq!(ClientAdmin::new(&world.broker).kick(&id("c"), true).await, Ok(()));
    assert_eq!(next(held.connection()), Some(ConnectionCommand::Close(CloseReason::Kick)));

    held.release(DisconnectReason::Kicked);
    assert_eq!(
        ClientAdmin::new(&world.broker).kick(&id("c"), true).await,
        Err(ControlError::NotConnected),
        "it is over"
    );
}

#[tokio::test]
async fn a_retried_kick_succeeds_once_the_client_is_offline() {
    let world = asked(Vec::new());
    let client = id("c");
    on_record(&world, Epoch(1));

    // This store answers every kick as it would a retry: there is no claim to end.
    let admin = ClientAdmin::new(&world.broker);
    let mut kick = admin.kick(&client, false);
    assert!(tokio::time::timeout(Duration::ZERO, &mut kick).await.is_err(), "the client is still online");

    record_offline(&world, Epoch(1));
    assert_eq!(kick.await, Ok(()));
}

#[tokio::test]
async fn a_client_that_reconnects_during_a_kick_keeps_its_session() {
    let there = World::default();
    let held = there.connect("c").await;
    let world = asked(vec![Some(there.broker.clone()), None]);
    record_offline(&world, Epoch(held.connection().epoch().0 - 1));
    let unknown = ControlError::Unavailable { may_have_happened: true };
    assert_eq!(ClientAdmin::new(&world.broker).kick(&id("c"), true).await, Err(unknown), "a node said nothing");
    assert_eq!(next(held.connection()), None);
}

#[tokio::test]
async fn a_subscription_added_by_an_operator_gets_retained_messages() {
    let store = Arc::new(crate::fakes::FakeRetained::default());
    store.kept.lock().unwrap().push(message_at("a", QoS::AtLeastOnce));

    let world = World::with(Extensions { retained: Some(store), ..Extensions::default() });
    let mut answering = tokio::task::JoinSet::new();
    answering.spawn(world.broker.retained.clone().run());

    let held = world.connect("c").await;
    assert_eq!(ClientAdmin::new(&world.broker).subscribe_client(&id("c"), wanted("a")).await, Ok(true));

    let retained = arrived(held.connection(), 1).await;
    assert_eq!(retained[0].message.topic, "a");
}

#[tokio::test]
async fn a_suspended_subscription_can_be_removed_or_replaced() {
    let world = World::default();
    let reader = world.connect("r").await;
    for filter in ["t", "$share/g/t", "$share/h/t"] {
        world.subscribe(&reader, filter);
    }

    world.admission.forbid(Some("t"));
    world.broker.access.recheck_all().await;

    let removed = world.broker.subscriber.unsubscribe(reader.connection(), &["$share/g/t".to_owned()], &[]);
    assert_eq!(removed, Ok(vec![UnsubscribeResult::Removed]));

    world.admission.forbid(Some("other"));
    let replaced = now(world.broker.subscriber.subscribe(reader.connection(), None, &[], &[(requested("t"), None)]));
    assert!(matches!(replaced[..], [SubscribeResult::Granted { is_new: false, .. }]), "{replaced:?}");

    let states = ClientAdmin::new(&world.broker).subscription_states(&id("r")).await.unwrap();
    let states: Vec<_> = states.iter().map(|one| (&*one.subscription.filter, one.suspension.is_some())).collect();
    assert_eq!(states, [("t", false), ("$share/h/t", true)]);
}
