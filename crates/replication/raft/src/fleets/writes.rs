//! Commits fleet commands on a partition's leader.

use super::wire::{self, Reply, Request};
use crate::{
    config::{PROPOSE_ATTEMPT_TIMEOUT, UNAVAILABLE_RETRY_DELAY},
    groups::{Groups, hosted::HostedPartition, proposer::write_in_term},
    replica::partition::{PartitionEntry, PartitionOutcome},
};
use rollcall_contracts::{FleetError, StatusError};
use rollcall_fleets::{FleetCommand, FleetOutcome};
use rollcall_presence::{MaintenanceStep, PartitionCommand};
use rollcall_retained::RetainedCommand;
use rollcall_types::{GroupId, PartitionId};
use tokio::time::{Instant, sleep, timeout};

/// Retries for as long as a claim would.
pub(super) async fn propose(
    groups: &Groups,
    partition: PartitionId,
    command: FleetCommand,
) -> Result<FleetOutcome, FleetError> {
    let group = GroupId::partition(partition);
    let deadline = Instant::now() + groups.config().claim_deadline;
    let is_counted = matches!(command, FleetCommand::Retire { .. } | FleetCommand::RetireOffline { .. });
    loop {
        let reply = if groups.handle(group).is_some_and(|handle| handle.is_leader()) {
            propose_local(groups, partition, command.clone()).await
        } else {
            wire::call_leader(groups, group, &Request::Propose(command.clone()), PROPOSE_ATTEMPT_TIMEOUT).await
        };

        let error = match reply {
            Reply::Outcome(FleetOutcome::NotReady) => FleetError::Backfilling,
            Reply::Outcome(outcome) => return Ok(outcome),
            // The attempt may have been applied, and a retry would not count the devices that it retired.
            Reply::Unavailable(None) if is_counted => return Err(StatusError::NoQuorum.into()),
            _ => FleetError::Unavailable(StatusError::NoQuorum),
        };

        if Instant::now() >= deadline {
            return Err(error);
        }

        sleep(UNAVAILABLE_RETRY_DELAY).await;
    }
}

pub(super) async fn propose_local(groups: &Groups, partition: PartitionId, mut command: FleetCommand) -> Reply {
    let Some(hosted) = groups.replica_of(partition) else { return Reply::Unavailable(None) };
    let Some(term) = hosted.handle().leading_term() else {
        return Reply::Unavailable(hosted.handle().leader());
    };
    if !retain_relevant(&hosted, &mut command) {
        return Reply::Outcome(FleetOutcome::Applied);
    }

    commit(&hosted, term, command).await.map_or(Reply::Unavailable(None), Reply::Outcome)
}

/// Returns false if nothing remains that needs a log entry.
fn retain_relevant(hosted: &HostedPartition, command: &mut FleetCommand) -> bool {
    let now = hosted.replica().now();
    let applied = hosted.replica().read();
    let state = &applied.state;
    match command {
        FleetCommand::Report(batch) => {
            state.fleets.retain_relevant(batch, &state.directory(now));
            !batch.reports.is_empty()
        }
        FleetCommand::ExtendGrace => state.fleets.is_in_grace_period(now),
        _ => true,
    }
}

/// Commits the command only in this term. Returns `None` if its outcome is unknown.
pub(super) async fn commit(hosted: &HostedPartition, term: u64, command: FleetCommand) -> Option<FleetOutcome> {
    let replica = hosted.replica();
    let real_time = replica.new_real_time_offset().map(|ahead_ms| MaintenanceStep::RealTime { ahead_ms });
    let housekeeping = real_time.into_iter().collect();
    let entry = PartitionEntry {
        presence: PartitionCommand { at: replica.now(), batches: Vec::new(), housekeeping },
        retained: RetainedCommand::default(),
        restore: None,
        identities: None,
        fleets: Some(Box::new(command)),
    };

    let bytes = entry.encode().ok()?;
    let reply = timeout(PROPOSE_ATTEMPT_TIMEOUT, write_in_term(hosted.handle(), bytes, term)).await.ok()?.ok()?;
    PartitionOutcome::decode(&reply).ok()?.fleets
}
