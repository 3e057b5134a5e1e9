//! On a partition's leader, merges the batches proposed by all nodes and the leader's own maintenance operations into
//! log entries.
//!
//! A burst of connects thus needs only one entry, one disk sync and one replication round trip. Several entries may be
//! in flight at once. Sequence numbers keep each incarnation's operations in order even if an entry is lost.
//! An incarnation is one registration of a node with the cluster.

use crate::{
    config::{BATCHES_PER_ENTRY_MAX, BATCHES_WAITING_MAX, ENTRIES_IN_FLIGHT_MAX, ENTRY_BYTES_MAX},
    groups::{
        Groups,
        commit_rounds::RoundGate,
        group::GroupHandle,
        proposer::{PendingProposal, ProposeResult, Proposer, RetainedProposeResult, write},
        retained_limits::retained_limits,
    },
    metrics::Metrics,
    replica::{
        Replica,
        partition::{Partition, PartitionEntry, PartitionOutcome},
    },
    writes::encoded_size::{operation_bytes, retained_bytes},
};
use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use rollcall_contracts::{mutants::Mutant, trace};
use rollcall_presence::{MaintenanceStep, PartitionCommand};
use rollcall_retained::RetainedCommand;
use rollcall_types::LogIndex;
use std::sync::Arc;
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument as _, Span};

/// Returns a partition's proposer and the task that writes its log entries, which the caller must run.
pub(crate) fn new_proposer(
    groups: Arc<Groups>,
    group: Arc<GroupHandle>,
    replica: Arc<Replica<Partition>>,
    metrics: Metrics,
    stop: CancellationToken,
) -> (Proposer, impl Future<Output = ()> + Send + 'static) {
    let (batches, queue) = mpsc::channel(BATCHES_WAITING_MAX);
    let rounds = Arc::clone(&groups.commit_rounds);
    let writer = EntryWriter { groups, group, replica, metrics };
    (Proposer { batches, rounds }, writer.run(stop, queue))
}

struct EntryWriter {
    groups: Arc<Groups>,
    group: Arc<GroupHandle>,
    replica: Arc<Replica<Partition>>,
    metrics: Metrics,
}

impl EntryWriter {
    /// Turns the queued proposals into log entries until `stop` is cancelled or the queue is closed.
    async fn run(self, stop: CancellationToken, mut queue: mpsc::Receiver<PendingProposal>) {
        let mut in_flight: FuturesUnordered<BoxFuture<'static, ()>> = FuturesUnordered::new();
        let mut waiting = Vec::with_capacity(BATCHES_PER_ENTRY_MAX);
        let mut gate = RoundGate::new(&self.groups.commit_rounds);

        loop {
            // The proposals that arrived during the last wait share the next entry.
            while waiting.len() < BATCHES_PER_ENTRY_MAX
                && let Ok(proposal) = queue.try_recv()
            {
                waiting.push(proposal);
            }

            // Start entries for the waiting proposals, up to the limit of entries in flight.
            let may_start = gate.try_pass(!waiting.is_empty() && waiting.len() < BATCHES_PER_ENTRY_MAX);
            while may_start && !waiting.is_empty() && in_flight.len() < ENTRIES_IN_FLIGHT_MAX {
                if self.group.is_leader() {
                    in_flight.push(self.next_entry(&mut waiting));
                } else {
                    self.reject_as_follower(&mut waiting);
                }
            }

            // Wait for an entry to complete, for the next round or, if no proposal is left over, for new proposals.
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Some(()) = in_flight.next(), if !in_flight.is_empty() => {}
                () = gate.round_started() => {}
                received = queue.recv_many(&mut waiting, BATCHES_PER_ENTRY_MAX), if waiting.is_empty() => {
                    if received == 0 {
                        return;
                    }
                }
            }
        }
    }

    /// Rejects all waiting proposals, with a redirect if the leader is known.
    fn reject_as_follower(&self, waiting: &mut Vec<PendingProposal>) {
        let rejection = match self.group.leader() {
            Some(leader) if leader != self.group.me => ProposeResult::Redirect(leader),
            _ => ProposeResult::Unavailable,
        };

        for proposal in waiting.drain(..) {
            match proposal {
                PendingProposal::Batch(_, reply, _) | PendingProposal::Maintenance(_, reply) => {
                    let _ = reply.send(rejection.clone());
                }
                PendingProposal::Retained(_, reply) => {
                    let _ = reply.send(Err(rejection.clone()));
                }
            }
        }
    }

    /// Builds one log entry from as many waiting proposals as fit, and returns a future that commits it.
    fn next_entry(&self, waiting: &mut Vec<PendingProposal>) -> BoxFuture<'static, ()> {
        // Entries carry cluster time, which is converted to wall-clock time with an offset stored in the log. If that
        // offset has drifted, this entry starts with a step that corrects it.
        let correction = self.replica.new_real_time_offset().map(|ahead_ms| MaintenanceStep::RealTime { ahead_ms });
        let maintenance_steps = Vec::from_iter(correction);

        // The field `housekeeping` holds the entry's maintenance steps.
        let mut presence =
            PartitionCommand { at: self.replica.now(), batches: Vec::new(), housekeeping: maintenance_steps };
        let mut retained = RetainedCommand { limits: retained_limits(&self.groups), batches: Vec::new() };
        let mut replies = EntryReplies::default();
        let proposal_count = count_fitting(waiting);
        let span = self.commit_span(&waiting[..proposal_count]);

        for proposal in waiting.drain(..proposal_count) {
            match proposal {
                PendingProposal::Batch(batch, reply, _) => {
                    presence.batches.push(batch);
                    replies.presence.push(reply);
                }
                PendingProposal::Maintenance(steps, reply) => {
                    presence.housekeeping.extend(steps);
                    replies.maintenance.push(reply);
                }
                PendingProposal::Retained(batch, reply) => {
                    retained.batches.push(batch);
                    replies.retained.push(reply);
                }
            }
        }

        // Proposals contain only presence and retained changes, so the other parts of the entry stay empty.
        let entry = PartitionEntry { presence, retained, restore: None, identities: None, fleets: None };

        // A mutant is a bug that only tests turn on.
        if Mutant::AcknowledgedBeforeCommit.is_on() {
            self.respond_before_commit(&entry.presence, std::mem::take(&mut replies.presence));
        }

        let group = Arc::clone(&self.group);
        let metrics = self.metrics.clone();
        Box::pin(async move {
            let started_at = Instant::now();
            let result = commit(&group, &entry).instrument(span).await;
            metrics.commit_seconds.record(started_at.elapsed());

            match result {
                Ok(outcome) => replies.send_outcomes(outcome),
                Err(failure) => replies.send_failure(&failure),
            }
        })
    }

    /// Returns a tracing span for the entry of these proposals, if any of them is traced.
    fn commit_span(&self, proposals: &[PendingProposal]) -> Span {
        let batch_spans = proposals.iter().filter_map(|proposal| match proposal {
            PendingProposal::Batch(_, _, span) => Some(span),
            PendingProposal::Maintenance(..) | PendingProposal::Retained(..) => None,
        });

        trace::batch_span(batch_spans, |first_traced| {
            let batches = proposals.len();
            tracing::info_span!(target: trace::TRACE, parent: first_traced, "commit", group = %self.group.id, batches)
        })
    }

    /// Injects the bug [`Mutant::AcknowledgedBeforeCommit`] for tests: responds before the commit, with outcomes
    /// computed on a clone of the state.
    fn respond_before_commit(&self, command: &PartitionCommand, replies: Vec<oneshot::Sender<ProposeResult>>) {
        let mut state = self.replica.read().state.presence.clone();
        let outcomes = state.apply(LogIndex(state.applied_index().0 + 1), command.clone());
        for (reply, outcomes) in replies.into_iter().zip(outcomes) {
            let _ = reply.send(ProposeResult::Outcomes(outcomes));
        }
    }
}

/// The reply channels of the proposals in one log entry. Each list has the order of its batches in the entry.
#[derive(Default)]
struct EntryReplies {
    presence: Vec<oneshot::Sender<ProposeResult>>,
    retained: Vec<oneshot::Sender<RetainedProposeResult>>,
    maintenance: Vec<oneshot::Sender<ProposeResult>>,
}

impl EntryReplies {
    /// Called after the entry is applied. Sends each proposer the outcomes of its own batch.
    fn send_outcomes(self, outcome: PartitionOutcome) {
        for (reply, outcomes) in self.presence.into_iter().zip(outcome.presence) {
            let _ = reply.send(ProposeResult::Outcomes(outcomes));
        }

        for (reply, outcomes) in self.retained.into_iter().zip(outcome.retained) {
            let _ = reply.send(Ok(outcomes));
        }

        // Maintenance steps have no outcomes, so an empty list reports their success.
        for reply in self.maintenance {
            let _ = reply.send(ProposeResult::Outcomes(Vec::new()));
        }
    }

    fn send_failure(self, failure: &ProposeResult) {
        for reply in self.presence.into_iter().chain(self.maintenance) {
            let _ = reply.send(failure.clone());
        }
        for reply in self.retained {
            let _ = reply.send(Err(failure.clone()));
        }
    }
}

/// Returns how many of the queued proposals fit in one log entry. Proposals are added until the entry reaches its size
/// limit, so the first one always fits.
fn count_fitting(waiting: &[PendingProposal]) -> usize {
    let mut count = 0;
    let mut bytes = 0;

    for proposal in waiting {
        if bytes >= ENTRY_BYTES_MAX {
            break;
        }

        count += 1;
        bytes += match proposal {
            PendingProposal::Batch(batch, ..) => batch.operations.iter().map(operation_bytes).sum(),
            PendingProposal::Retained(batch, _) => batch.operations.iter().map(retained_bytes).sum(),
            PendingProposal::Maintenance(..) => 0,
        };
    }

    count
}

async fn commit(group: &GroupHandle, entry: &PartitionEntry) -> Result<PartitionOutcome, ProposeResult> {
    let bytes = entry.encode().map_err(|_| ProposeResult::Unavailable)?;
    let reply = write(group, bytes).await?;
    PartitionOutcome::decode(&reply).map_err(|_| ProposeResult::Unavailable)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use rollcall_presence::{Batch, Operation};
    use rollcall_types::{ClientId, Incarnation, NodeId, OperationNumber, Owner};
    use tokio::sync::oneshot;

    fn waiting(batches: usize, bytes: usize) -> Vec<PendingProposal> {
        let kick = Operation::Kick { client_id: ClientId::new(&"i".repeat(60_000)).unwrap(), epoch: None };
        let owner = Owner { node: NodeId(1), incarnation: Incarnation(1) };
        let operations = vec![kick; bytes / 60_000];
        let batch = Batch { owner, first: OperationNumber(1), operations };
        (0..batches)
            .map(|_| PendingProposal::Batch(batch.clone(), oneshot::channel().0, tracing::Span::none()))
            .collect()
    }

    #[test]
    fn an_entry_is_bounded_by_bytes_and_holds_at_least_one_batch() {
        assert_eq!(count_fitting(&waiting(5, 0)), 5);
        assert_eq!(count_fitting(&waiting(5, ENTRY_BYTES_MAX * 2)), 1);
        let fits = count_fitting(&waiting(BATCHES_PER_ENTRY_MAX, 300_000));
        assert!(fits * 300_000 <= ENTRY_BYTES_MAX + 300_000, "{fits}");
        assert!(fits > 1);
    }
}
