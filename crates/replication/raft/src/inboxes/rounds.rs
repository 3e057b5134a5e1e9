//! Makes one incarnation send its batches for different inbox groups at the same time, so that their log entries share
//! network packets and disk syncs on every node. One such set of batches is called a round.
//!
//! A log entry costs about as much as 50 messages. Publishers that were just acknowledged usually publish again at
//! once, so the node waits briefly for them before it sends the next batches. Otherwise the first publisher would get a
//! log entry to itself.

use crate::inboxes::limits::{LINGER_OPERATIONS_MAX, LINGER_TIMEOUT, ROUND_JOIN_WINDOW, ROUND_TIMEOUT};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

pub(crate) struct SendRounds {
    latest: Mutex<Round>,
    /// The number of operations, over all send queues, that are not in a batch yet.
    waiting: AtomicUsize,
    /// The next batches are sent without waiting for more operations once this many are queued.
    linger_target: AtomicUsize,
    changed: Notify,
}

struct Round {
    number: u64,
    started_at: Instant,
    /// The time at which the next set of batches may be sent, even if earlier batches are still in flight or few
    /// operations are queued.
    deadline: Instant,
    batches_in_flight: usize,
    /// The total number of operations in the batches that were sent together; `None` once the first of them has
    /// completed.
    operations: Option<usize>,
}

/// Permission to send one batch. The number identifies the set of batches that are sent together with it.
pub(crate) struct RoundTicket(u64);

impl SendRounds {
    pub(crate) fn new() -> Self {
        let now = Instant::now();
        let latest =
            Mutex::new(Round { number: 0, started_at: now, deadline: now, batches_in_flight: 0, operations: None });
        SendRounds { latest, waiting: AtomicUsize::new(0), linger_target: AtomicUsize::new(0), changed: Notify::new() }
    }

    /// Counts a queued operation. Must be called before a batch can dequeue the operation.
    pub(crate) fn record_queued(&self) {
        if self.waiting.fetch_add(1, SeqCst) + 1 == self.linger_target.load(SeqCst) {
            self.changed.notify_waiters();
        }
    }

    /// Waits until a batch may be sent. A full batch does not linger for more operations.
    pub(crate) async fn join_round(&self, is_full: bool) -> RoundTicket {
        let round_on_arrival = self.latest.lock().number;
        loop {
            let changed = self.changed.notified();
            match self.try_join_round(round_on_arrival, is_full) {
                Ok(ticket) => return ticket,
                Err(retry_at) => {
                    let _ = timeout_at(retry_at, changed).await;
                }
            }
        }
    }

    /// Joins the latest round, or starts the next one. If neither is allowed yet, returns the latest time to try again.
    fn try_join_round(&self, round_on_arrival: u64, is_full: bool) -> Result<RoundTicket, Instant> {
        let mut round = self.latest.lock();
        let now = Instant::now();

        // A batch may join a round that began while it waited, or just before, until a batch of that round completes.
        let none_completed = round.operations.is_some();
        let began_while_waiting = round.number != round_on_arrival;
        let may_join = none_completed && (began_while_waiting || now < round.started_at + ROUND_JOIN_WINDOW);

        if !may_join {
            // Before its deadline, the next round needs the previous one to be complete and enough queued operations.
            let has_enough = is_full || self.waiting.load(SeqCst) >= self.linger_target.load(SeqCst);
            if now < round.deadline && (round.batches_in_flight > 0 || !has_enough) {
                return Err(round.deadline);
            }

            *round = Round {
                number: round.number + 1,
                started_at: now,
                deadline: now + ROUND_TIMEOUT,
                batches_in_flight: 0,
                operations: Some(0),
            };
            self.changed.notify_waiters();
        }

        round.batches_in_flight += 1;
        Ok(RoundTicket(round.number))
    }

    /// Records the number of operations that a batch has dequeued.
    pub(crate) fn record_sent(&self, ticket: &RoundTicket, operations: usize) {
        self.waiting.fetch_sub(operations, SeqCst);

        let mut round = self.latest.lock();
        if round.number == ticket.0
            && let Some(total) = &mut round.operations
        {
            *total += operations;
        }
    }

    /// Records that a batch has completed. Call it before the batch's publishers are acknowledged.
    ///
    /// The next batches wait until the number of queued operations reaches three quarters of the number that were
    /// outstanding. They wait at most half as long as the current batches took.
    pub(crate) fn record_completed(&self, ticket: RoundTicket) {
        let mut round = self.latest.lock();
        if round.number != ticket.0 {
            // The batch was slow, and a later round has begun without it.
            return;
        }

        // The first batch to complete sets the number of operations that the next round waits for.
        if let Some(operations) = round.operations.take() {
            let outstanding = operations + self.waiting.load(SeqCst);
            self.linger_target.store((outstanding * 3 / 4).min(LINGER_OPERATIONS_MAX), SeqCst);
        }

        // The last one sets how long the next round waits for them.
        round.batches_in_flight -= 1;
        if round.batches_in_flight == 0 {
            let now = Instant::now();
            round.deadline = now + LINGER_TIMEOUT.min((now - round.started_at) / 2);
            self.changed.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::{join, time::sleep};

    /// A lane that gets operations at one millisecond, and whose batch takes so long. Returns when the batch left.
    async fn lane(rounds: &SendRounds, at_ms: u64, operations: usize, takes_ms: u64) -> u128 {
        let began = Instant::now();
        sleep(Duration::from_millis(at_ms)).await;
        (0..operations).for_each(|_| rounds.record_queued());

        let turn = rounds.join_round(false).await;
        let left = began.elapsed().as_millis();
        rounds.record_sent(&turn, operations);
        sleep(Duration::from_millis(takes_ms)).await;
        rounds.record_completed(turn);
        left
    }

    #[tokio::test(start_paused = true)]
    async fn lanes_that_miss_a_round_leave_together_when_its_last_batch_is_settled() {
        let all = &SendRounds::new();
        let left = join!(lane(all, 0, 1, 3), lane(all, 0, 1, 5), lane(all, 1, 3, 1), lane(all, 4, 3, 1));
        assert_eq!(left, (0, 0, 5, 5));
    }

    #[tokio::test(start_paused = true)]
    async fn a_group_that_does_not_answer_holds_the_others_up_once_and_briefly() {
        let all = &SendRounds::new();
        let left = join!(lane(all, 0, 1, 52), lane(all, 1, 1, 2), lane(all, 50, 1, 5), lane(all, 51, 3, 1));
        assert_eq!(left, (0, ROUND_TIMEOUT.as_millis(), 50, 55), "its late answer ends no other round");
    }

    #[tokio::test(start_paused = true)]
    async fn a_round_lingers_briefly_for_most_recent_writers_but_not_for_a_single_one() {
        let waited_ms = async |in_flight, took_ms, returning| {
            let all = &SendRounds::new();
            lane(all, 0, in_flight, took_ms).await;
            join!(lane(all, 0, 1, 1), lane(all, 1, returning, 1)).0
        };

        assert_eq!(waited_ms(1, 6, 1).await, 0);
        assert_eq!(waited_ms(16, 6, 11).await, 1);
        assert_eq!(waited_ms(16, 6, 10).await, 3);
        assert_eq!(waited_ms(16, 1000, 1).await, LINGER_TIMEOUT.as_millis());
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_batch_waits_for_no_more_operations() {
        let all = &SendRounds::new();
        lane(all, 0, 16, 6).await;
        let began = Instant::now();
        all.join_round(true).await;
        assert_eq!(began.elapsed(), Duration::ZERO);
    }
}
