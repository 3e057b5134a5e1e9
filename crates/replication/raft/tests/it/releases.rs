//! Releases that find their partition's queue full.

use crate::cluster::{Cluster, WITHIN, answered, claim, id};
use futures_util::FutureExt as _;
use rollcall_contracts::{ClaimError, PresenceStore as _};
use rollcall_types::DisconnectReason;

#[tokio::test]
async fn a_release_that_finds_the_queue_full_takes_effect_when_it_is_retried() {
    let cluster = Cluster::start(1, 1, 1).await;
    cluster.serve();

    let presence = cluster.node(1).replication.presence();
    let epoch = presence.claim(claim("a")).await.unwrap().epoch;
    assert!(!presence.retry_releases());

    // The runtime has one thread, so the queue is not drained until this task waits.
    let release = |client| presence.release(id(client), epoch, DisconnectReason::ConnectionLost).now_or_never();
    while release("other").is_none() {}
    assert_eq!(release("a"), Some(Err(ClaimError::Busy)));
    assert!(presence.retry_releases(), "the queue is still full");

    let offline = async {
        while answered(cluster.node(1), "a").await.online {
            presence.retry_releases();
        }
    };
    tokio::time::timeout(WITHIN, offline).await.expect("the client is offline");
}
