//! The time that a new connection has left for its transport layers and its CONNECT.

use rollcall_types::BootTime;
use std::{cell::Cell, time::Duration};
use tokio::time::{Instant, sleep_until};

pub(crate) struct ConnectTimeout {
    limit_ms: u64,
    started_at: Cell<BootTime>,
    /// `None` if there is no limit.
    deadline: Cell<Option<Instant>>,
}

impl ConnectTimeout {
    /// A limit of 0 disables the timeout.
    pub(crate) fn new(limit_ms: u64, accepted_at: BootTime, now: BootTime) -> Self {
        let deadline = Cell::new(deadline(limit_ms, now.since(accepted_at)));
        ConnectTimeout { limit_ms, started_at: Cell::new(accepted_at), deadline }
    }

    pub(crate) fn started_at(&self) -> BootTime {
        self.started_at.get()
    }

    pub(super) fn restart(&self, now: BootTime) {
        self.started_at.set(now);
        self.deadline.set(deadline(self.limit_ms, 0));
    }

    async fn expired(&self) {
        while let Some(deadline) = self.deadline.get() {
            sleep_until(deadline).await;
            if self.deadline.get() == Some(deadline) {
                return;
            }
        }
        std::future::pending().await
    }

    /// Returns `None` if the timeout expires first.
    pub(crate) async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            result = work => Some(result),
            () = self.expired() => None,
        }
    }
}

fn deadline(limit_ms: u64, elapsed_ms: u64) -> Option<Instant> {
    Instant::now().checked_add(Duration::from_millis(limit_ms.saturating_sub(elapsed_ms))).filter(|_| limit_ms > 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn a_restart_gives_a_running_wait_the_whole_limit_again() {
        let start = Instant::now();
        let timeout = ConnectTimeout::new(10_000, BootTime(0), BootTime(1_000));
        let handshake = async {
            sleep(Duration::from_secs(8)).await;
            timeout.restart(BootTime(9_000));
            std::future::pending::<()>().await;
        };
        assert_eq!(timeout.run(handshake).await, None);
        assert_eq!((start.elapsed().as_secs(), timeout.started_at()), (18, BootTime(9_000)));
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_for_a_worker_counts_unless_the_timeout_is_disabled() {
        for (limit_ms, expected) in [(10_000, None), (0, Some(()))] {
            let timeout = ConnectTimeout::new(limit_ms, BootTime(0), BootTime(6_000));
            assert_eq!(timeout.run(sleep(Duration::from_secs(5))).await, expected);
        }
    }
}
