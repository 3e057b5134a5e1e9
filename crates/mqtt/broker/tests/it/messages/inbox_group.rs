//! A broker with a fake inbox group.

pub(crate) use crate::fakes::{FakeInboxes, PRESSED};

use crate::world::{World, requested};
use rollcall_broker::{BrokerConfig, Extensions, HeldClaim, SubscribeProgress};
use rollcall_contracts::{FanOut, InboxLog};
use rollcall_inbox::{InboxMaintenance, Recipients};
use rollcall_session::{RequestedSubscription, RetainHandling, SubscribeResult};
use rollcall_types::{Epoch, InboxGroup, LogIndex, QoS, QueuePolicy};
use std::sync::Arc;
use tokio::task::JoinSet;

/// A broker that uses these inboxes, and routes every message to them.
pub(crate) async fn node_with(config: BrokerConfig, log: &Arc<FakeInboxes>) -> (World, JoinSet<()>) {
    log.propose_maintenance(InboxGroup(0), InboxMaintenance::SetPolicy(QueuePolicy::DropNewest)).await.unwrap();
    let world = World::extended(config, Extensions { inboxes: Some(log.clone()), ..Extensions::default() });
    *world.store.session.lock().unwrap() = Some(Epoch(1));
    let to = Recipients { plain: true, routes_index: LogIndex(u64::MAX), ..Recipients::default() };
    *world.peers.spread.lock().unwrap() = Some(FanOut { inboxes: vec![(InboxGroup(0), to)], ..FanOut::local_only() });
    let tasks = JoinSet::from_iter([world.broker.clone().run_inbox_tasks()]);
    (world, tasks)
}

/// Subscribes with QoS 1, and waits until the inbox has the subscription.
pub(crate) async fn subscribe_in_inbox(world: &World, held: &HeldClaim, filter: &str) {
    let request =
        RequestedSubscription { qos: QoS::AtLeastOnce, retain_handling: RetainHandling::Never, ..requested(filter) };
    let results = match world.broker.subscriber.subscribe(held.connection(), None, &[], &[(request, None)]) {
        SubscribeProgress::Now(results) => results,
        SubscribeProgress::Later(results) => results.await,
    };
    assert!(matches!(results[..], [SubscribeResult::Granted { .. }]), "{results:?}");
}

/// Like [`node_with`], with claims that begin and resume sessions as those of a cluster do.
pub(crate) async fn node_with_sessions() -> (World, JoinSet<()>) {
    let (world, tasks) = node_with(BrokerConfig::default(), &Arc::default()).await;
    world.store.track_sessions();
    (world, tasks)
}
