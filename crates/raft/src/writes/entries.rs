//! Merges the batches proposed by all nodes, and the leader's own maintenance steps, into log entries on a partition's
//! leader.
//!
//! A burst of connects thus needs only one entry, one disk sync and one replication round. Several entries may be in
//! flight at once. Operation numbers preserve each incarnation's order even if an entry is lost.

use crate::{
    config::{BATCHES_PER_ENTRY_MAX, BATCHES_WAITING_MAX, ENTRIES_UNDER_WAY_MAX, ENTRY_BYTES_MAX},
    groups::{Groups, group::GroupHandle},
    metrics::Metrics,
    replica::{
        Replica,
        partition::{Partition, PartitionEntry, PartitionOutcome},
    },
    writes::{
        encoded_size::{operation_bytes, retained_bytes},
        proposer::{ProposeAnswer, Proposer, Waiting, write},
    },
};
use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use rollcall_contracts::{mutants::Mutant, trace};
use rollcall_presence::{Housekeeping, PartitionCommand};
use rollcall_retained::{RetainedCommand, RetainedLimits};
use rollcall_types::LogIndex;
use std::sync::Arc;
use tokio::{sync::mpsc, time::Instant};
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

/// Returns a partition's proposer and the task that writes its log entries, which the caller must run.
pub(crate) fn proposer(
    groups: Arc<Groups>,
    group: Arc<GroupHandle>,
    replica: Arc<Replica<Partition>>,
    metrics: Metrics,
    stop: CancellationToken,
) -> (Proposer, impl Future<Output = ()> + Send + 'static) {
    let (batches, queue) = mpsc::channel(BATCHES_WAITING_MAX);
    let retained = groups.config().retained;
    let run = Run { groups, group, replica, retained, metrics };
    (Proposer { batches }, run.until(stop, queue))
}

struct Run {
    groups: Arc<Groups>,
    group: Arc<GroupHandle>,
    replica: Arc<Replica<Partition>>,
    retained: RetainedLimits,
    metrics: Metrics,
}

impl Run {
    async fn until(self, stop: CancellationToken, mut queue: mpsc::Receiver<Waiting>) {
        let mut under_way: FuturesUnordered<BoxFuture<'static, ()>> = FuturesUnordered::new();
        let mut waiting = Vec::with_capacity(BATCHES_PER_ENTRY_MAX);
        loop {
            while !waiting.is_empty() && under_way.len() < ENTRIES_UNDER_WAY_MAX {
                under_way.extend(self.entry(&mut waiting));
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Some(()) = under_way.next(), if !under_way.is_empty() => {}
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
    fn entry(&self, waiting: &mut Vec<Waiting>) -> Option<BoxFuture<'static, ()>> {
        if !self.group.is_leader() {
            let answer = match self.group.leader() {
                Some(leader) if leader != self.group.me => ProposeAnswer::Elsewhere(leader),
                _ => ProposeAnswer::Unavailable,
            };
            for w in waiting.drain(..) {
                match w {
                    Waiting::Batch(_, reply, _) | Waiting::Housekeeping(_, reply) => {
                        let _ = reply.send(answer.clone());
                    }
                    Waiting::Retained(_, reply) => {
                        let _ = reply.send(Err(answer.clone()));
                    }
                }
            }
            return None;
        }
        // A new wall-clock offset must precede all later operations, so that their times are reported correctly.
        let real_time = self.replica.real_time_to_note().map(|ahead_ms| Housekeeping::RealTime { ahead_ms });
        let housekeeping = real_time.into_iter().filter(|step| self.groups.writes(step.format_version())).collect();
        let mut command = PartitionCommand { at: self.replica.now(), batches: Vec::new(), housekeeping };
        let mut retained = RetainedCommand { limits: self.retained, batches: Vec::new() };
        let mut batch_replies = Vec::new();
        let mut retained_replies = Vec::new();
        let mut other_replies = Vec::new();
        let fits = fitting(waiting);
        let of_batches = waiting.iter().take(fits).filter_map(|waiting| match waiting {
            Waiting::Batch(_, _, span) => Some(span),
            Waiting::Housekeeping(..) | Waiting::Retained(..) => None,
        });
        let span = trace::shared(
            of_batches,
            |first| tracing::info_span!(target: trace::TRACE, parent: first, "commit", group = %self.group.id, batches = fits),
        );
        for w in waiting.drain(..fits) {
            match w {
                Waiting::Batch(batch, reply, _) => {
                    command.batches.push(batch);
                    batch_replies.push(reply);
                }
                Waiting::Housekeeping(steps, reply) => {
                    command.housekeeping.extend(steps);
                    other_replies.push(reply);
                }
                Waiting::Retained(batch, reply) => {
                    retained.batches.push(batch);
                    retained_replies.push(reply);
                }
            }
        }
        let entry = PartitionEntry { presence: command, retained, restore: None };
        if Mutant::AcknowledgedBeforeCommit.is_on() {
            self.answer_early(&entry.presence, std::mem::take(&mut batch_replies));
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
                        let _ = reply.send(ProposeAnswer::Outcomes(outcomes));
                    }
                    for (reply, outcomes) in retained_replies.into_iter().zip(outcomes.retained) {
                        let _ = reply.send(Ok(outcomes));
                    }
                    for reply in other_replies {
                        let _ = reply.send(ProposeAnswer::Outcomes(Vec::new()));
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
    fn answer_early(&self, command: &PartitionCommand, replies: Vec<tokio::sync::oneshot::Sender<ProposeAnswer>>) {
        let mut state = self.replica.read().state.presence.clone();
        let outcomes = state.apply(LogIndex(state.applied_index().0 + 1), command.clone());
        for (reply, outcomes) in replies.into_iter().zip(outcomes) {
            let _ = reply.send(ProposeAnswer::Outcomes(outcomes));
        }
    }
}

/// Returns how many of the queued proposals fit in one log entry. The first one always fits.
fn fitting(waiting: &[Waiting]) -> usize {
    let mut bytes = 0;
    let fits = waiting.iter().take_while(|w| {
        let begun = bytes < ENTRY_BYTES_MAX;
        bytes += match w {
            Waiting::Batch(batch, ..) => batch.operations.iter().map(operation_bytes).sum(),
            Waiting::Retained(batch, _) => batch.operations.iter().map(retained_bytes).sum(),
            Waiting::Housekeeping(..) => 0,
        };
        begun
    });
    fits.count()
}

async fn commit(group: &GroupHandle, entry: &PartitionEntry) -> Result<PartitionOutcome, ProposeAnswer> {
    let bytes = entry.encode().map_err(|_| ProposeAnswer::Unavailable)?;
    let reply = write(group, bytes).await?;
    PartitionOutcome::decode(&reply).map_err(|_| ProposeAnswer::Unavailable)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use rollcall_presence::{Batch, Operation};
    use rollcall_types::{ClientId, Incarnation, NodeId, OperationNumber, Owner};
    use tokio::sync::oneshot;

    fn waiting(batches: usize, bytes: usize) -> Vec<Waiting> {
        let kick = Operation::Kick { client_id: ClientId::new(&"i".repeat(60_000)).unwrap(), epoch: None };
        let owner = Owner { node: NodeId(1), incarnation: Incarnation(1) };
        let operations = vec![kick; bytes / 60_000];
        let batch = Batch { owner, first: OperationNumber(1), operations };
        (0..batches).map(|_| Waiting::Batch(batch.clone(), oneshot::channel().0, tracing::Span::none())).collect()
    }

    #[test]
    fn an_entry_is_bounded_by_bytes_and_holds_at_least_one_batch() {
        assert_eq!(fitting(&waiting(5, 0)), 5);
        assert_eq!(fitting(&waiting(5, ENTRY_BYTES_MAX * 2)), 1);
        let fits = fitting(&waiting(BATCHES_PER_ENTRY_MAX, 300_000));
        assert!(fits * 300_000 <= ENTRY_BYTES_MAX + 300_000, "{fits}");
        assert!(fits > 1);
    }
}
