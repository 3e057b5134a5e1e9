//! Which subscriptions the broker announces through a pattern route.

use crate::{
    fakes::FakeBoard,
    world::{World, message, topics},
};
use rollcall_broker::{Extensions, HeldClaim};
use rollcall_contracts::{DeliveryTarget, ScaleOut};
use rollcall_presence::ClaimHistory;
use rollcall_routing::FOLD_THRESHOLD;
use rollcall_types::{DisconnectReason, QoS};
use std::sync::Arc;

/// A broker that folds the next subscription to `d/{id}`.
struct Fleet {
    world: World,
    board: Arc<FakeBoard>,
    scale_out: Arc<ScaleOut>,
    unfolded: Vec<HeldClaim>,
}

async fn fleet() -> Fleet {
    let board = Arc::new(FakeBoard::default());
    let scale_out = Arc::new(ScaleOut::default());
    scale_out.set_pattern_routes(true);

    let world =
        World::with(Extensions { routes: Some(board.clone()), scale_out: scale_out.clone(), ..Extensions::default() });
    *world.store.history.lock().unwrap() = Some(ClaimHistory::default());

    let mut unfolded = Vec::new();
    for number in 0..FOLD_THRESHOLD {
        unfolded.push(device(&world, &number.to_string()).await);
        assert_eq!(board.told(), [format!("+d/{number}")]);
    }

    Fleet { world, board, scale_out, unfolded }
}

async fn device(world: &World, id: &str) -> HeldClaim {
    let held = world.connect(id).await;
    world.subscribe(&held, &format!("d/{id}"));
    held
}

#[tokio::test]
async fn a_folded_subscription_receives_only_its_own_topic_and_releases_its_pattern() {
    let Fleet { world, board, unfolded, .. } = fleet().await;
    let a = device(&world, "a").await;
    let b = device(&world, "b").await;
    world.broker.delivery.deliver_local(message("d/a"));
    assert_eq!([topics(a.connection()).len(), topics(b.connection()).len()], [1, 0]);

    world.broker.subscriber.unsubscribe(a.connection(), &["d/a".to_owned()], &[]).unwrap();
    b.release(DisconnectReason::Normal);
    assert_eq!(board.told(), ["+d/{id}", "+d/{id}", "-d/{id}", "-d/{id}"]);

    drop(unfolded);
    world.subscribe(&a, "d/a");
    assert_eq!(board.told().last().unwrap(), "+d/a");
}

#[tokio::test]
async fn a_subscription_keeps_its_route_when_it_is_replaced_or_folding_stops() {
    let Fleet { world, board, scale_out, unfolded } = fleet().await;
    let a = device(&world, "a").await;
    world.subscribe_at(&unfolded[0], "d/0", QoS::AtLeastOnce);
    scale_out.set_pattern_routes(false);
    world.subscribe_at(&a, "d/a", QoS::AtLeastOnce);

    let b = device(&world, "b").await;
    drop((a, b));
    assert_eq!(board.told(), ["+d/{id}", "+d/b", "-d/{id}", "-d/b"]);
}

#[tokio::test]
async fn a_subscription_that_a_lookup_could_miss_gets_its_own_route() {
    let Fleet { world, board, unfolded, .. } = fleet().await;
    world.subscribe(&unfolded[0], "d/other");
    *world.store.history.lock().unwrap() = None;
    let _without_history = device(&world, "b").await;
    assert_eq!(board.told(), ["+d/other", "+d/b"]);
}
