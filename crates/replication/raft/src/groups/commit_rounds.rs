//! Makes a busy leader start the log entries of all its groups together, at a fixed interval.
//!
//! CPU time follows packets and disk syncs, not operations, and the entries of one round share both. Waiting pays only
//! while many clients connect, so a quiet node and a lone client never wait. See
//! `docs/decisions/0047-a-busy-leader-commits-in-rounds.md`.

use parking_lot::Mutex;
use rollcall_storage::next_tick;
use std::{future::pending, time::Duration};
use tokio::time::{Instant, sleep_until};

const ROUND_INTERVAL: Duration = Duration::from_millis(5);

/// A node is busy if it has received this many claims in the current or the previous [`LOAD_WINDOW`].
const BUSY_CLAIMS_MIN: usize = 100;
const LOAD_WINDOW: Duration = Duration::from_secs(1);

/// Measures the connects to the partitions that this node leads.
pub(crate) struct CommitRounds {
    load: Mutex<Load>,
}

struct Load {
    uncommitted_claims: usize,
    window_started_at: Instant,
    current: Window,
    previous: Window,
}

#[derive(Default)]
struct Window {
    claims: usize,
    /// True if two claims were uncommitted at once, which a lone client cannot cause however fast it reconnects.
    has_concurrent_claims: bool,
}

impl Window {
    fn is_busy(&self) -> bool {
        self.claims >= BUSY_CLAIMS_MIN && self.has_concurrent_claims
    }
}

impl Load {
    fn advance(&mut self, now: Instant) {
        let age = now.saturating_duration_since(self.window_started_at);
        if age < LOAD_WINDOW {
            return;
        }

        let ended = std::mem::take(&mut self.current);
        self.previous = if age < 2 * LOAD_WINDOW { ended } else { Window::default() };
        self.window_started_at = now;
    }
}

impl CommitRounds {
    pub(crate) fn new() -> Self {
        let load = Load {
            uncommitted_claims: 0,
            window_started_at: Instant::now(),
            current: Window::default(),
            previous: Window::default(),
        };
        CommitRounds { load: Mutex::new(load) }
    }

    /// Counts the claims of a proposal. The caller keeps the result until the proposal has an outcome.
    pub(crate) fn record_claims(&self, count: usize) -> UncommittedClaims<'_> {
        let mut load = self.load.lock();
        load.advance(Instant::now());

        load.uncommitted_claims += count;
        load.current.claims += count;
        load.current.has_concurrent_claims |= load.uncommitted_claims > 1;

        UncommittedClaims { rounds: self, count }
    }

    /// Returns the start of the next round, or `None` if the node is not busy.
    fn next_round(&self) -> Option<Instant> {
        let mut load = self.load.lock();
        load.advance(Instant::now());

        let is_busy = load.current.is_busy() || load.previous.is_busy();
        is_busy.then(|| next_tick(ROUND_INTERVAL).deadline())
    }
}

pub(crate) struct UncommittedClaims<'a> {
    rounds: &'a CommitRounds,
    count: usize,
}

impl Drop for UncommittedClaims<'_> {
    fn drop(&mut self) {
        self.rounds.load.lock().uncommitted_claims -= self.count;
    }
}

/// Holds back one group's proposals until the next round.
pub(crate) struct RoundGate<'a> {
    rounds: &'a CommitRounds,
    closed_until: Option<Instant>,
}

impl<'a> RoundGate<'a> {
    pub(crate) fn new(rounds: &'a CommitRounds) -> Self {
        RoundGate { rounds, closed_until: None }
    }

    /// Returns true if the group may start entries now. `may_wait` says that it has proposals, and none is urgent.
    pub(crate) fn try_pass(&mut self, may_wait: bool) -> bool {
        self.closed_until = match self.closed_until {
            _ if !may_wait => None,
            Some(round) => (Instant::now() < round).then_some(round),
            None => self.rounds.next_round(),
        };
        self.closed_until.is_none()
    }

    /// Completes when the awaited round starts, and never if [`Self::try_pass`] has returned true.
    pub(crate) async fn round_started(&self) {
        match self.closed_until {
            Some(round) => sleep_until(round).await,
            None => pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    fn is_paced(rounds: &CommitRounds) -> bool {
        !RoundGate::new(rounds).try_pass(true)
    }

    #[tokio::test(start_paused = true)]
    async fn a_lone_client_never_waits_however_fast_it_connects() {
        let rounds = CommitRounds::new();
        for _ in 0..100 * BUSY_CLAIMS_MIN {
            let _claim = rounds.record_claims(1);
            let _release = rounds.record_claims(0);
            assert!(!is_paced(&rounds));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_few_concurrent_connects_never_wait() {
        let rounds = CommitRounds::new();
        for _ in 0..5 {
            drop(rounds.record_claims(BUSY_CLAIMS_MIN - 1));
            assert!(!is_paced(&rounds));
            advance(LOAD_WINDOW).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pacing_starts_with_a_storm_and_ends_within_two_windows_of_it() {
        let rounds = CommitRounds::new();
        drop(rounds.record_claims(BUSY_CLAIMS_MIN));
        assert!(is_paced(&rounds));

        advance(LOAD_WINDOW).await;
        assert!(is_paced(&rounds));
        advance(LOAD_WINDOW).await;
        assert!(!is_paced(&rounds));

        drop(rounds.record_claims(BUSY_CLAIMS_MIN));
        advance(2 * LOAD_WINDOW).await;
        assert!(!is_paced(&rounds), "a storm is forgotten even if nothing was proposed after it");
    }

    #[tokio::test(start_paused = true)]
    async fn a_proposal_waits_for_one_round_unless_an_urgent_one_joins_it() {
        let rounds = CommitRounds::new();
        drop(rounds.record_claims(BUSY_CLAIMS_MIN));
        let mut gate = RoundGate::new(&rounds);
        let began = Instant::now();

        assert!(!gate.try_pass(true));
        assert!(!gate.try_pass(true));
        gate.round_started().await;
        assert!(gate.try_pass(true));
        assert!(began.elapsed() <= ROUND_INTERVAL + Duration::from_millis(1), "timers round up to a millisecond");

        assert!(!gate.try_pass(true));
        assert!(gate.try_pass(false));
    }
}
