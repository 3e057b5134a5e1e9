//! Merges proposals (batches of client operations and maintenance commands) into log entries on an inbox group's
//! leader. In an entry, each proposal is called a step.

use crate::{
    groups::{
        commit_rounds::{CommitRounds, RoundGate},
        hosted::HostedInboxes,
        inbox_proposer::{PENDING_STEPS_MAX, PendingProposal},
        proposer::write_in_term,
    },
    inboxes::limits::{BATCH_BYTES_MAX, ENTRIES_IN_FLIGHT_MAX, PENDING_BYTES_MAX},
    metrics::COMMIT_SECONDS,
    payload::{self, PayloadError},
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use rollcall_inbox::{InboxLimits, InboxMaintenance, Step, StepOutcome};
use rollcall_types::{ClusterTime, InboxGroup, formats};
use std::{collections::BTreeSet, time::Duration};
use tokio::{sync::mpsc, time::Instant};

/// Writes the log entries of one Raft term. Each proposal becomes one step of an entry. Never returns.
///
/// `current_limits` returns `None` if the group must keep the limits that it has.
pub(crate) async fn run(
    hosted: &HostedInboxes,
    term: u64,
    rounds: &CommitRounds,
    current_limits: impl Fn() -> Option<InboxLimits>,
    queue: &mut mpsc::Receiver<PendingProposal>,
) {
    let commit_seconds = metrics::histogram!(COMMIT_SECONDS);

    // Every log entry carries this leader's inbox limits until one such entry is committed, so that no message is
    // subject to a previous leader's limits.
    let mut must_set_limits = true;
    let mut in_flight = FuturesUnordered::new();
    let mut waiting: Vec<PendingProposal> = Vec::new();
    let mut gate = RoundGate::new(rounds);

    loop {
        // A closed reply channel means that the sender timed out. That sender proposes again, so drop its proposal.
        waiting.retain(|step| !step.reply.is_closed());

        let may_wait = !waiting.is_empty() && waiting.iter().all(|step| step.proposal.may_wait_for_round);
        let may_start = gate.try_pass(may_wait);
        while may_start && in_flight.len() < ENTRIES_IN_FLIGHT_MAX {
            let congested = congested_groups(hosted, &waiting);
            let steps = next_steps(&mut waiting, &congested);
            if steps.is_empty() {
                break;
            }

            let limits_to_set = if must_set_limits { current_limits() } else { None };
            in_flight.push(commit(hosted, term, limits_to_set, steps));
        }

        // Wait for an entry to complete, for the next round, or for new proposals.
        tokio::select! {
            biased;
            // `commit` returns the latency on success and `None` on failure.
            Some(commit_result) = in_flight.next() => if let Some(latency) = commit_result {
                commit_seconds.record(latency);
                must_set_limits = false;
            },
            // Proposals beyond the limit are dropped, and their senders retry.
            _ = queue.recv_many(&mut waiting, PENDING_STEPS_MAX) => waiting.truncate(PENDING_STEPS_MAX),
            () = gate.round_started() => {}
        }
    }
}

/// Returns the other inbox groups to which this group still has to relay more than `PENDING_BYTES_MAX` of messages. If
/// no waiting proposal has messages to relay, congestion does not matter and the result is empty.
fn congested_groups(hosted: &HostedInboxes, waiting: &[PendingProposal]) -> BTreeSet<InboxGroup> {
    let has_nothing_to_relay = waiting.iter().all(|step| step.proposal.targets.is_empty());
    if has_nothing_to_relay {
        return BTreeSet::new();
    }

    let bytes_by_target = hosted.replica().read().state.state.pending_relays();
    let congested = bytes_by_target.into_iter().filter(|(_, bytes)| *bytes > PENDING_BYTES_MAX as u64);
    congested.map(|(target, _)| target).collect()
}

/// Removes and returns the proposals for the next log entry. They may be reordered, because no sender has two
/// order-dependent proposals in flight.
fn next_steps(waiting: &mut Vec<PendingProposal>, congested: &BTreeSet<InboxGroup>) -> Vec<PendingProposal> {
    let mut entry_bytes = 0;
    let add_to_entry = |step: &mut PendingProposal| {
        // The first proposal fits whatever its size.
        let step_bytes = step.proposal.encoded.len();
        if entry_bytes > 0 && entry_bytes + step_bytes > BATCH_BYTES_MAX {
            return false;
        }

        // A proposal waits while a group to which its messages must be relayed is congested.
        let has_congested_target = !step.proposal.targets.is_disjoint(congested);
        if has_congested_target {
            return false;
        }

        entry_bytes += step_bytes;
        true
    };

    waiting.extract_if(.., add_to_entry).collect()
}

/// Writes one log entry and sends the outcome of each proposal in it to its sender. Returns the commit latency, or
/// `None` on failure.
async fn commit(
    hosted: &HostedInboxes,
    term: u64,
    limits_to_set: Option<InboxLimits>,
    steps: Vec<PendingProposal>,
) -> Option<Duration> {
    let started_at = Instant::now();
    let entry = encode_entry(hosted.replica().now(), limits_to_set, &steps).ok()?;
    let encoded_outcomes = write_in_term(hosted.handle(), entry, term).await.ok()?;
    let outcomes: Vec<StepOutcome> = payload::decode_up_to(formats::INBOXES, &encoded_outcomes).ok()?;

    // The step that sets the limits comes first in the entry, and no sender waits for its outcome.
    let outcomes_to_skip = usize::from(limits_to_set.is_some());
    for (step, outcome) in steps.into_iter().zip(outcomes.into_iter().skip(outcomes_to_skip)) {
        let _ = step.reply.send(outcome);
    }

    Some(started_at.elapsed())
}

/// Builds an encoded [`rollcall_inbox::Command`] from proposals that are already encoded.
fn encode_entry(
    now: ClusterTime,
    limits: Option<InboxLimits>,
    steps: &[PendingProposal],
) -> Result<Vec<u8>, PayloadError> {
    let set_limits = limits.map(|limits| Step::Maintenance(InboxMaintenance::SetLimits(limits)));
    let step_count = usize::from(set_limits.is_some()) + steps.len();

    // A command is encoded as its time, the number of its steps, and then the steps. The step that sets the limits,
    // if any, comes first.
    let mut entry =
        payload::encode_with_tail_as(payload::INBOX_FORMAT_VERSION, &(now, step_count), set_limits.as_ref())?;
    entry.reserve_exact(steps.iter().map(|step| step.proposal.encoded.len()).sum());
    for step in steps {
        entry.extend_from_slice(&step.proposal.encoded);
    }

    Ok(entry)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::inbox_proposer::Proposal;
    use rollcall_inbox::Command;

    fn waiting(proposal: Proposal) -> PendingProposal {
        PendingProposal { proposal, reply: tokio::sync::oneshot::channel().0 }
    }

    fn sized(bytes: usize, target: u16) -> PendingProposal {
        waiting(Proposal {
            encoded: vec![0; bytes].into(),
            targets: [InboxGroup(target)].into(),
            may_wait_for_round: false,
        })
    }

    fn sizes(steps: &[PendingProposal]) -> Vec<usize> {
        steps.iter().map(|step| step.proposal.encoded.len()).collect()
    }

    #[test]
    fn merged_steps_have_the_bytes_of_a_command() {
        let steps: Vec<Step> = (0..200).map(|n| Step::Maintenance(InboxMaintenance::Expire(n))).collect();
        let proposed: Vec<PendingProposal> =
            steps.iter().map(|step| waiting(Proposal::from_step(step).unwrap())).collect();
        for limits in [None, Some(InboxLimits { messages: 1, bytes: 2, group_bytes: 3 })] {
            let limit = limits.map(|limits| Step::Maintenance(InboxMaintenance::SetLimits(limits)));
            let command =
                Command { now: ClusterTime(1 << 40), steps: limit.into_iter().chain(steps.clone()).collect() };
            let whole = payload::encode_as(payload::INBOX_FORMAT_VERSION, &command).unwrap();
            assert_eq!(encode_entry(command.now, limits, &proposed).unwrap(), whole);
        }
    }

    #[test]
    fn a_large_step_has_an_entry_of_its_own() {
        let mut steps = vec![sized(1, 0), sized(BATCH_BYTES_MAX + 1, 0), sized(2, 0)];
        assert_eq!(sizes(&next_steps(&mut steps, &BTreeSet::new())), [1, 2]);
        steps.push(sized(3, 0));
        assert_eq!(sizes(&next_steps(&mut steps, &BTreeSet::new())), [BATCH_BYTES_MAX + 1]);
    }

    #[test]
    fn a_step_for_a_congested_group_waits_and_others_pass_it() {
        let mut steps = vec![sized(1, 4), sized(2, 5)];
        assert_eq!(sizes(&next_steps(&mut steps, &[InboxGroup(4)].into())), [2]);
        assert_eq!(sizes(&next_steps(&mut steps, &BTreeSet::new())), [1]);
    }
}
