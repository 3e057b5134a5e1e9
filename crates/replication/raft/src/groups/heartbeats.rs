//! Sends the heartbeats of all groups from one timer.
//!
//! With openraft's own timer, each leader picks its own moment to send. Here the heartbeats for one peer share a packet,
//! and a follower wakes once to answer them all.

use crate::groups::Groups;
use futures_util::future::join_all;
use rollcall_storage::next_tick;
use std::sync::Arc;
use tokio::time::timeout;

/// Runs forever.
pub(crate) async fn run(groups: Arc<Groups>) {
    let config = groups.config();
    for tick in (0..u32::MAX).cycle() {
        next_tick(config.heartbeat).await;
        let mut due = groups.handles();
        due.retain(|handle| {
            handle.leading_term().is_some() && tick.is_multiple_of(config.heartbeat_multiple(handle.id))
        });

        // A group that has stopped, or whose queue is full, misses this heartbeat.
        let heartbeats = join_all(due.iter().map(|handle| async { handle.raft.trigger().heartbeat().await }));
        let _ = timeout(config.heartbeat / 2, heartbeats).await;
    }
}
