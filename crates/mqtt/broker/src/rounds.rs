//! Lets concurrent callers share one run of an expensive request.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Default)]
pub(crate) struct Rounds<T> {
    started: AtomicU64,
    running: tokio::sync::Mutex<()>,
    last_completed: Mutex<(u64, T)>,
}

impl<T: Clone> Rounds<T> {
    /// Returns the number of the latest round. It may have missed what happens from now on.
    pub(crate) fn latest(&self) -> u64 {
        self.started.load(Ordering::SeqCst)
    }

    /// Returns the result of a round after `outdated`. Awaits `request` only if no other caller completes one first.
    pub(crate) async fn after(&self, outdated: u64, request: impl Future<Output = T>) -> T {
        if let Some(result) = self.result_after(outdated) {
            return result;
        }

        let _running = self.running.lock().await;
        if let Some(result) = self.result_after(outdated) {
            return result;
        }

        let round = self.started.fetch_add(1, Ordering::SeqCst) + 1;
        let result = request.await;
        *self.last_completed.lock() = (round, result.clone());
        result
    }

    fn result_after(&self, outdated: u64) -> Option<T> {
        let last = self.last_completed.lock();
        (last.0 > outdated).then(|| last.1.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn callers_that_arrive_during_a_round_share_the_next_one() {
        let rounds = &Rounds::default();
        let call = |result: u8| async move {
            let request = async move {
                tokio::task::yield_now().await;
                result
            };
            rounds.after(rounds.latest(), request).await
        };
        assert_eq!(tokio::join!(call(1), call(2), call(3)), (1, 2, 2));
    }
}
