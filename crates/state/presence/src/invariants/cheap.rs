//! The incremental invariant check that the server runs after each log entry. It inspects only the changes made by that
//! entry.

use super::{Violation, ensure_invariant};
use crate::{FeedEntry, PartitionState, Transition};
use rollcall_types::{ClientId, ClusterTime, Epoch, FeedPosition, LogIndex};
use std::collections::BTreeMap;

/// A summary of the state that [`check_incremental`] last checked. Create one whenever a state is created or restored.
#[derive(Clone, Debug)]
pub struct InvariantCheckpoint {
    position: Option<FeedPosition>,
    applied: LogIndex,
    time: ClusterTime,
    last_epoch: Epoch,
    online: u64,
}

impl InvariantCheckpoint {
    /// Creates a checkpoint at the given state.
    #[must_use]
    pub fn new(state: &PartitionState) -> InvariantCheckpoint {
        InvariantCheckpoint {
            position: state.feed().last_position(),
            applied: state.applied_index(),
            time: state.time(),
            last_epoch: state.last_epoch(),
            online: state.online_count(),
        }
    }
}

/// Checks the changes since the last call and returns the first violation. The cost is proportional to the number of
/// changes. Skips the feed checks if some of the changes were already evicted. Always advances the checkpoint, so each
/// violation is reported once.
pub fn check_incremental(watch: &mut InvariantCheckpoint, state: &PartitionState) -> Result<(), Violation> {
    let before = std::mem::replace(watch, InvariantCheckpoint::new(state));
    let forward =
        before.last_epoch <= state.last_epoch && before.time <= state.time() && before.applied <= state.applied_index();
    ensure_invariant("epochs_only_grow", forward, || {
        "the epoch counter, the cluster time or the applied index decreased".to_owned()
    })?;

    let Ok(changes) = state.feed().iter_after(before.position) else { return Ok(()) };
    let mut claims = 0_u64;
    let mut endings = 0_u64;

    let mut previous = before.position;
    let mut holding: BTreeMap<&ClientId, &FeedEntry> = BTreeMap::new();
    for entry in changes {
        ensure_invariant("feed_follows_the_log", previous < Some(entry.position) && entry.at <= state.time(), || {
            format!("feed entry {} is out of order after {previous:?}", entry.position)
        })?;
        previous = Some(entry.position);

        let id = &entry.client_id;
        let at = entry.position;
        match entry.transition {
            Transition::Connected => {
                claims = claims.saturating_add(1);
                let still = holding.insert(id, entry).map(|held| held.position);
                ensure_invariant("one_owner_per_client", still.is_none(), || {
                    format!("{id} is claimed at {at} while the claim at {still:?} is still active")
                })?;
            }
            Transition::Disconnected(_) => {
                endings = endings.saturating_add(1);
                let same = holding.remove(id).is_none_or(|held| held.epoch == entry.epoch);
                ensure_invariant("one_owner_per_client", same, || {
                    format!("{id} is disconnected at {at} with an epoch that is not its active claim")
                })?;
            }
            Transition::WillDue(_) | Transition::WillReissued(_) => {}
            // An alert has no epoch and changes no record.
            Transition::Alert(_) => continue,
        }

        check_against_record(entry, state)?;
    }

    for (id, held) in holding {
        let record = state.record(id.as_str());
        let agrees = record.is_some_and(|r| r.online() && r.epoch == held.epoch && r.owner == held.owner);
        ensure_invariant("one_owner_per_client", agrees, || {
            format!("the feed shows {id} as claimed by {}, but the record does not", held.owner)
        })?;
    }

    ensure_invariant("epochs_only_grow", before.last_epoch.0.checked_add(claims) == Some(state.last_epoch.0), || {
        format!("{claims} claims moved the epoch counter from {} to {}", before.last_epoch, state.last_epoch)
    })?;

    let expected = before.online.checked_add(claims).and_then(|online| online.checked_sub(endings));
    ensure_invariant("counts_agree", expected == Some(state.online), || {
        format!(
            "the online counter was {} and, after {claims} claims and {endings} disconnects, is {}",
            before.online, state.online
        )
    })
}

/// Checks one feed entry against its client's current record, which may be newer than the entry.
fn check_against_record(entry: &FeedEntry, state: &PartitionState) -> Result<(), Violation> {
    let id = &entry.client_id;
    let at = entry.position;

    // A missing client record was either deleted after a disconnect or lost through a bug. The separate check of the
    // counters detects a lost record.
    let Some(record) = state.record(id.as_str()) else { return Ok(()) };
    ensure_invariant("epochs_only_grow", entry.epoch <= record.epoch, || {
        format!("the record of {id} has a lower epoch than the feed entry at {at}")
    })?;
    ensure_invariant("fenced_owner_is_never_online", !record.online() || !state.is_fenced(record.owner), || {
        format!("{id} is online on fenced incarnation {}", record.owner)
    })?;

    if entry.epoch == record.epoch {
        let ended = !record.online();
        match entry.transition {
            Transition::Connected | Transition::WillReissued(_) | Transition::Alert(_) => {}
            Transition::Disconnected(_) => {
                ensure_invariant("feed_follows_the_log", ended, || {
                    format!("{id} is online although the feed shows a disconnect at {at}")
                })?;
            }
            Transition::WillDue(_) => {
                ensure_invariant("will_fires_once", ended && record.will_due().is_none(), || {
                    format!("the will of {id} fired at {at} and may fire again")
                })?;
            }
        }
    }

    Ok(())
}
