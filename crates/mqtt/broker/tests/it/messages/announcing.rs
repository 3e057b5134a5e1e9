//! What the other nodes are told of subscriptions, and SUBSCRIBEs that wait until they know.

use crate::{
    fakes::FakeBoard,
    world::{World, poll, requested},
};
use rollcall_broker::{BrokerConfig, Extensions, HeldClaim, PendingSubscribeResults, SubscribeProgress};
use rollcall_session::{ReasonCode, SubscribeResult, UnsubscribeResult};
use rollcall_types::{DisconnectReason, QoS};
use std::{
    sync::{Arc, atomic::Ordering},
    task::Poll,
};

fn with_board(config: BrokerConfig) -> (World, Arc<FakeBoard>) {
    let board = Arc::new(FakeBoard::default());
    (World::extended(config, Extensions { routes: Some(board.clone()), ..Extensions::default() }), board)
}

fn later(world: &World, held: &HeldClaim, filters: &[&str]) -> PendingSubscribeResults {
    let filters: Vec<_> = filters.iter().map(|filter| (requested(filter), None)).collect();
    match world.broker.subscriber.subscribe(held.connection(), None, &[], &filters) {
        SubscribeProgress::Later(answers) => answers,
        SubscribeProgress::Now(answers) => panic!("nobody was waited for: {answers:?}"),
    }
}

fn granted(is_new: bool) -> SubscribeResult {
    SubscribeResult::Granted { qos: QoS::AtMostOnce, is_new }
}

#[tokio::test]
async fn each_added_and_removed_route_is_announced_once() {
    let (world, board) = with_board(BrokerConfig::default());
    let a = world.connect("a").await;
    let b = world.connect("b").await;

    world.subscribe(&a, "x/+");
    world.subscribe(&a, "x/+");
    world.subscribe(&b, "x/+");
    world.subscribe(&a, "$share/g/x");
    world.subscribe(&a, "$share/g/x");
    assert_eq!(board.told(), ["+x/+", "+x/+", "$share/g/x 1"], "two sessions, and one member");

    let filters = ["x/+".to_owned(), "y".to_owned()];
    assert_eq!(
        world.broker.subscriber.unsubscribe(a.connection(), &filters, &[]),
        Ok(vec![UnsubscribeResult::Removed, UnsubscribeResult::NotSubscribed])
    );
    assert_eq!(board.told(), ["-x/+"]);

    a.release(DisconnectReason::Normal);
    b.release(DisconnectReason::Normal);
    assert_eq!(board.told(), ["$share/g/x 0", "-x/+"]);
}

#[tokio::test]
async fn suback_waits_until_peers_have_the_route() {
    let (world, board) = with_board(BrokerConfig::default());
    let known = board.others();
    let held = world.connect("c").await;
    let mut answers = later(&world, &held, &["a", "$share/g/b"]);
    assert_eq!(board.told(), ["+a", "$share/g/b 1"]);
    assert!(poll(&mut answers).is_pending());

    let mut again = later(&world, &held, &["a"]);
    assert!(poll(&mut again).is_pending(), "the others need not know of the first one yet");

    known.send_replace(Some(true));
    assert_eq!(poll(&mut answers), Poll::Ready(vec![granted(true), granted(true)]));
    assert_eq!(poll(&mut again), Poll::Ready(vec![granted(false)]));
}

#[tokio::test]
async fn a_rejected_subscription_does_not_wait_for_peers() {
    let (world, board) = with_board(BrokerConfig::default());
    let _known = board.others();
    let held = world.connect("c").await;

    let refused = Some(ReasonCode::NotAuthorized);
    let answered = world.broker.subscriber.subscribe(held.connection(), None, &[], &[(requested("a"), refused)]);
    assert!(
        matches!(answered, SubscribeProgress::Now(answers) if answers == [SubscribeResult::Refused(ReasonCode::NotAuthorized)])
    );
    assert_eq!(board.told(), Vec::<String>::new());
}

#[tokio::test]
async fn a_failed_announcement_rolls_back_only_new_subscriptions() {
    let (world, board) = with_board(BrokerConfig::default());
    world.lease.lease_ms.store(20, Ordering::SeqCst);

    let held = world.connect("c").await;
    world.subscribe(&held, "before");

    let known = board.others();
    for reason in ["they do not answer", "there is no room to tell them"] {
        let answers = later(&world, &held, &["before", "new"]);
        if reason.starts_with("there") {
            known.send_replace(Some(false));
        }

        let refused = SubscribeResult::Refused(ReasonCode::UnspecifiedError);
        assert_eq!(answers.await, [refused, refused], "{reason}");
        assert!(board.told().ends_with(&["+new".to_owned(), "-new".to_owned()]));
    }

    let filters = ["before".to_owned(), "new".to_owned()];
    assert_eq!(
        world.broker.subscriber.unsubscribe(held.connection(), &filters, &[]),
        Ok(vec![UnsubscribeResult::Removed, UnsubscribeResult::NotSubscribed])
    );
}

#[tokio::test]
async fn the_member_count_follows_the_connected_members() {
    let (world, board) = with_board(BrokerConfig::default());
    let a = world.connect("a").await;
    let b = world.connect("b").await;

    world.subscribe(&a, "$share/g/x");
    world.subscribe(&b, "$share/g/x");
    assert_eq!(board.told(), ["$share/g/x 1", "$share/g/x 2"]);

    a.release(DisconnectReason::ConnectionLost);
    assert_eq!(board.told(), ["$share/g/x 1"]);
}
