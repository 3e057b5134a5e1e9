//! Rebuilds a group's state from each directory, and chooses the most up-to-date one.

use crate::{
    groups::quorum::is_quorum,
    replica::{AnyReplica as _, Replica, ReplicatedState},
    salvage::survivors::Survivors,
};
use rollcall_backup::GroupStatus;
use rollcall_inbox::SpoolAppend;
use rollcall_storage::{LogId, StoppedDirectory};
use rollcall_types::{GroupId, LogIndex, NodeId};
use std::{collections::BTreeSet, fmt::Display};

/// The state of one replica after its last readable entry.
pub(super) struct ReplicaContents<S> {
    pub(super) state: S,
    /// `None` if the directory has nothing readable of the group.
    last: Option<LogId>,
    snapshot_index: Option<u64>,
    voter_sets: Vec<BTreeSet<NodeId>>,
    /// True if the state includes every entry that the node has acknowledged.
    is_intact: bool,
    damage: Vec<String>,
    spool_appends: Vec<SpoolAppend>,
}

/// The state that was chosen for a group.
pub(super) struct Replayed<S> {
    pub(super) state: S,
    /// The position of its directory in [`Survivors::all`].
    pub(super) survivor: usize,
    pub(super) last: LogId,
    /// The last entry that came from a snapshot instead of the log.
    pub(super) snapshot_index: Option<u64>,
    pub(super) voter_sets: Vec<BTreeSet<NodeId>>,
    pub(super) status: GroupStatus,
    /// The records that the entries after the snapshot have added to spools.
    pub(super) spool_appends: Vec<SpoolAppend>,
}

pub(super) fn index_of<S>(replayed: Option<&Replayed<S>>) -> LogIndex {
    LogIndex(replayed.map_or(0, |replayed| replayed.last.index))
}

/// Returns the replica that would win an election: the one whose last entry has the highest term, and then the highest
/// index. Every replica is replayed, because only that shows how much of it is readable.
pub(super) fn best<S: ReplicatedState>(
    survivors: &Survivors,
    group: GroupId,
    initial_state: impl Fn() -> S,
    findings: &mut Vec<String>,
) -> Result<Option<Replayed<S>>, String> {
    let mut best: Option<(usize, ReplicaContents<S>)> = None;
    let mut intact_nodes = BTreeSet::new();
    let mut damaged = BTreeSet::new();

    for (position, survivor) in survivors.all.iter().enumerate() {
        let contents = replay(&survivor.directory, group, initial_state())?;
        let path = survivor.directory.path().display();
        findings.extend(contents.damage.iter().map(|damage| format!("{path}: {damage}")));

        if contents.is_intact && contents.last.is_some() && !survivor.is_outdated {
            intact_nodes.extend(survivor.node);
        }

        if !contents.is_intact {
            damaged.insert(position);
        }

        if best.as_ref().is_none_or(|(_, best)| (contents.last, contents.is_intact) > (best.last, best.is_intact)) {
            best = Some((position, contents));
        }
    }

    let Some((survivor, contents)) = best else { return Ok(None) };
    let ReplicaContents { state, last, snapshot_index, voter_sets, is_intact, spool_appends, .. } = contents;
    let Some(last) = last else { return Ok(None) };

    // A voter whose directory shows no trace of the group may have lost its witness too.
    let hides_later_entries = survivors.all.iter().enumerate().any(|(position, other)| {
        let is_voter = other.node.is_some_and(|node| voter_sets.iter().any(|voters| voters.contains(&node)));
        (is_voter || damaged.contains(&position)) && other.directory.replica(group).may_have_passed(last)
    });

    // Every committed entry is on a majority, and the chosen log is at least as up to date as each intact one.
    let status = if is_quorum(&voter_sets, &intact_nodes) {
        GroupStatus::Complete
    } else if is_intact && !hides_later_entries {
        GroupStatus::Minority
    } else {
        GroupStatus::Damaged
    };

    Ok(Some(Replayed { state, survivor, last, snapshot_index, voter_sets, status, spool_appends }))
}

/// Loads the snapshot and applies the log to its end. The stored commit index is ignored, because it can be behind a
/// write that the leader has acknowledged.
pub(super) fn replay<S: ReplicatedState>(
    directory: &StoppedDirectory,
    group: GroupId,
    initial_state: S,
) -> Result<ReplicaContents<S>, String> {
    let stored = directory.replica(group);
    let replica = Replica::new(initial_state);
    let mut damage = Vec::new();
    let mut last = None;

    if let Some((meta, bytes)) = stored.snapshot(&mut damage).map_err(|error| error.to_string())? {
        last = meta.last_log_id;
        let restored = replica.restore(last, meta.last_membership, &bytes);
        restored.map_err(|error| undecodable(directory, &format!("the snapshot of {group}"), &error))?;
    }

    let snapshot_index = last.map(|last| last.index);
    let mut spool_appends = Vec::new();
    while let Some(entry) = stored.entry_after(last) {
        let applied = replica.apply(&entry, false);
        applied.map_err(|error| undecodable(directory, &format!("entry {} of {group}", entry.log_id.index), &error))?;
        spool_appends.extend_from_slice(replica.read().state.spool_appends());
        last = Some(entry.log_id);
    }

    let loss = stored.loss_after(last);
    let is_intact = loss.is_none();
    damage.extend(loss);

    let (_, membership) = replica.applied();
    let joint_config = membership.membership().get_joint_config();
    let voter_sets = joint_config.iter().map(|voters| voters.iter().copied().map(NodeId).collect()).collect();

    Ok(ReplicaContents {
        state: replica.into_state(),
        last,
        snapshot_index,
        voter_sets,
        is_intact,
        damage,
        spool_appends,
    })
}

/// Describes data that cannot be decoded although its checksum is valid, which rules out damage.
pub(super) fn undecodable(directory: &StoppedDirectory, what: &str, error: &dyn Display) -> String {
    format!(
        "cannot decode {what} in {}: {error}. A newer release must have written it; use that release or a later one",
        directory.path().display()
    )
}
