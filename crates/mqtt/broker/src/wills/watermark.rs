//! A feed position that many CONNECTs wait for, while one of them at a time sends the request that advances it.

use rollcall_types::FeedPosition;
use std::time::Duration;
use tokio::{
    sync::{Mutex, watch},
    time::sleep,
};

#[derive(Debug, Default)]
pub(super) struct Watermark {
    reached: watch::Sender<Option<FeedPosition>>,
    requesting: Mutex<()>,
}

impl Watermark {
    pub(super) fn has_reached(&self, position: FeedPosition) -> bool {
        *self.reached.borrow() >= Some(position)
    }

    /// Repeats `request` until the position is reached. The caller sets the timeout.
    pub(super) async fn wait_for<F>(&self, position: FeedPosition, retry_delay: Duration, request: impl Fn() -> F)
    where
        F: Future<Output = Option<FeedPosition>>,
    {
        let advance = async {
            let _turn = self.requesting.lock().await;
            while *self.reached.borrow() < Some(position) {
                let reported = request().await;
                if reported > *self.reached.borrow() {
                    self.reached.send_replace(reported);
                } else {
                    sleep(retry_delay).await;
                }
            }
        };

        let mut reached = self.reached.subscribe();
        tokio::select! {
            biased;
            _ = reached.wait_for(|reached| *reached >= Some(position)) => {}
            () = advance => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::LogIndex;
    use tokio::time::timeout;

    #[tokio::test(start_paused = true)]
    async fn a_waiter_for_a_later_position_does_not_delay_an_earlier_one() {
        let watermark = Watermark::default();
        let delay = Duration::from_secs(1);
        let at = |index| FeedPosition::end_of_entry(LogIndex(index));
        let request = || async {
            sleep(delay).await;
            Some(at(5))
        };

        let wait = |index, limit| timeout(delay * limit, watermark.wait_for(at(index), delay, request));
        let (later, earlier) = tokio::join!(wait(6, 60), wait(5, 2));
        assert!(later.is_err() && earlier.is_ok());
    }
}
