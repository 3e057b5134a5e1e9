//! Reads the layouts of snapshots and log entries from before the current ones. Nothing writes them.
//!
//! They come from the data directories and backups of earlier releases. Release 0.6.0 also sends them to its
//! followers, for data that needs no later layout.

use super::partition::{PartitionEntry, PartitionHead};
use crate::payload::{self, FORMAT_VERSION, PayloadError, stream::Decoder};
use rollcall_cluster::ClusterState;
use rollcall_presence::{PartitionState, PartitionStateV1};
use rollcall_retained::RetainedState;
use rollcall_types::RealTime;

/// The first version with the current layout of a partition's snapshots and entries.
pub(super) const PARTITION_LAYOUT: u8 = 7;
/// The first version with the current layout of the cluster group's snapshots.
pub(super) const CLUSTER_LAYOUT: u8 = 5;

const WITH_LIVENESS: u8 = 4;
const WITH_REAL_TIME: u8 = 5;
const WITH_SESSIONS: u8 = 6;

pub(super) fn decode_partition(version: u8, input: &mut Decoder<'_>) -> Result<PartitionHead, PayloadError> {
    Ok(match version {
        FORMAT_VERSION => {
            let presence = input.value::<PartitionStateV1>()?;
            let retained = input.tail::<RetainedState>()?;
            (presence.into(), retained.unwrap_or_default(), None, RealTime::default(), None)
        }
        WITH_SESSIONS => {
            let (presence, retained, restore, real_time, sessions) = input.value()?;
            (presence, retained, restore, real_time, Some(sessions))
        }
        WITH_REAL_TIME => {
            let (presence, retained, restore, real_time) = input.value()?;
            (presence, retained, restore, real_time, None)
        }
        _ => {
            let presence = input.value::<PartitionState>()?;
            let retained = input.tail::<RetainedState>()?;
            let restore = input.tail()?;
            (presence, retained.unwrap_or_default(), restore, RealTime::default(), None)
        }
    })
}

pub(super) fn decode_partition_entry(body: &[u8]) -> Result<PartitionEntry, PayloadError> {
    let (presence, retained, restore) = payload::decode_body_with_tails(body)?;

    Ok(PartitionEntry { presence, retained: retained.unwrap_or_default(), restore, identities: None, fleets: None })
}

pub(super) fn decode_cluster(version: u8, body: &[u8]) -> Result<ClusterState, PayloadError> {
    match version {
        FORMAT_VERSION => payload::decode_body(body),
        WITH_LIVENESS => {
            let (state, access, restore, liveness) = payload::decode_body::<(ClusterState, _, _, _)>(body)?;
            Ok(state.with_access(access).with_restore(restore).with_liveness(liveness))
        }
        _ => {
            let (state, access, restore) = payload::decode_body_with_tails::<ClusterState, _, _>(body)?;
            Ok(state.with_access(access.unwrap_or_default()).with_restore(restore))
        }
    }
}
