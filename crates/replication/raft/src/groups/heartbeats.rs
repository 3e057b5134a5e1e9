//! Sends the heartbeats of all groups from one timer, and stops openraft's own timer in each group that has a leader.
//!
//! openraft wakes every replica five times per heartbeat interval, and each leader picks its own moment to send. Here
//! the heartbeats for one peer share a packet, and a follower wakes only to answer them. Its timer, which starts
//! elections, runs again once the leader has been silent for the leader lease. openraft would start none before then.

use crate::groups::{Groups, group::GroupHandle};
use futures_util::future::join_all;
use rollcall_storage::next_tick;
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// Runs forever.
pub(crate) async fn run(groups: Arc<Groups>) {
    let config = groups.config();
    for tick in (0..u32::MAX).cycle() {
        next_tick(config.heartbeat).await;
        let mut due = groups.handles();
        due.retain(|handle| {
            let leads = handle.leading_term().is_some();
            handle.raft.runtime_config().tick(!leads && !has_append_within(handle, config.election_max));
            leads && tick.is_multiple_of(config.heartbeat_multiple(handle.id))
        });
        // A group that has stopped, or whose queue is full, misses this heartbeat.
        let heartbeats = join_all(due.iter().map(|handle| async { handle.raft.trigger().heartbeat().await }));
        let _ = timeout(config.heartbeat / 2, heartbeats).await;
    }
}

fn has_append_within(handle: &GroupHandle, time: Duration) -> bool {
    handle.last_append.lock().is_some_and(|arrived| arrived.elapsed() < time)
}
