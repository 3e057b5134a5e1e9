//! Retained messages of real groups: kept from any node, found from every node, and there when a node is gone.

use crate::cluster::{Cluster, RETAINED_LIMITS, TestNode, WITHIN};
use rollcall_contracts::{
    RetainError, RetainedPosition, RetainedPublisher, RetainedReadError, RetainedStore as _, TopicSelection,
    WritePosition,
};
use rollcall_types::{Epoch, Message, MessageProperties, QoS};
use std::sync::Arc;
use tokio::time::{Instant, timeout};

fn message(topic: &str, payload: &str) -> Arc<Message> {
    Arc::new(Message {
        topic: topic.to_owned(),
        payload: payload.as_bytes().to_vec(),
        qos: QoS::AtLeastOnce,
        retain: true,
        properties: MessageProperties::default(),
    })
}

pub(crate) async fn keep(node: &TestNode, topic: &str, payload: &str) {
    node.replication.retained().store_message(message(topic, payload), "c".into()).await.unwrap();
}

/// All that matches, page by page; refusals are allowed only for a while.
pub(crate) async fn found(node: &TestNode, filter: &str) -> Vec<(String, String)> {
    let until = Instant::now() + WITHIN;
    let mut found = Vec::new();
    let mut place = RetainedPosition::default();
    loop {
        match node.replication.retained().matching(filter, place.clone()).await {
            Ok(page) => {
                found.extend(page.messages.into_iter().map(|m| (m.topic, String::from_utf8(m.payload).unwrap())));
                match page.next {
                    Some(next) => place = next,
                    None => break,
                }
            }
            Err(error) => assert!(Instant::now() < until, "no answer: {error}"),
        }
    }

    found.sort();
    found
}

pub(crate) fn pairs(expected: &[(&str, &str)]) -> Vec<(String, String)> {
    expected.iter().map(|(topic, payload)| ((*topic).to_owned(), (*payload).to_owned())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retained_message_is_readable_on_nodes_with_and_without_a_replica() {
    let cluster = Cluster::start(4, 6, 3).await;
    cluster.serve();

    let topics: Vec<String> = (0..12).map(|n| format!("plant/{n}/state")).collect();
    for (n, topic) in topics.iter().enumerate() {
        keep(cluster.node(1 + n as u64 % 4), topic, "old").await;
        keep(cluster.node(1 + (n + 1) as u64 % 4), topic, topic).await;
    }

    let until = Instant::now() + WITHIN;
    for node in cluster.nodes.values() {
        loop {
            keep(cluster.node(2), "plant/0/other", "x").await;
            let page =
                node.replication.retained().matching("plant/0/other", RetainedPosition::default()).await.unwrap();

            // A busy machine may take longer than a moment.
            match page.recent[..] {
                [(place, _)] => break assert_eq!(place, 0),
                _ => assert!(Instant::now() < until, "known as recent: {page:?}"),
            }
        }
    }

    let selection = TopicSelection { filter: "+/+/state", prefix: "plant/1" };
    for node in cluster.nodes.values() {
        let listing = node.replication.retained().list(selection, None, 2).await.unwrap();
        let listed: Vec<_> = listing.messages.into_iter().map(|one| one.message.topic).collect();
        assert_eq!(listed, ["plant/1/state", "plant/10/state"]);
        assert_eq!(node.replication.retained().count_selected(selection).await, Ok(3));
    }

    let mut expected: Vec<_> = topics.iter().map(|topic| (topic.clone(), topic.clone())).collect();
    expected.sort();
    for node in cluster.nodes.values() {
        assert_eq!(found(node, "plant/+/state").await, expected, "the newest of each, of all partitions");
        assert_eq!(
            found(node, "plant/0/#").await,
            pairs(&[("plant/0/other", "x"), ("plant/0/state", "plant/0/state")])
        );
        assert_eq!(found(node, "plant/3/state").await, pairs(&[("plant/3/state", "plant/3/state")]));
    }

    keep(cluster.node(3), "plant/0/other", "").await;
    for node in cluster.nodes.values() {
        assert_eq!(found(node, "plant/0/#").await, pairs(&[("plant/0/state", "plant/0/state")]), "cleared");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retained_message_survives_a_node_loss_and_reads_need_a_quorum() {
    let cluster = Cluster::start(3, 2, 3).await;
    cluster.serve();

    for topic in ["a", "b", "c", "d"] {
        keep(cluster.node(1), topic, topic).await;
    }

    cluster.node(1).stop().await;
    let expected = pairs(&[("a", "a"), ("b", "b"), ("c", "c"), ("d", "d")]);
    for survivor in [2, 3] {
        assert_eq!(found(cluster.node(survivor), "#").await, expected);
    }

    keep(cluster.node(2), "e", "e").await;
    cluster.node(3).stop().await;

    let alone = cluster.node(2).replication.retained();
    assert_eq!(alone.matching("#", RetainedPosition::default()).await, Err(RetainedReadError::NoQuorum));
    assert_eq!(alone.store_message(message("f", "f"), "c".into()).await, Err(RetainError::Unavailable));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_messages_come_in_bounded_pages_and_beyond_the_limit_they_are_refused() {
    let cluster = Cluster::start(1, 1, 1).await;
    cluster.serve();

    let retained = cluster.node(1).replication.retained();
    for n in 0..RETAINED_LIMITS.messages {
        retained.store_in_background(message(&format!("many/{n}"), "x"), "c".into()).unwrap();
    }

    // Behind all of them in the queue.
    assert_eq!(retained.store_message(message("one more", "x"), "c".into()).await, Err(RetainError::LimitReached));

    let first = retained.matching("#", RetainedPosition::default()).await.unwrap();
    assert!(first.next.is_some() && first.messages.len() < 1000, "{}", first.messages.len());
    assert_eq!(found(cluster.node(1), "many/+").await.len() as u64, RETAINED_LIMITS.messages);
    assert_eq!(retained.store_message(message("many/7", ""), "c".into()).await, Ok(()));
    assert_eq!(retained.store_message(message("one more", "x"), "c".into()).await, Ok(()), "room again");

    let large = message("large", &"x".repeat(3 << 20));
    assert_eq!(retained.store_message(large, "c".into()).await, Err(RetainError::TooLarge));
}

/// Nobody is told when such a message is kept; the next question on the same node finds it all the same.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unacknowledged_publish_is_visible_to_the_next_local_query() {
    let cluster = Cluster::start(3, 2, 3).await;
    cluster.serve();
    for node in [1, 2, 3] {
        for payload in ["x", "", "y"] {
            cluster
                .node(node)
                .replication
                .retained()
                .store_in_background(message("soon", payload), "c".into())
                .unwrap();

            let expected = if payload.is_empty() { vec![] } else { pairs(&[("soon", payload)]) };
            assert_eq!(found(cluster.node(node), "soon").await, expected);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_not_serving_retains_no_message() {
    let cluster = Cluster::start(1, 2, 1).await;
    let retained = cluster.node(1).replication.retained();
    assert_eq!(retained.store_message(message("a", "x"), "c".into()).await, Err(RetainError::NotServing));

    cluster.serve();
    keep(cluster.node(1), "a", "x").await;
    retained.stop_serving().await;
    assert_eq!(retained.store_message(message("a", "y"), "c".into()).await, Err(RetainError::NotServing));
    assert_eq!(found(cluster.node(1), "a").await, pairs(&[("a", "x")]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_will_repair_learns_that_a_later_connection_has_written() {
    let cluster = Cluster::with_inboxes(1, 1, 1).await;
    let replication = &cluster.node(1).replication;
    timeout(WITHIN, replication.groups().until_serving_format()).await.unwrap();

    let retained = replication.retained();
    let publisher = RetainedPublisher { client_id: "c", position: Some(WritePosition::of_publish(Epoch(2))) };
    retained.store_message(message("a", "new"), publisher).await.unwrap();
    assert_eq!(retained.advance_writer("c", "a", WritePosition::of_will(Epoch(1))).await, Err(RetainError::Outdated));
    assert_eq!(retained.advance_writer("c", "a", WritePosition::of_will(Epoch(2))).await, Ok(()));
    assert_eq!(retained.store_message(message("a", "late"), publisher).await, Err(RetainError::Outdated));
    assert_eq!(found(cluster.node(1), "a").await, pairs(&[("a", "new")]));
}
