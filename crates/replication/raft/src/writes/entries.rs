//! On a partition's leader, merges the batches proposed by all nodes and the leader's own maintenance operations into
//! log entries.
//!
//! A burst of connects thus needs only one entry, one disk sync and one replication round trip. Several entries may be
//! in flight at once. Sequence numbers keep each incarnation's operations in order even if an entry is lost.

use crate::{
    config::{BATCHES_PER_ENTRY_MAX, BATCHES_WAITING_MAX, ENTRIES_IN_FLIGHT_MAX, ENTRY_BYTES_MAX},
    groups::{
        Groups,
        group::GroupHandle,
        proposer::{PendingProposal, ProposeResult, Proposer, write},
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
use rollcall_retained::{RetainedCommand, RetainedLimits};
use rollcall_types::LogIndex;
use std::sync::Arc;
use tokio::{sync::mpsc, time::Instant};
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

/// Returns a partition's proposer and the task that writes its log entries, which the caller must run.
pub(crate) fn new_proposer(
    groups: Arc<Groups>,
    group: Arc<GroupHandle>,
    replica: Arc<Replica<Partition>>,
    metrics: Metrics,
    stop: CancellationToken,
) -> (Proposer, impl Future<Output = ()> + Send + 'static) {
    let (batches, queue) = mpsc::channel(BATCHES_WAITING_MAX);
    let retained_limits = groups.config().retained;
    let run = EntryWriter { groups, group, replica, retained_limits, metrics };
    (Proposer { batches }, run.run(stop, queue))
}

struct EntryWriter {
    groups: Arc<Groups>,
    group: Arc<GroupHandle>,
    replica: Arc<Replica<Partition>>,
    retained_limits: RetainedLimits,
    metrics: Metrics,
}

impl EntryWriter {
    async fn run(self, stop: CancellationToken, mut queue: mpsc::Receiver<PendingProposal>) {
        let mut in_flight: FuturesUnordered<BoxFuture<'static, ()>> = FuturesUnordered::new();
        let mut waiting = Vec::with_capacity(BATCHES_PER_ENTRY_MAX);
        loop {
            while !waiting.is_empty() && in_flight.len() < ENTRIES_IN_FLIGHT_MAX {
                in_flight.extend(self.next_entry(&mut waiting));
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Some(()) = in_flight.next(), if !in_flight.is_empty() => {
                    // Proposals that arrived while no further entry was allowed share the next one.
                    let room = BATCHES_PER_ENTRY_MAX.saturating_sub(waiting.len());
                    waiting.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(room));
                }
                n = queue.recv_many(&mut waiting, BATCHES_PER_ENTRY_MAX), if waiting.is_empty() => {
                    if n == 0 {
                        return;
                    }
                }
            }
        }
    }

    /// Builds one log entry from as many queued proposals as fit, and returns a future that commits it. If this node is
    /// not the leader, rejects all queued proposals instead.
    fn next_entry(&self, waiting: &mut Vec<PendingProposal>) -> Option<BoxFuture<'static, ()>> {
        if !self.group.is_leader() {
            let answer = match self.group.leader() {
                Some(leader) if leader != self.group.me => ProposeResult::Redirect(leader),
                _ => ProposeResult::Unavailable,
            };
            for w in waiting.drain(..) {
                match w {
                    PendingProposal::Batch(_, reply, _) | PendingProposal::Maintenance(_, reply) => {
                        let _ = reply.send(answer.clone());
                    }
                    PendingProposal::Retained(_, reply) => {
                        let _ = reply.send(Err(answer.clone()));
                    }
                }
            }
            return None;
        }
        // A new wall-clock offset must precede all later operations, so that their times are reported correctly.
        let real_time = self.replica.new_real_time_offset().map(|ahead_ms| MaintenanceStep::RealTime { ahead_ms });
        let housekeeping =
            real_time.into_iter().filter(|step| self.groups.can_write_format(step.format_version())).collect();
        let mut command = PartitionCommand { at: self.replica.now(), batches: Vec::new(), housekeeping };
        let mut retained = RetainedCommand { limits: self.retained_limits, batches: Vec::new() };
        let mut batch_replies = Vec::new();
        let mut retained_replies = Vec::new();
        let mut other_replies = Vec::new();
        let fits = count_fitting(waiting);
        let of_batches = waiting.iter().take(fits).filter_map(|waiting| match waiting {
            PendingProposal::Batch(_, _, span) => Some(span),
            PendingProposal::Maintenance(..) | PendingProposal::Retained(..) => None,
        });
        let span = trace::batch_span(
            of_batches,
            |first| tracing::info_span!(target: trace::TRACE, parent: first, "commit", group = %self.group.id, batches = fits),
        );
        for w in waiting.drain(..fits) {
            match w {
                PendingProposal::Batch(batch, reply, _) => {
                    command.batches.push(batch);
                    batch_replies.push(reply);
                }
                PendingProposal::Maintenance(steps, reply) => {
                    command.housekeeping.extend(steps);
                    other_replies.push(reply);
                }
                PendingProposal::Retained(batch, reply) => {
                    retained.batches.push(batch);
                    retained_replies.push(reply);
                }
            }
        }
        let entry = PartitionEntry { presence: command, retained, restore: None, identities: None, fleets: None };
        if Mutant::AcknowledgedBeforeCommit.is_on() {
            self.respond_before_commit(&entry.presence, std::mem::take(&mut batch_replies));
        }
        let group = Arc::clone(&self.group);
        let metrics = self.metrics.clone();
        Some(Box::pin(async move {
            let begun = Instant::now();
            let outcomes = commit(&group, &entry).instrument(span).await;
            metrics.commit_seconds.record(begun.elapsed());
            match outcomes {
                Ok(outcomes) => {
                    for (reply, outcomes) in batch_replies.into_iter().zip(outcomes.presence) {
                        let _ = reply.send(ProposeResult::Outcomes(outcomes));
                    }
                    for (reply, outcomes) in retained_replies.into_iter().zip(outcomes.retained) {
                        let _ = reply.send(Ok(outcomes));
                    }
                    for reply in other_replies {
                        let _ = reply.send(ProposeResult::Outcomes(Vec::new()));
                    }
                }
                Err(answer) => {
                    for reply in batch_replies.into_iter().chain(other_replies) {
                        let _ = reply.send(answer.clone());
                    }
                    for reply in retained_replies {
                        let _ = reply.send(Err(answer.clone()));
                    }
                }
            }
        }))
    }

    /// Injects the bug [`Mutant::AcknowledgedBeforeCommit`] for tests: responds before the commit, with outcomes
    /// computed on a clone of the state.
    fn respond_before_commit(
        &self,
        command: &PartitionCommand,
        replies: Vec<tokio::sync::oneshot::Sender<ProposeResult>>,
    ) {
        let mut state = self.replica.read().state.presence.clone();
        let outcomes = state.apply(LogIndex(state.applied_index().0 + 1), command.clone());
        for (reply, outcomes) in replies.into_iter().zip(outcomes) {
            let _ = reply.send(ProposeResult::Outcomes(outcomes));
        }
    }
}

/// Returns how many of the queued proposals fit in one log entry. The first one always fits.
fn count_fitting(waiting: &[PendingProposal]) -> usize {
    let mut bytes = 0;
    let fits = waiting.iter().take_while(|w| {
        let begun = bytes < ENTRY_BYTES_MAX;
        bytes += match w {
            PendingProposal::Batch(batch, ..) => batch.operations.iter().map(operation_bytes).sum(),
            PendingProposal::Retained(batch, _) => batch.operations.iter().map(retained_bytes).sum(),
            PendingProposal::Maintenance(..) => 0,
        };
        begun
    });
    fits.count()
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
