//! The faults of a run, and the bounds on time that the manual derives from them.

use super::device::Attempt;
use super::schedule::FaultKind;
use super::spans::{Span, span};
use crate::fleet::alerts::{LATENESS_MAX, Ms};

/// The threshold of the rules, which is also their grace period.
pub(super) const THRESHOLD: Ms = 10_000;
/// A longer time without a successful query is a stall, such as an election.
const STALL_MIN: Ms = 700;
/// The manual's 3 s, less the intervals at which the nodes and the test sample.
const OUTAGE_MIN: Ms = 2_500;
/// Flapping rules ignore the disconnects this close to the end of an outage.
const AFTERMATH: Ms = 5_000;
/// The default lease, one second and an election.
const FAILOVER_MAX: Ms = 8_000;
/// A node that fails this soon after a disconnect may not have committed its report, which first waits 0.5 s.
const COMMIT_MAX: Ms = 2_500;

#[derive(Clone, Debug)]
pub(super) struct Fault {
    pub(super) kind: FaultKind,
    pub(super) nodes: Vec<usize>,
    /// From the first signal until all nodes are ready.
    pub(super) whole: Span,
    /// While none of `nodes` ran.
    pub(super) down: Span,
}

#[derive(Debug)]
pub(super) struct Timeline {
    pub(super) faults: Vec<Fault>,
    pub(super) stalls: Vec<Span>,
    /// The times of failed logins, in order. Each may restart a grace period in progress.
    pub(super) rejections: Vec<Ms>,
}

impl Timeline {
    /// `answers` has the times at which some node answered a query that reads all partitions.
    pub(super) fn new(faults: Vec<Fault>, mut answers: Vec<Ms>) -> Self {
        // Nodes that are stopping answer queries, but accept no devices.
        answers.retain(|at| !faults.iter().any(|fault| fault.kind == FaultKind::Stop && fault.whole.has(*at)));
        answers.sort_unstable();
        let pauses = answers.windows(2).map(|pair| span(pair[0], pair[1]));
        Timeline { faults, stalls: pauses.filter(|pause| pause.length() > STALL_MIN).collect(), rejections: Vec::new() }
    }

    /// Returns the end of a wait that restarts after each stall, and `grace` later after an outage.
    fn after(&self, start: Ms, wait: Ms, grace: Ms) -> Ms {
        self.stalls.iter().fold(start + wait, |end, stall| {
            let grace = if stall.length() > OUTAGE_MIN { grace } else { 0 };
            let restarts = |from: Ms, at: Ms| grace > 0 && at > from && at < from + grace + wait;
            let resumed =
                self.rejections.iter().fold(stall.end, |from, at| if restarts(from, *at) { *at } else { from });
            if stall.start < end { end.max(resumed + grace + wait) } else { end }
        })
    }

    /// Returns the latest time for an event that has no grace period.
    pub(super) fn latest(&self, due: Ms) -> Ms {
        self.after(due, LATENESS_MAX, 0)
    }

    pub(super) fn latest_raise(&self, since: Ms) -> Ms {
        self.after(since + THRESHOLD, LATENESS_MAX, THRESHOLD)
    }

    pub(super) fn earliest_raise(&self, since: Ms) -> Ms {
        let due = since + THRESHOLD;
        self.grace().filter(|grace| grace.has(due)).map_or(due, |grace| grace.end)
    }

    /// Returns the stop of the cluster together with its grace period.
    pub(super) fn grace(&self) -> Option<Span> {
        let stop = self.faults.iter().find(|fault| fault.kind == FaultKind::Stop)?;
        // A graceful stop is an outage long before the processes exit.
        Some(span(stop.down.start.min(stop.whole.start + LATENESS_MAX), stop.down.end + THRESHOLD))
    }

    /// Returns true if flapping rules may ignore a disconnect at this time.
    pub(super) fn is_near_recovery(&self, time: Ms) -> bool {
        let mut outages = self.stalls.iter().filter(|stall| stall.length() > OUTAGE_MIN);
        outages.any(|it| span(it.start - AFTERMATH, self.latest(it.end) + AFTERMATH).has(time))
    }

    fn has_fault(&self, node: usize, during: Span) -> bool {
        self.faults.iter().any(|fault| fault.nodes.contains(&node) && during.has(fault.whole.start))
    }

    /// Returns true if the node cannot have accepted the connection.
    pub(super) fn was_unreachable(&self, attempt: &Attempt) -> bool {
        let is_down = |fault: &Fault| fault.down.covers(span(attempt.dialed, attempt.closed));
        self.faults.iter().any(|fault| fault.nodes.contains(&attempt.node) && is_down(fault))
    }

    /// Returns true if the failure of its node ended the connection.
    pub(super) fn was_cut(&self, attempt: &Attempt) -> bool {
        let has_failed = |served: Span| self.has_fault(attempt.node, span(served.start, attempt.closed));
        !attempt.has_left && attempt.served.is_some_and(has_failed)
    }

    /// Returns true if the device left, and its node had the time to commit that.
    pub(super) fn was_released(&self, attempt: &Attempt) -> bool {
        let until = self.after(attempt.closed, COMMIT_MAX, 0);
        let is_outage = |stall: &Span| stall.length() > OUTAGE_MIN && stall.start < until && stall.end > attempt.closed;
        attempt.has_left
            && !self.has_fault(attempt.node, span(attempt.dialed, until))
            && !self.stalls.iter().any(is_outage)
    }

    /// Returns when the cluster knew of the end at the latest. The time of a commit counts as lateness.
    pub(super) fn latest_end(&self, attempt: &Attempt) -> Ms {
        if self.was_released(attempt) {
            return self.after(attempt.closed, STALL_MIN, 0) - STALL_MIN;
        }

        // A paused node finds the CONNECT when it resumes.
        let delaying = self.faults.iter().find(|fault| {
            attempt.served.is_none() && fault.nodes.contains(&attempt.node) && fault.whole.has(attempt.closed)
        });
        self.after(delaying.map_or(attempt.closed, |fault| fault.whole.end), FAILOVER_MAX, 0)
    }
}
