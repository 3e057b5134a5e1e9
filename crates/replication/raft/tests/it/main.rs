//! The presence store of real groups: claims, releases, read points, from every node and without some of them.
#![allow(clippy::unwrap_used, clippy::expect_used, missing_docs)]

mod clocks;
mod cluster;
mod feeds;
mod inboxes;
mod releases;
mod restoring;
mod retained;
mod retained_probes;
mod serving_format;
mod violations;

use cluster::{Cluster, WITHIN, answered, claim, eventually, id};
use rollcall_contracts::{ClaimError, PeerCall, PresenceStore as _, StatusError};
use rollcall_presence::ClaimDetails;
use rollcall_proto::{Kind, RaftAppendRequest, RaftLogId, RaftVote, RaftVoteReply, RaftVoteRequest};
use rollcall_types::{DisconnectReason, GroupId, Message, MessageProperties, NodeId, PartitionId, QoS, Will};
use std::time::{Duration, Instant};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claim_on_one_node_shows_on_every_node_and_so_does_its_release() {
    let cluster = Cluster::start(3, 2, 3).await;
    cluster.serve();

    for text in ["VIN0000001", "VIN0000002", "a/%+ ü"] {
        let granted = cluster.node(1).replication.presence().claim(claim(text)).await.unwrap();
        for node in cluster.nodes.values() {
            let answer = node.replication.presence().status(id(text)).await.unwrap();
            assert!(answer.online);
            assert_eq!(answer.epoch, Some(granted.epoch));
            assert_eq!(answer.node.unwrap().0, "n1");
        }

        let presence = cluster.node(1).replication.presence();
        assert_eq!(presence.release(id(text), granted.epoch, DisconnectReason::Normal).await, Ok(true));

        for node in cluster.nodes.values() {
            assert!(!node.replication.presence().status(id(text)).await.unwrap().online);
        }
    }
    assert!(!answered(cluster.node(2), "never seen").await.online);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claim_elsewhere_displaces_and_an_old_release_changes_nothing() {
    let cluster = Cluster::start(3, 2, 3).await;
    cluster.serve();

    let first = cluster.node(1).replication.presence().claim(claim("twice")).await.unwrap();
    let second = cluster.node(2).replication.presence().claim(claim("twice")).await.unwrap();
    assert!(second.epoch > first.epoch);

    let displaced = second.displaced.unwrap();
    assert_eq!((displaced.epoch, displaced.owner.node), (first.epoch, NodeId(1)));

    let released =
        cluster.node(1).replication.presence().release(id("twice"), first.epoch, DisconnectReason::Takeovered);
    assert_eq!(released.await, Ok(false));

    let answer = answered(cluster.node(3), "twice").await;
    assert!(answer.online);
    assert_eq!(answer.epoch, Some(second.epoch));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_abandoned_claim_is_released_automatically() {
    let cluster = Cluster::start(3, 1, 3).await;
    cluster.serve();
    let presence = cluster.node(2).replication.presence();

    // Polled once, so that it is queued, then dropped.
    assert!(futures_util::FutureExt::now_or_never(presence.claim(claim("gone"))).is_none());
    assert!(presence.wait_for_releases(WITHIN).await);

    let answer = answered(cluster.node(1), "gone").await;
    assert!(!answer.online);
    assert!(answer.epoch.is_some(), "it was claimed before it was released");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_quorum_there_is_no_answer_and_no_claim() {
    // A refusal within the deadline, never a guess.
    let cluster = Cluster::start(3, 1, 3).await;
    cluster.serve();
    cluster.node(1).replication.presence().claim(claim("kept")).await.unwrap();
    cluster.node(2).stop().await;
    cluster.node(3).stop().await;

    let presence = cluster.node(1).replication.presence();
    let begun = Instant::now();
    assert_eq!(presence.status(id("kept")).await, Err(StatusError::NoQuorum));
    assert_eq!(presence.status(id("never seen")).await, Err(StatusError::NoQuorum));
    assert!(begun.elapsed() < Duration::from_secs(4));
    assert_eq!(presence.claim(claim("new")).await, Err(ClaimError::Unavailable));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_replica_answers_and_claims() {
    let cluster = Cluster::start(4, 6, 3).await;
    cluster.serve();
    for n in 0..24 {
        let text = format!("far-{n}");
        let owner = 1 + n % 4;
        cluster.node(owner).replication.presence().claim(claim(&text)).await.unwrap();
        for node in cluster.nodes.values() {
            let answer = answered(node, &text).await;
            assert!(answer.online, "{text}");
            assert_eq!(answer.node.unwrap().0, format!("n{owner}"));
        }
    }

    let leaders: std::collections::BTreeSet<_> = (0..6)
        .map(|p| {
            let (_, node) = cluster
                .nodes
                .iter()
                .find(|(_, n)| {
                    n.replication
                        .groups()
                        .hosted_partitions()
                        .get(&PartitionId(p))
                        .is_some_and(|g| g.handle().is_leader())
                })
                .unwrap();

            node.replication.groups().me()
        })
        .collect();
    assert!(leaders.len() >= 3, "leaders stand on at least three nodes: {leaders:?}");
}

fn will(bytes: usize) -> Will {
    let message = Message {
        topic: "gone".to_owned(),
        payload: vec![7; bytes],
        qos: QoS::AtMostOnce,
        retain: false,
        properties: MessageProperties::default(),
    };

    Will { message, delay_s: 0 }
}

/// Entries are bounded by bytes, not only by count; otherwise the mesh or the store would refuse one for ever.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_of_large_wills_is_spread_over_entries_that_every_part_can_carry() {
    const CLIENTS: usize = 100;

    let cluster = Cluster::start(3, 1, 3).await;
    cluster.serve();
    let presence = cluster.node(2).replication.presence();

    // 6 MiB: several entries.
    let claims = (0..CLIENTS).map(|n| {
        let details = ClaimDetails { will: Some(will(64 * 1024)), ..claim(&format!("large-{n}")) };
        async move {
            while let Err(error) = presence.claim(details.clone()).await {
                assert_eq!(error, ClaimError::Unavailable, "a slow machine may pass the deadline, nothing else");
            }
        }
    });

    tokio::time::timeout(WITHIN * 3, futures_util::future::join_all(claims)).await.unwrap();
    for node in cluster.nodes.values() {
        assert!(answered(node, "large-0").await.online);
        assert!(answered(node, &format!("large-{}", CLIENTS - 1)).await.online);
        assert!(node.replication.groups().handles().iter().all(|group| group.failure().is_none()));
    }

    let too_large = ClaimDetails { will: Some(will(3 << 20)), ..claim("too-large") };
    assert_eq!(presence.claim(too_large).await, Err(ClaimError::TooLarge));
    assert!(!answered(cluster.node(1), "too-large").await.online);
}

/// Encodes a Raft message as a peer would.
fn raft_payload(message: &impl prost::Message) -> bytes::Bytes {
    [vec![2], message.encode_to_vec()].concat().into()
}

/// Encodes the request of node 3 for a vote.
fn vote_request(term: u64, last: RaftLogId) -> bytes::Bytes {
    let vote = Some(RaftVote { term, node: 3, committed: false });

    raft_payload(&RaftVoteRequest { vote, last: Some(last), ..RaftVoteRequest::default() })
}

fn is_granted(reply: &[u8]) -> bool {
    <RaftVoteReply as prost::Message>::decode(&reply[1..]).unwrap().granted
}

/// Read points rest on this: a vote is granted only after the saved term was raised (docs/decisions/0004).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_vote_is_granted_only_after_the_saved_term_was_raised() {
    let cluster = Cluster::start(3, 1, 3).await;
    let group = GroupId::partition(PartitionId(0));
    let node = cluster.node(2);
    let handle = node.replication.groups().handle(group).unwrap();
    eventually("the replica has the log", || handle.progress().0 > 0).await;

    // Without a leader that renews its lease there is nothing to keep the replica from granting.
    cluster.node(1).stop().await;
    cluster.node(3).stop().await;

    for _ in 0..50 {
        let term = handle.saved_term() + 1;
        let call = PeerCall {
            from: NodeId(3),
            kind: Kind::RaftVote as u32,
            group: group.0,
            payload: vote_request(term, RaftLogId { term: term - 1, index: 1_000_000 }),
            deadline_ms: 1000,
        };

        let reply = node.replication.handle_peer_request(Kind::RaftVote, call).await.unwrap();
        if is_granted(&reply) {
            assert!(handle.saved_term() >= term);
            return;
        }

        // Within the last leader's lease a follower grants nothing: ask again a little later.
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    panic!("no vote was ever granted, so nothing was shown");
}

/// What a node's own log has does not tell what it lacks: readiness, and with it a rolling upgrade, rests on what a leader
/// says.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_returning_replica_learns_its_lag_from_the_leader() {
    let cluster = Cluster::start(3, 1, 3).await;
    let group = GroupId::partition(PartitionId(0));
    let node = cluster.node(2);
    let handle = node.replication.groups().handle(group).unwrap();
    eventually("it lacks nothing", || handle.apply_lag() == Some(0)).await;
    cluster.node(1).stop().await;
    cluster.node(3).stop().await;

    let term = handle.saved_term() + 1;
    let far = Some(RaftLogId { term, index: 100_000 });
    let vote = Some(RaftVote { term, node: 3, committed: true });
    let heartbeat = RaftAppendRequest { vote, previous: far, commit: far, ..RaftAppendRequest::default() };
    let call = PeerCall {
        from: NodeId(3),
        kind: Kind::RaftAppend as u32,
        group: group.0,
        payload: raft_payload(&heartbeat),
        deadline_ms: 1000,
    };

    node.replication.handle_peer_request(Kind::RaftAppend, call).await.unwrap();
    eventually("it lacks almost all", || handle.apply_lag().is_some_and(|behind| behind > 99_000)).await;
    assert!(handle.progress().1 < 1000, "its own log has nothing of it");
}

/// A node that missed the move still counts the erased replica as a voter.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_erased_replica_votes_only_for_a_candidate_that_has_its_last_entry() {
    let cluster = Cluster::start(3, 1, 3).await;
    let group = GroupId::partition(PartitionId(0));
    let before = cluster.node(2).replication.groups().handle(group).unwrap();
    eventually("the replica has the log", || before.progress().0 > 0).await;
    let replication = cluster.node(2).restart_with_erased(group).await;
    let handle = replication.groups().handle(group).unwrap();
    assert_eq!((handle.progress(), handle.saved_term()), ((0, 0), before.saved_term()));
    let term = handle.saved_term();
    let grants = async |kind: Kind, last_term, last_index| {
        let payload = vote_request(term + 1, RaftLogId { term: last_term, index: last_index });
        let call = PeerCall { from: NodeId(3), kind: kind as u32, group: group.0, payload, deadline_ms: 1000 };
        let reply = replication.handle_peer_request(kind, call).await;
        reply.is_ok_and(|reply| is_granted(&reply))
    };

    // A restarted follower grants nothing until its last leader's lease is over.
    let started = Instant::now();
    while !grants(Kind::RaftPreVote, term, 1_000).await {
        assert!(started.elapsed() < WITHIN, "the lease never ended");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    for kind in [Kind::RaftPreVote, Kind::RaftVote] {
        assert!(!grants(kind, 0, 0).await, "{kind:?}");
        assert!(grants(kind, term, 1_000).await, "{kind:?}");
    }
    replication.shutdown().await;
}
