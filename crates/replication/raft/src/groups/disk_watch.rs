//! Detects when this node cannot write to disk, and suspends its groups until it can.
//!
//! A suspended group sends no appends, starts no election, and responds to no Raft message, proposal or read. To its
//! peers the node appears unreachable, so they elect another leader. The serving layer gives up the lease
//! ([`Groups::until_write_fault`]).

use crate::{
    config::DISK_CHECK_INTERVAL,
    groups::{Groups, group::ReplicaActivity, stores::StartRaft},
};
use rollcall_storage::next_tick;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// Why this node cannot write.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum WriteFault {
    /// The store failed, or a group stopped with an error. Recovery requires a restart.
    #[error("{0}")]
    Failed(String),
    /// A write has taken longer than this duration. The fault clears when that write finishes.
    #[error("a write to the disk has not finished in {0:?}; the node resumes serving when it finishes")]
    Stalled(Duration),
}

/// Measures how long the same write stays in progress.
#[derive(Default)]
struct StallTimer {
    write: Option<u64>,
    waited: Duration,
}

impl StallTimer {
    /// Returns how long `write` has been in progress, given the time `elapsed` since the last call. One call counts for
    /// at most two check intervals, because a pause of the whole process does not indicate a slow disk.
    fn observe(&mut self, write: Option<u64>, elapsed: Duration) -> Duration {
        let is_same = write.is_some() && write == self.write;
        self.waited = if is_same { self.waited + elapsed.min(DISK_CHECK_INTERVAL * 2) } else { Duration::ZERO };
        self.write = write;
        self.waited
    }
}

/// Checks the disk periodically, and suspends or resumes the groups. Runs forever.
pub(crate) async fn run(groups: Arc<Groups>, store: Arc<dyn StartRaft>) {
    let timeout = groups.config().disk_stall_timeout;
    let mut timer = StallTimer::default();
    let mut checked = Instant::now();
    loop {
        next_tick(DISK_CHECK_INTERVAL).await;

        let before = std::mem::replace(&mut checked, Instant::now());
        let disk = store.disk_status();
        let handles = groups.handles();
        let is_stalled = timer.observe(disk.oldest_write, checked - before) >= timeout;
        let fault = match groups.write_fault() {
            failed @ Some(WriteFault::Failed(_)) => failed,
            _ => {
                let failure = disk.failure.or_else(|| handles.iter().find_map(|handle| handle.fatal_error()));
                failure.map(WriteFault::Failed).or(is_stalled.then_some(WriteFault::Stalled(timeout)))
            }
        };

        let activity = match fault {
            None => ReplicaActivity::Active,
            Some(WriteFault::Stalled(_)) => ReplicaActivity::Suspended,
            Some(WriteFault::Failed(_)) => ReplicaActivity::Failed,
        };
        handles.iter().for_each(|handle| handle.set_activity(activity));

        if *groups.write_fault.borrow() != fault {
            match &fault {
                Some(reason) => tracing::error!(%reason, "this node cannot write and stops serving"),
                None => tracing::info!("disk writes have recovered"),
            }
            groups.write_fault.send_replace(fault);
        }
    }
}

impl Groups {
    /// Returns the reason why this node cannot write, or `None` if it can.
    #[must_use]
    pub fn write_fault(&self) -> Option<WriteFault> {
        self.write_fault.borrow().clone()
    }

    /// Waits until this node cannot write.
    pub async fn until_write_fault(&self) {
        // The sender lives as long as `self`.
        let _ = self.write_fault.subscribe().wait_for(Option::is_some).await;
    }

    /// Waits until this node can write.
    pub async fn until_writable(&self) {
        let _ = self.write_fault.subscribe().wait_for(Option::is_none).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_time_of_one_write_counts_and_a_pause_of_the_process_does_not() {
        let mut timer = StallTimer::default();
        let tick = DISK_CHECK_INTERVAL;
        let waits = [None, None, Some(1), Some(1), Some(1), Some(2), Some(2)].map(|write| timer.observe(write, tick));
        assert_eq!(waits, [0, 0, 0, 1, 2, 0, 1].map(|ticks| tick * ticks));
        assert_eq!(timer.observe(Some(2), Duration::from_secs(20)), tick * 3);
        assert_eq!(timer.observe(None, tick), Duration::ZERO);
    }
}
