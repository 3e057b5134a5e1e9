//! A CONNECT that may resume a session waits while its partition elects a leader.

use crate::{messages::inbox_group::FakeInboxes, pair::Pair, world::id};
use rollcall_broker::{Extensions, HeldClaim};
use rollcall_contracts::{InboxLog, StatusError};
use rollcall_inbox::InboxMaintenance;
use rollcall_session::ConnectRefusal;
use rollcall_types::{Epoch, InboxGroup, QueuePolicy};
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};

#[tokio::test(start_paused = true)]
async fn a_connect_outlasts_an_election_that_fails_its_status_query() {
    let (pair, _held) = Pair::of_two().await;
    *pair.new.store.status.lock().unwrap() = Some(Err(StatusError::NoQuorum));
    let mut connect = pin!(pair.new.connect_for("plug", false, 60));
    assert!(timeout(Duration::from_secs(2), &mut connect).await.is_err());
    *pair.new.store.status.lock().unwrap() = None;
    assert!(timeout(Duration::from_secs(1), connect).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn only_a_missing_quorum_is_retried_and_only_for_a_limited_time() {
    for (error, seconds) in [(StatusError::NoQuorum, 3), (StatusError::Busy, 0), (StatusError::NotReady, 0)] {
        let (pair, _held) = Pair::of_two().await;
        *pair.new.store.status.lock().unwrap() = Some(Err(error));
        let start = Instant::now();
        assert_eq!(pair.refused().await, ConnectRefusal::Unavailable);
        assert_eq!((start.elapsed().as_secs(), pair.new.store.asked()), (seconds, 0), "{error}");
    }
}

/// The session is in the old node's memory. The new node has inbox groups, and its status queries fail.
async fn upgraded_pair() -> (Pair, HeldClaim) {
    let log = Arc::new(FakeInboxes::default());
    log.propose_maintenance(InboxGroup(0), InboxMaintenance::SetPolicy(QueuePolicy::DropNewest)).await.unwrap();
    let new = Extensions { inboxes: Some(log), ..Extensions::default() };
    let (pair, held) = Pair::extended(&[], false, Extensions::default(), new).await;
    *pair.new.store.status.lock().unwrap() = Some(Err(StatusError::NoQuorum));
    *pair.new.store.session.lock().unwrap() = Some(Epoch(0));
    (pair, held)
}

#[tokio::test(start_paused = true)]
async fn a_session_is_imported_and_resumed_without_a_status_query() {
    let (pair, _held) = upgraded_pair().await;
    for step in ["import", "resume"] {
        assert!(pair.new.connect_for("c", false, 60).await.session_present(), "{step}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_claim_that_is_already_replaced_leaves_the_session_on_its_node() {
    let (pair, _held) = upgraded_pair().await;
    let previous = pair.new.store.elsewhere.lock().unwrap().insert(id("c"), Epoch(1000)).unwrap();
    assert_eq!(pair.refused().await, ConnectRefusal::Displaced);
    pair.tells_claim(Epoch(100), previous);
    assert!(pair.new.connect_for("c", false, 60).await.session_present());
}
