//! Proposes changes of identities to a partition's leader.
//!
//! Proposals have no sequence numbers, so one is retried only if it was certainly not applied.

use crate::{
    config::RETRY_DELAY,
    groups::{Groups, proposer::write},
    payload,
    replica::partition::{PartitionEntry, PartitionOutcome},
};
use bytes::Bytes;
use rollcall_contracts::{CallError, IdentitiesUnavailable};
use rollcall_identities::{IdentityChange, IdentityCommand, IdentityOutcome};
use rollcall_presence::{MaintenanceStep, PartitionCommand};
use rollcall_proto::Kind;
use rollcall_retained::RetainedCommand;
use rollcall_types::{ClientId, GroupId, NodeId, PartitionId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio::time::{sleep, timeout};

/// The maximum size of one partition's identities, if no limits are derived from the nodes' sizes.
const DEFAULT_BYTES_MAX: u64 = 256 << 20;

type Changes = Vec<(ClientId, IdentityChange)>;

/// The result of one attempt. This type is sent between nodes: add variants only at the end.
#[derive(Serialize, Deserialize)]
pub(super) enum Attempt {
    Applied(Vec<IdentityOutcome>),
    /// Nothing was proposed. Contains the leader, if it is known.
    NotProposed(Option<NodeId>),
    Unknown,
}

pub(super) struct IdentityWriter {
    pub(super) groups: Arc<Groups>,
}

impl IdentityWriter {
    /// Returns one partition's limit. The leader writes it into each log entry, so all replicas agree.
    pub(super) fn bytes_max(&self) -> u64 {
        self.groups.config().limit_source.as_ref().map_or(DEFAULT_BYTES_MAX, |source| source.identity_bytes())
    }

    pub(super) async fn propose(
        &self,
        partition: PartitionId,
        changes: Changes,
    ) -> Result<Vec<IdentityOutcome>, IdentitiesUnavailable> {
        let group = GroupId::partition(partition);
        let attempts = async {
            loop {
                let attempt = match self.groups.request_target(group) {
                    None => Attempt::NotProposed(None),
                    Some(to) if to == self.groups.me() => self.propose_local(partition, changes.clone()).await,
                    Some(to) => self.propose_remote(to, group, &changes).await,
                };

                match attempt {
                    Attempt::Applied(outcomes) => return Ok(outcomes),
                    Attempt::Unknown => {
                        self.groups.set_leader_hint(group, None);
                        return Err(IdentitiesUnavailable);
                    }
                    Attempt::NotProposed(leader) => self.groups.set_leader_hint(group, leader),
                }

                sleep(RETRY_DELAY).await;
            }
        };

        timeout(self.groups.config().claim_deadline, attempts).await.unwrap_or(Err(IdentitiesUnavailable))
    }

    pub(super) async fn propose_local(&self, partition: PartitionId, changes: Changes) -> Attempt {
        let Some(hosted) = self.groups.replica_of(partition) else { return Attempt::NotProposed(None) };
        if !hosted.handle().is_leader() {
            return Attempt::NotProposed(hosted.handle().leader());
        }

        let replica = hosted.replica();
        let real_time = replica.new_real_time_offset().map(|ahead_ms| MaintenanceStep::RealTime { ahead_ms });
        let entry = PartitionEntry {
            presence: PartitionCommand {
                at: replica.now(),
                batches: Vec::new(),
                housekeeping: real_time.into_iter().collect(),
            },
            retained: RetainedCommand::default(),
            restore: None,
            identities: Some(IdentityCommand { bytes_max: self.bytes_max(), changes }),
            fleets: None,
        };

        let Ok(bytes) = entry.encode() else { return Attempt::Unknown };
        let reply = write(hosted.handle(), bytes).await.ok().and_then(|reply| PartitionOutcome::decode(&reply).ok());
        reply.map_or(Attempt::Unknown, |outcome| Attempt::Applied(outcome.identities))
    }

    async fn propose_remote(&self, to: NodeId, group: GroupId, changes: &Changes) -> Attempt {
        let Ok(request) = payload::encode(changes) else { return Attempt::Unknown };
        let kind = Kind::IdentityPropose as u32;
        let timeout = self.groups.config().claim_deadline;
        match self.groups.mesh().call(to, kind, group.0, 0, Bytes::from(request), timeout).await {
            Ok(reply) => payload::decode(&reply).unwrap_or(Attempt::Unknown),
            Err(CallError::Unknown(_)) => Attempt::Unknown,
            Err(CallError::Unreachable(_) | CallError::Refused(_) | CallError::Full) => Attempt::NotProposed(None),
        }
    }
}
