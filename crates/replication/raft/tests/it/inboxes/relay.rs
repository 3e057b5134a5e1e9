//! QoS 2 messages go from the publisher's group to other groups exactly once.

use super::*;
use crate::cluster::Fault;
use futures_util::future::try_join_all;
use rollcall_proto::Kind;
use std::time::Duration;

fn accept(node: &TestNode, publisher: &AttachResult, number: u16, bytes: usize, target: InboxGroup) -> PendingOutcome {
    let mut publish = message(number, bytes);
    let other_groups = vec![(target, std::mem::take(&mut publish.to))];
    let attachment = publisher.attachment;
    let packet_id = number.try_into().unwrap();
    propose(node, GROUP, Operation::Accept { attachment, packet_id, publish: Some(publish), other_groups })
}

/// Until the leader has nothing more for the target.
async fn relayed(cluster: &Cluster, target: InboxGroup) {
    let is_relayed = |node: &TestNode| {
        let mut is_relayed = false;
        node.replication.inboxes().inspect_if_leader(GROUP, &mut |state, _| {
            is_relayed = state.pending_relays().iter().all(|(group, _)| *group != target);
        });
        is_relayed
    };
    eventually("all is relayed", || cluster.nodes.values().any(is_relayed)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_does_not_repeat_completed_relays() {
    let cluster = Cluster::with_inboxes(3, 2, 3).await;
    let target = InboxGroup(1);
    let old = leader(&cluster, GROUP).await;
    let receiver = leader(&cluster, target).await;
    subscriber(receiver, target, "s").await;
    let publisher = attach(old, GROUP, "p", 1).await;
    receiver.treat_calls(|kind, _| (kind == Kind::InboxPropose).then_some(Fault::ReplyLost));
    soon(try_join_all((1..=1000).map(|n| accept(old, &publisher, n, 1000, target)))).await.unwrap();
    soon(async { while session(receiver, target, "s").await.1.messages == 0 {} }).await;
    old.stop().await;
    receiver.treat_calls(|_, _| None);

    relayed(&cluster, target).await;
    assert_eq!(numbers(&inbox(receiver, target, "s").await), (1..=1000).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_target_blocks_only_its_publishers_while_expiry_continues() {
    let cluster = Cluster::with_inboxes(3, 3, 1).await;
    let stuck = InboxGroup(1);
    let other = InboxGroup(2);
    let node = leader(&cluster, GROUP).await;
    let receiver = leader(&cluster, stuck).await;
    subscriber(receiver, stuck, "s").await;
    subscriber(receiver, other, "t").await;

    let publisher = attach(node, GROUP, "p", 1).await;
    let second = attach(receiver, GROUP, "q", 1).await;
    receiver.treat_calls(|kind, _| (kind == Kind::InboxPropose).then_some(Fault::Refused));
    soon(try_join_all((1..=64).map(|n| accept(node, &publisher, n, (1 << 20) + 1, stuck)))).await.unwrap();

    let mut held = accept(node, &publisher, 65, 1, stuck);
    soon(accept(receiver, &second, 1, 1, other)).await.unwrap();
    relayed(&cluster, other).await;
    assert_eq!(numbers(&inbox(node, other, "t").await), [1]);
    assert!(timeout(Duration::from_secs(1), &mut held).await.is_err());

    receiver.treat_calls(|_, _| None);
    soon(held).await.unwrap();
    relayed(&cluster, stuck).await;
    let messages = inbox(receiver, stuck, "s").await;
    assert_eq!(numbers(&messages), (1..=65).collect::<Vec<_>>());
    assert!(matches!(messages[1].properties.expiry_s, Some(500..600)));
}
