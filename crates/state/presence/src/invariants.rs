//! The invariants of a single partition. Each is a function that describes the violation it finds. The exhaustive model
//! and the tests run the full checks; the server runs the incremental [`check_incremental`].
//!
//! Invariants that involve more than one partition's state, such as those about leases, are checked elsewhere.

mod cheap;
mod feed_walk;

#[cfg(test)]
mod tests;

pub use cheap::{InvariantCheckpoint, check_incremental};
pub use feed_walk::{feed_follows_the_log, one_owner_per_client, will_fires_once};

use crate::PartitionState;
use std::collections::BTreeMap;

/// A violated invariant.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("invariant {name} is violated: {detail}")]
pub struct Violation {
    /// The name of the invariant's function.
    pub name: &'static str,
    /// Describes the violation. May contain a client id.
    pub detail: String,
}

/// A function that checks one invariant of a partition state.
pub type Invariant = fn(&PartitionState) -> Result<(), Violation>;

/// All invariants of a single state, with their names.
pub const ALL: [(&str, Invariant); 6] = [
    ("one_owner_per_client", one_owner_per_client),
    ("epochs_only_grow", epochs_only_grow),
    ("fenced_owner_is_never_online", fenced_owner_is_never_online),
    ("will_fires_once", will_fires_once),
    ("feed_follows_the_log", feed_follows_the_log),
    ("counts_agree", counts_agree),
];

/// Checks all invariants and returns the first violation. Each check may scan all records and the whole feed.
pub fn check(state: &PartitionState) -> Result<(), Violation> {
    ALL.iter().try_for_each(|(_, invariant)| invariant(state))
}

pub(crate) fn ensure_invariant(
    name: &'static str,
    condition: bool,
    detail: impl FnOnce() -> String,
) -> Result<(), Violation> {
    if condition { Ok(()) } else { Err(Violation { name, detail: detail() }) }
}

/// Checks that no epoch exceeds the epoch counter and that no two clients share an epoch.
pub fn epochs_only_grow(state: &PartitionState) -> Result<(), Violation> {
    const NAME: &str = "epochs_only_grow";

    let mut holders = BTreeMap::new();
    for (client_id, record) in state.records.iter() {
        ensure_invariant(NAME, record.epoch <= state.last_epoch, || {
            format!("{client_id} has epoch {}, which exceeds the epoch counter {}", record.epoch, state.last_epoch)
        })?;
        ensure_invariant(NAME, record.session <= record.epoch, || {
            format!("the session of {client_id} began after its claim")
        })?;

        let other = holders.insert(record.epoch, client_id);
        ensure_invariant(NAME, other.is_none(), || {
            format!("{client_id} shares epoch {} with another client", record.epoch)
        })?;
    }

    let claims = state.feed().entries.iter().filter(|entry| entry.transition == crate::Transition::Connected);
    let mut last = None;
    for entry in claims {
        ensure_invariant(NAME, last < Some(entry.epoch) && entry.epoch <= state.last_epoch, || {
            format!(
                "the claim at {} has epoch {}, which is not above the previous epoch {last:?} or exceeds the \
             epoch counter",
                entry.position, entry.epoch
            )
        })?;

        last = Some(entry.epoch);
    }

    Ok(())
}

/// Checks that no client epoch, counter, fence, sequence number or time decreases from an earlier state to a later one,
/// and that an ended claim stays ended.
pub fn epochs_only_grow_between(before: &PartitionState, after: &PartitionState) -> Result<(), Violation> {
    const NAME: &str = "epochs_only_grow";

    ensure_invariant(NAME, before.last_epoch <= after.last_epoch, || "the epoch counter decreased".to_owned())?;
    ensure_invariant(NAME, before.time() <= after.time() && before.applied_index() <= after.applied_index(), || {
        "the cluster time or the applied index decreased".to_owned()
    })?;

    for (client_id, old) in before.records.iter() {
        if let Some(new) = after.records.get(client_id.as_str()) {
            let revived = old.epoch == new.epoch && new.online() && !old.online();
            ensure_invariant(NAME, old.epoch <= new.epoch && !revived, || {
                format!(
                    "{client_id} went from epoch {} back to {}, or its ended claim is online again",
                    old.epoch, new.epoch
                )
            })?;
        } else {
            ensure_invariant(NAME, !old.online(), || {
                format!("the record of {client_id} was deleted while the client was online")
            })?;
        }
    }

    for (node, fenced) in &before.fences {
        let now = after.fences.get(node);
        ensure_invariant(NAME, now >= Some(fenced), || {
            format!("the fence of node {node} decreased from {fenced} to {now:?}")
        })?;
    }

    for (owner, number) in &before.numbers {
        let now = after.last_applied_number(*owner);
        ensure_invariant(NAME, now >= *number || after.is_fenced(*owner), || {
            format!("the last operation number of {owner} decreased from {number} to {now}")
        })?;
    }

    Ok(())
}

/// Checks that no fenced incarnation has an online claim or a stored sequence number.
pub fn fenced_owner_is_never_online(state: &PartitionState) -> Result<(), Violation> {
    const NAME: &str = "fenced_owner_is_never_online";

    for (client_id, record) in state.records.iter() {
        ensure_invariant(NAME, !record.online() || !state.is_fenced(record.owner), || {
            format!("{client_id} is online on fenced incarnation {}", record.owner)
        })?;
    }

    let kept = state.numbers.keys().find(|owner| state.is_fenced(**owner));
    ensure_invariant(NAME, kept.is_none(), || {
        format!("an operation number is still stored for fenced incarnation {kept:?}")
    })
}

/// Checks that the counter of online clients equals the number of online records.
pub fn counts_agree(state: &PartitionState) -> Result<(), Violation> {
    let online = state.records.values().filter(|record| record.online()).count();
    ensure_invariant("counts_agree", u64::try_from(online).is_ok_and(|online| online == state.online), || {
        format!("{online} records are online, but the online counter is {}", state.online)
    })
}
