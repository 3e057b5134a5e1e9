//! Stops actix from busy-polling an HTTP/1 connection. When pipelined requests fill its read buffer behind a slow one,
//! such as a device call or a long poll, its dispatcher wakes itself in every poll.

use futures_util::FutureExt;
use std::{
    future::poll_fn,
    pin::Pin,
    task::{Poll, ready},
    time::Duration,
};
use tokio::time::{Instant, Sleep, sleep};

/// A connection is stalled after this many consecutive polls without progress.
const IDLE_POLLS_MAX: u32 = 16;
/// A pause is this fraction of the stall so far, which keeps a pipeline of fast requests fast.
const PAUSE_DIVISOR: u32 = 4;
/// The resolution of the timer.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Runs the dispatcher, and pauses between its polls while `take_progress` returns false.
pub(crate) async fn pace(mut dispatcher: impl Future<Output = ()> + Unpin, take_progress: impl Fn() -> bool) {
    let mut idle_polls = 0_u32;
    let mut stalled_since = None::<Instant>;
    let mut pause: Option<Pin<Box<Sleep>>> = None;
    poll_fn(|context| {
        if let Some(timer) = &mut pause {
            ready!(timer.poll_unpin(context));
        }

        pause = None;
        if dispatcher.poll_unpin(context).is_ready() {
            return Poll::Ready(());
        }

        if take_progress() {
            idle_polls = 0;
            stalled_since = None;
        } else if idle_polls < IDLE_POLLS_MAX {
            idle_polls += 1;
        } else {
            let length = stalled_since.get_or_insert_with(Instant::now).elapsed() / PAUSE_DIVISOR;
            pause = (length >= PAUSE_MIN).then(|| Box::pin(sleep(length.min(PAUSE_MAX))));
        }

        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_dispatcher_that_only_wakes_itself_is_polled_rarely_and_completes() {
        let mut polls = 0_u32;
        let mut stalled_at = Instant::now();
        let mut late_polls = 0_u32;
        let dispatcher = poll_fn(|context| {
            context.waker().wake_by_ref();
            polls += 1;

            if polls <= IDLE_POLLS_MAX + 2 {
                stalled_at = Instant::now();
            }

            late_polls += u32::from(stalled_at.elapsed() > PAUSE_MAX);
            if stalled_at.elapsed() > PAUSE_MAX * 4 { Poll::Ready(()) } else { Poll::Pending }
        });

        pace(dispatcher, || false).await;
        assert!(late_polls < 20, "{late_polls}");
    }
}
