//! A CONNECT that may resume a session waits while its partition elects a leader.

use crate::pair::Pair;
use rollcall_contracts::StatusError;
use rollcall_session::ConnectRefusal;
use std::{pin::pin, time::Duration};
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
