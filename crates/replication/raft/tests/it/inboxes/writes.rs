//! Operations are applied once and in order, whatever happens to replies and leaders; and what a leader does by itself.

use super::*;
use crate::{
    cluster::{Fault, INBOX_LIMITS},
    violations::METRICS,
};
use futures_util::{FutureExt as _, future::try_join_all};
use rollcall_cluster::{ClusterChange, DirectoryId, NodeAddresses};
use rollcall_contracts::InboxError;
use rollcall_inbox::Progress;
use rollcall_proto::Kind;
use rollcall_types::{NodeId, Owner};
use std::{sync::LazyLock, time::Duration};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_are_queued_once_and_in_order_through_lost_replies_and_the_death_of_the_leader() {
    let cluster = Cluster::with_inboxes(4, 1, 3).await;
    let leader = leader(&cluster, GROUP).await;
    let near = follower(&cluster, GROUP);
    let far = without_replica(&cluster, GROUP);
    subscriber(far, GROUP, "s").await;
    leader.treat_calls(|kind, _| (kind == Kind::InboxPropose).then_some(Fault::ReplyLost));
    let sent: Vec<_> = (0..4000).map(|n| publish(if n < 2000 { near } else { far }, GROUP, n, 500)).collect();
    let replica = leader.replication.groups().inbox_replica(GROUP).unwrap();
    let before = replica.replica().position().index;
    eventually("batches are repeated", || replica.replica().position().index > before + 4).await;
    leader.stop().await;

    let outcomes = soon(try_join_all(sent)).await.unwrap();
    assert!(outcomes.iter().all(|outcome| matches!(outcome, Outcome::Queued(queued) if queued.inboxes == 1)));
    for node in [near, far] {
        let of_each: (Vec<u16>, Vec<u16>) = numbers(&inbox(node, GROUP, "s").await).iter().partition(|n| **n < 2000);
        assert_eq!(of_each, ((0..2000).collect(), (2000..4000).collect()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_at_a_silent_leader_goes_to_its_successor_before_the_call_times_out() {
    let cluster = Cluster::with_inboxes(4, 1, 3).await;
    let leader = leader(&cluster, GROUP).await;
    let nodes = [follower(&cluster, GROUP), without_replica(&cluster, GROUP)];
    soon(try_join_all(nodes.map(|node| publish(node, GROUP, 0, 1)))).await.unwrap();
    leader.treat_calls(|kind, _| matches!(kind, Kind::InboxPropose | Kind::ReadPoint).then_some(Fault::NeverAnswered));

    let sent = timeout(Duration::from_millis(1950), try_join_all(nodes.map(|node| publish(node, GROUP, 1, 1))));
    leader.replication.resign_leadership().await;
    sent.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_a_large_outcome_nor_an_oversized_operation_stops_a_lane() {
    let cluster = Cluster::with_inboxes(2, 1, 1).await;
    let node = without_replica(&cluster, GROUP);
    let subscriptions: Vec<_> = (10..50).map(|n| subscription(n.to_string().repeat(30_000))).collect();
    let attachment = attach(node, GROUP, "s", 1).await.attachment;
    soon(propose(node, GROUP, Operation::Subscribe(attachment, subscriptions.clone()))).await.unwrap();
    assert_eq!(soon(publish(node, GROUP, 0, 33 << 20)).await, Err(InboxError::Unavailable));
    assert!(attach(node, GROUP, "s", 2).await.subscriptions == subscriptions);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_lane_frees_capacity_on_a_response_or_the_end_of_its_incarnation() {
    let cluster = Cluster::with_inboxes(2, 1, 1).await;
    let leader = leader(&cluster, GROUP).await;
    let node = without_replica(&cluster, GROUP);
    let log = node.replication.inboxes();

    let large = Operation::Publish(message(0, 1 << 20));
    let fill = || {
        leader.treat_calls(|kind, _| (kind == Kind::InboxPropose).then_some(Fault::Refused));
        (0..100)
            .take_while(|_| log.wait_for_capacity(GROUP).is_none())
            .inspect(|_| drop(propose(node, GROUP, large.clone())))
            .count()
    };
    assert_eq!(fill(), 64);

    let mut room = log.wait_for_capacity(GROUP).unwrap();
    assert!(!log.wait_until_idle(Duration::from_millis(50)).await);
    assert!((&mut room).now_or_never().is_none());

    leader.treat_calls(|_, _| None);
    soon(room).await;

    fill();
    let last = publish(node, GROUP, 1, 2 << 20);
    let room = log.wait_for_capacity(GROUP).unwrap();
    log.stop_serving().await;
    soon(room).await;
    assert_eq!(soon(last).await, Err(InboxError::NotServing));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retired_incarnation_loses_its_connections_and_the_next_one_is_served() {
    let cluster = Cluster::with_inboxes(1, 1, 1).await;
    let node = cluster.node(1);
    let me = NodeId(1);
    subscriber(node, GROUP, "s").await;
    let directory = DirectoryId([1; 16]);
    let addresses = NodeAddresses::default();
    let register = ClusterChange::RegisterIncarnation { node: me, directory, addresses, after: Incarnation(0) };
    for change in [register, ClusterChange::Retire { node: me, up_to: Incarnation(1) }] {
        node.replication.cluster().propose_change(&change, WITHIN).await.unwrap();
    }
    let hosted = node.replication.groups().inbox_replica(GROUP).unwrap();
    eventually("the client is away", || hosted.replica().read().state.state.counts().offline_sessions == 1).await;
    assert_eq!(soon(publish(node, GROUP, 0, 1)).await, Err(InboxError::NotServing));

    let log = node.replication.inboxes();
    log.stop_serving().await;
    log.start_serving(Owner { node: me, incarnation: Incarnation(2) });
    assert_eq!(soon(publish(node, GROUP, 1, 1)).await, Err(InboxError::NotServing));
    drop(log.propose(GROUP, Incarnation(2), Operation::Publish(message(2, 1))));
    assert!(log.wait_until_idle(WITHIN).await);
    assert_eq!(numbers(&inbox(node, GROUP, "s").await), [2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_sets_its_limits_and_reports_what_is_kept_and_dropped() {
    LazyLock::force(&METRICS);
    let shows = |line: &str| METRICS.render().lines().any(|found| found == line);

    // No other test of this process has this group, or fills an inbox.
    let cluster = Cluster::with_inboxes(1, 7, 1).await;
    let group = InboxGroup(6);
    let node = cluster.node(1);
    let progress = Progress { attachment: subscriber(node, group, "s").await.attachment, ..Progress::default() };
    soon(propose(node, group, Operation::Detach { progress, sent_below: 0, expiry_s: 3600 })).await.unwrap();
    soon(try_join_all((0..INBOX_LIMITS.messages + 3).map(|_| publish(node, group, 0, 1)))).await.unwrap();

    for line in [
        r#"rollcall_inbox_sessions{group="inboxes-6"} 1"#,
        r#"rollcall_inbox_messages{group="inboxes-6"} 5000"#,
        r#"rollcall_messages_dropped_total{reason="queue_full"} 3"#,
    ] {
        eventually(line, || shows(line)).await;
    }

    node.stop().await;
    assert!(shows(r#"rollcall_inbox_messages{group="inboxes-6"} 0"#));
}
