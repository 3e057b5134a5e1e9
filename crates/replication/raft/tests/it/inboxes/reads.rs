//! Readers are woken and served on every node: the leader, a follower, one that is cut off, one without a replica.

use super::*;
use crate::cluster::Fault;
use futures_util::future::{join_all, try_join_all};
use rollcall_contracts::InboxError;
use rollcall_proto::Kind;

/// Waits as a connection does, and returns how many messages it then finds.
async fn woken(node: &TestNode, attached: &AttachResult, mut after: LogIndex) -> usize {
    let log = node.replication.inboxes();
    loop {
        let changed = log.wait_for_changes(GROUP, after).await.unwrap();
        after = changed.through;
        if changed.attachments != Some(Vec::new()) {
            assert_eq!(changed.attachments, Some(vec![attached.attachment]));

            let ask = InboxReadRequest {
                reader: Reader::Connection(attached.attachment),
                from: 0,
                max_messages: 10,
                max_bytes: 1000,
            };

            return log.read(GROUP, attached.index, vec![ask]).await.unwrap().remove(0).unwrap().items.len();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_wakes_its_readers_on_every_node_and_an_idle_group_writes_nothing() {
    let cluster = Cluster::with_inboxes(4, 1, 3).await;
    let mut readers = Vec::new();
    for (id, node) in &cluster.nodes {
        readers.push((node, subscriber(node, GROUP, &id.to_string()).await));
    }
    let (index, _) = session(cluster.node(1), GROUP, "1").await;
    let idle =
        try_join_all(cluster.nodes.values().map(|node| node.replication.inboxes().wait_for_changes(GROUP, index)));
    assert!(soon(idle).await.unwrap().iter().all(|changed| changed.attachments == Some(Vec::new())));
    assert_eq!(session(cluster.node(1), GROUP, "1").await.0, index);

    follower(&cluster, GROUP).treat_calls(|kind, _| (kind == Kind::RaftAppend).then_some(Fault::Refused));
    drop(publish(cluster.node(1), GROUP, 0, 1));
    assert_eq!(soon(join_all(readers.iter().map(|(node, attached)| woken(node, attached, index)))).await, [1; 4]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_is_bounded_and_needs_no_quorum_but_a_query_does() {
    let cluster = Cluster::with_inboxes(2, 1, 2).await;
    let node = leader(&cluster, GROUP).await;
    subscriber(node, GROUP, "s").await;
    soon(publish(node, GROUP, 0, 3 << 20)).await.unwrap();
    let (index, _) = session(node, GROUP, "s").await;
    follower(&cluster, GROUP).stop().await;

    let log = node.replication.inboxes();
    let pages = log.read(GROUP, index, vec![ask("nobody", 0), ask("s", 0), ask("s", 0)]).await.unwrap();
    assert_eq!(
        pages.iter().map(|page| page.as_ref().map(|page| page.items.len())).collect::<Vec<_>>(),
        [None, Some(1)]
    );
    let ahead = log.read(GROUP, LogIndex(index.0 + 1), vec![ask("s", 0)]);
    let (ahead, query) = tokio::join!(ahead, log.query(GROUP, Query::Session(id("s"))));
    assert_eq!([ahead.err(), query.err()], [Some(InboxError::Unavailable); 2]);
}
