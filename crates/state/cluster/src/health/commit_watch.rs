//! Decides when a leader whose entries do not commit hands over.
//!
//! It does so only if its own links are the likely cause. If the followers' disks are slow, another leader would wait
//! as long, and the election would need those disks too.

use super::{COMMIT_WAIT_MS_MAX, WaitTimer};
use rollcall_types::BootTime;

/// Each handover doubles the wait before the next, so that an entry that is slow under every leader still commits.
const DOUBLINGS_MAX: u32 = 4;
/// Earlier handovers are forgotten after this long without a stall.
const CALM_MS: u64 = 10_000;
/// How long a leader stays silent after it has asked for an election. A bad link can lose that request, and then the
/// followers need this silence to elect a leader themselves.
const LEAVING_MS: u64 = 3_000;

/// How the other voters respond to a leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Followers {
    /// Too few are connected to elect a leader without this node.
    TooFew,
    /// A quorum of them acknowledges heartbeats in time, so no write is pending on their disks.
    Prompt,
    /// They respond to probes, but their heartbeats are late, as they are behind a slow disk write.
    Busy,
    /// Even probes, which need no disk, time out.
    Unresponsive,
}

/// The state of a leader's log at one moment.
#[derive(Clone, Copy, Debug)]
pub struct CommitSample {
    pub term: u64,
    pub committed: u64,
    pub last: u64,
    pub followers: Followers,
    /// True if this node is giving up another group because its links lose packets.
    pub has_lossy_links: bool,
}

/// Watches the commits of one group while this node leads it.
#[derive(Default, Debug)]
pub struct CommitWatch {
    term: u64,
    oldest_entry: WaitTimer,
    next_commit: WaitTimer,
    /// Whether a probe has timed out while the oldest entry was waiting.
    has_probe_failed: bool,
    /// When a probe last timed out in this term.
    probe_failed_at: Option<BootTime>,
    /// When this node last asked for an election in this term.
    leaving_since: Option<BootTime>,
    history: History,
}

/// What outlasts a term.
#[derive(Clone, Copy, Default, Debug)]
struct History {
    handovers: u32,
    stalled_at: BootTime,
    /// When this node last handed over because its links lose packets.
    lost_packets_at: Option<BootTime>,
}

impl CommitWatch {
    /// Records a sample, and returns true if the leader should hand over now.
    pub fn observe(&mut self, sample: CommitSample, now: BootTime) -> bool {
        let CommitSample { term, committed, last, followers, has_lossy_links } = sample;
        if term != self.term {
            *self = CommitWatch { term, history: self.history, ..Self::default() };
        }

        let waited_ms = self.oldest_entry.observe(committed, last, now);
        let stuck_ms = self.next_commit.observe(committed, last.min(committed.saturating_add(1)), now);
        if waited_ms == 0 {
            self.has_probe_failed = false;
        }
        if followers == Followers::Unresponsive {
            self.has_probe_failed = true;
            self.probe_failed_at = Some(now);
        }

        let history = &mut self.history;
        if now.since(history.stalled_at) >= CALM_MS {
            history.handovers = 0;
        }
        if waited_ms > COMMIT_WAIT_MS_MAX {
            history.stalled_at = now;
        }

        if followers == Followers::TooFew {
            self.leaving_since = None;
            return false;
        }

        let patience_ms = COMMIT_WAIT_MS_MAX << history.handovers;
        let loses_entries = followers == Followers::Prompt && stuck_ms > patience_ms;
        let loses_packets = self.has_probe_failed && waited_ms > patience_ms;
        let shares_links = has_lossy_links && history.handovers == 0 && is_within(self.probe_failed_at, CALM_MS, now);
        if !(loses_entries || loses_packets || shares_links) {
            return false;
        }

        history.handovers = (history.handovers + 1).min(DOUBLINGS_MAX);
        history.stalled_at = now;
        history.lost_packets_at = loses_packets.then_some(now);

        // If this node remains the leader, the next attempt waits from now.
        *self = CommitWatch { term, leaving_since: Some(now), history: *history, ..Self::default() };
        true
    }

    /// Returns true if the leader must send no appends, because it is handing over.
    #[must_use]
    pub fn is_leaving(&self, now: BootTime) -> bool {
        is_within(self.leaving_since, LEAVING_MS, now)
    }

    /// Returns the value of [`CommitSample::has_lossy_links`] for the node's other groups.
    #[must_use]
    pub fn has_lossy_links(&self, now: BootTime) -> bool {
        is_within(self.history.lost_packets_at, LEAVING_MS, now)
    }
}

fn is_within(since: Option<BootTime>, period_ms: u64, now: BootTime) -> bool {
    since.is_some_and(|since| now.since(since) < period_ms)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::Range;

    fn stuck(followers: Followers) -> CommitSample {
        CommitSample { term: 1, committed: 5, last: 6, followers, has_lossy_links: false }
    }

    /// Samples every 100 ms, and returns the times of the handovers.
    fn handovers(watch: &mut CommitWatch, during: Range<u64>, sample: impl Fn(u64) -> CommitSample) -> Vec<u64> {
        during.step_by(100).filter(|now| watch.observe(sample(*now), BootTime(*now))).collect()
    }

    #[test]
    fn a_leader_whose_entries_are_lost_hands_over_with_a_growing_delay() {
        let times = handovers(&mut CommitWatch::default(), 0..50_000, |_| stuck(Followers::Prompt));
        assert_eq!(times, [1100, 3300, 7500, 15_700, 31_900, 48_100]);
    }

    #[test]
    fn the_delay_carries_over_to_the_next_term_unless_the_group_was_calm() {
        let mut watch = CommitWatch::default();
        let in_term = |term| move |_| CommitSample { term, ..stuck(Followers::Prompt) };

        assert_eq!(handovers(&mut watch, 0..1200, in_term(1)), [1100]);
        assert_eq!(handovers(&mut watch, 4000..6200, in_term(4)), [6100]);
        assert_eq!(handovers(&mut watch, 20_000..21_200, in_term(6)), [21_100]);
    }

    #[test]
    fn a_leader_stays_if_no_other_could_do_better() {
        for followers in [Followers::Busy, Followers::TooFew] {
            assert!(handovers(&mut CommitWatch::default(), 0..30_000, |_| stuck(followers)).is_empty());
        }
    }

    #[test]
    fn slow_commits_cause_a_handover_only_if_a_probe_fails_meanwhile() {
        let slow = |now: u64, followers| CommitSample { committed: now / 500, last: now / 500 + 4, ..stuck(followers) };
        let mut watch = CommitWatch::default();
        assert!(handovers(&mut watch, 0..10_000, |now| slow(now, Followers::Prompt)).is_empty());

        let lossy = |now| slow(now, if now == 10_300 { Followers::Unresponsive } else { Followers::Busy });
        assert_eq!(handovers(&mut watch, 10_000..20_000, lossy), [11_100]);
    }

    #[test]
    fn a_leader_stays_silent_after_a_handover_while_others_could_be_elected() {
        let mut watch = CommitWatch::default();
        assert_eq!(handovers(&mut watch, 0..1200, |_| stuck(Followers::Unresponsive)), [1100]);

        handovers(&mut watch, 1200..2000, |_| CommitSample { committed: 6, ..stuck(Followers::Prompt) });
        assert_eq!([2000, 4100].map(|now| watch.is_leaving(BootTime(now))), [true, false]);
        assert!(watch.has_lossy_links(BootTime(2000)));

        watch.observe(stuck(Followers::TooFew), BootTime(2000));
        assert!(!watch.is_leaving(BootTime(2000)));
    }

    #[test]
    fn an_idle_group_follows_another_one_only_if_its_own_probes_have_failed() {
        for (first, expected) in [(Followers::Unresponsive, &[2000][..]), (Followers::Prompt, &[])] {
            let idle = |now| {
                let followers = if now == 0 { first } else { Followers::Prompt };
                CommitSample { last: 5, has_lossy_links: now >= 2000, ..stuck(followers) }
            };

            assert_eq!(handovers(&mut CommitWatch::default(), 0..5000, idle), expected);
        }
    }

    #[test]
    fn an_idle_leader_does_not_hand_over() {
        let idle = |_| CommitSample { last: 5, ..stuck(Followers::Unresponsive) };
        assert!(handovers(&mut CommitWatch::default(), 0..30_000, idle).is_empty());
    }
}
