//! Which SUBSCRIBEs of a resumed session wait for a commit.

use super::inbox_group::{FakeInboxes, node_with, subscribe_in_inbox};
use crate::world::{World, poll, requested};
use rollcall_broker::{BrokerConfig, HeldClaim, SubscribeProgress};
use rollcall_session::{RequestedSubscription, SubscribeResult};
use rollcall_types::QoS;
use std::sync::Arc;
use tokio::task::JoinSet;

/// Returns a session that has resumed with the subscription [`stored`]. No further commit completes.
async fn resumed(log: &Arc<FakeInboxes>) -> (World, HeldClaim, JoinSet<()>) {
    let (world, tasks) = node_with(BrokerConfig::default(), log).await;
    subscribe_in_inbox(&world, &world.connect_for("a", false, 60).await, "t").await;
    let held = world.connect_for("a", false, 60).await;
    log.held.send_replace(true);
    (world, held, tasks)
}

fn stored() -> RequestedSubscription {
    RequestedSubscription { qos: QoS::AtLeastOnce, ..requested("t") }
}

fn begin(
    world: &World,
    held: &HeldClaim,
    request: RequestedSubscription,
) -> impl Future<Output = Vec<SubscribeResult>> + Unpin + use<> {
    match world.broker.subscriber.subscribe(held.connection(), None, &[], &[(request, None)]) {
        SubscribeProgress::Later(results) => results,
        SubscribeProgress::Now(results) => panic!("the inbox was not involved: {results:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn only_an_identical_and_committed_subscription_is_granted_without_a_commit() {
    for changed in [
        RequestedSubscription { qos: QoS::ExactlyOnce, ..stored() },
        RequestedSubscription { no_local: true, ..stored() },
        RequestedSubscription { filter: "u".into(), ..stored() },
    ] {
        let (world, held, _tasks) = resumed(&Arc::default()).await;
        let granted = SubscribeResult::Granted { qos: QoS::AtLeastOnce, is_new: false };
        assert_eq!(begin(&world, &held, stored()).await, [granted]);
        for attempt in ["first", "repeated"] {
            assert!(poll(&mut begin(&world, &held, changed.clone())).is_pending(), "{attempt}: {changed:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_subscription_that_is_removed_during_the_check_is_written_again() {
    let log = Arc::new(FakeInboxes::default());
    let (world, held, _tasks) = resumed(&log).await;
    let mut results = begin(&world, &held, stored());
    world.broker.subscriber.unsubscribe(held.connection(), &["t".to_owned()], &[]).unwrap();
    assert!(poll(&mut results).is_pending());
    drop(held);
    assert_eq!(log.counts().offline_subscriptions, 1);
}
