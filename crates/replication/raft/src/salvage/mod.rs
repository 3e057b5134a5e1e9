//! Makes an ordinary backup from the data directories of stopped nodes, without a quorum.
//!
//! `docs/decisions/0039-a-backup-from-data-directories.md` gives the reasons for the rules.

mod feeds;
mod inbox_groups;
mod messages;
mod replay;
mod spools;
mod survivors;
#[cfg(test)]
mod tests;

use crate::{
    Inboxes, Partition, ReplicatedState,
    config::INITIAL_FEED_LIMITS,
    salvage::{feeds::UnreadFeeds, inbox_groups::SalvagedInboxes, replay::Replayed, survivors::Survivors},
};
use rollcall_backup::{BackupHeader, BackupWriter, GroupSource, GroupStatus, SalvageReport, SalvagedGroup};
use rollcall_cluster::ClusterState;
use rollcall_inbox::Publish;
use rollcall_presence::FeedEntry;
use rollcall_types::{
    BackupId, ClusterTime, Epoch, GroupId, InboxGroup, LogIndex, NodeId, PartitionId, RealTime, WallTime,
};
use std::{
    collections::BTreeSet,
    io::Write,
    path::{Path, PathBuf},
};

/// Builds the message for a will or an event. Returns `None` if the access rules do not clearly allow the will.
type FeedMessage<'a> = &'a dyn Fn(&ClusterState, PartitionId, &FeedEntry) -> Option<Publish>;

pub struct SalvageRequest<'a> {
    pub directories: &'a [PathBuf],
    /// A directory for temporary files.
    pub scratch: &'a Path,
    pub id: BackupId,
    pub now: WallTime,
    pub feed_message: FeedMessage<'a>,
}

/// Writes a backup with the most up-to-date replica of each group. Blocks on disk I/O.
///
/// # Errors
/// Fails if a directory is in use, is not accessible, or belongs to another cluster. Damage and missing groups are not
/// errors; the report lists them.
pub fn salvage(request: &SalvageRequest<'_>, output: &mut dyn Write) -> Result<SalvageReport, String> {
    let mut findings = Vec::new();
    let survivors = Survivors::open(request.directories, request.scratch, &mut findings)?;
    let stopped_at = survivors.stopped_at(request.now);

    let cluster = replay::best(&survivors, GroupId::CLUSTER, ClusterState::default, &mut findings)?;
    let no_cluster_state = ClusterState::default();
    let cluster_state = cluster.as_ref().map_or(&no_cluster_state, |cluster| &cluster.state);
    if cluster_state.is_restoring() {
        return Err("the cluster was restoring a backup; restore that backup into a new cluster instead".to_owned());
    }

    let mut job = Salvage { survivors: &survivors, cluster: cluster_state, groups: Vec::new(), findings };
    let cluster_status = job.record(GroupId::CLUSTER, cluster.as_ref(), cluster_state.real_time());

    // An incomplete cluster state may end before the inbox groups were created.
    let expects_inboxes = cluster_state.inbox_groups().is_some() || has_gap(cluster_status);
    let mut inboxes = job.replay_inbox_groups(expects_inboxes, stopped_at)?;

    let header = BackupHeader {
        id: request.id,
        taken_at: stopped_at,
        partitions: survivors.origin.partitions,
        cluster_id: survivors.origin.cluster_id.clone(),
        cluster_name: survivors.origin.cluster_name.clone(),
        program: env!("CARGO_PKG_VERSION").to_owned(),
        has_sessions: !inboxes.is_empty(),
        filters_at_delivery: inboxes.states().any(|(_, state)| state.requires_read_checks()),
    };

    let (mut writer, beginning) = BackupWriter::begin(&header);
    let mut file = CountedOutput { output, bytes: 0 };
    file.write(&beginning)?;
    file.write_group(&mut writer, GroupId::CLUSTER, replay::index_of(cluster.as_ref()), cluster_state)?;

    let mut feeds = UnreadFeeds::new(cluster_state, request.feed_message);
    let mut highest_epoch = None;
    for partition in (0..header.partitions).map(PartitionId) {
        let (index, mut state, status) = job.replay_partition(partition)?;

        // The lost entries have issued epochs, which the restored partition must not issue again.
        if has_gap(status) {
            if highest_epoch.is_none() {
                highest_epoch = Some(highest_partition_epoch(&survivors)?.max(inboxes.highest_epoch()));
            }
            state.presence.restore(highest_epoch.unwrap_or_default(), Vec::new());
        }

        inboxes.end_replaced_sessions(partition, &state.presence);
        feeds.read(&state.presence, &inboxes);
        file.write_group(&mut writer, GroupId::partition(partition), index, &state)?;
    }

    // A will follows the last messages of its client.
    inboxes.complete_relays();
    job.findings.extend(feeds.complete(&mut inboxes));

    let unreadable = inboxes.write(&mut job.findings, |group, part| file.write(&writer.sessions(group, part)))?;
    file.write(&writer.end())?;

    for (group, messages) in unreadable {
        job.record_unreadable_messages(GroupId::inbox_group(group), messages);
    }

    job.groups.sort_by_key(|salvaged| salvaged.group);
    Ok(SalvageReport {
        header,
        bytes: file.bytes,
        directories: survivors.describe(),
        groups: job.groups,
        findings: job.findings,
    })
}

fn has_gap(status: GroupStatus) -> bool {
    matches!(status, GroupStatus::Damaged | GroupStatus::Missing)
}

fn empty_partition(partition: PartitionId) -> Partition {
    Partition::new(partition, INITIAL_FEED_LIMITS)
}

/// Replays all partitions again, which avoids holding them in memory together.
fn highest_partition_epoch(survivors: &Survivors) -> Result<Epoch, String> {
    let mut highest = Epoch(0);
    for partition in (0..survivors.origin.partitions).map(PartitionId) {
        let group = GroupId::partition(partition);
        if let Some(replayed) = replay::best(survivors, group, || empty_partition(partition), &mut Vec::new())? {
            highest = highest.max(replayed.state.presence.last_epoch());
        }
    }

    Ok(highest)
}

/// Replays the groups and collects the report.
struct Salvage<'s> {
    survivors: &'s Survivors,
    cluster: &'s ClusterState,
    groups: Vec<SalvagedGroup>,
    findings: Vec<String>,
}

impl<'s> Salvage<'s> {
    fn replay_partition(&mut self, partition: PartitionId) -> Result<(LogIndex, Partition, GroupStatus), String> {
        let group = GroupId::partition(partition);
        let replayed = replay::best(self.survivors, group, || empty_partition(partition), &mut self.findings)?;
        let real_time = replayed.as_ref().map(|replayed| replayed.state.real_time().clone()).unwrap_or_default();
        let status = self.record(group, replayed.as_ref(), &real_time);

        let index = replay::index_of(replayed.as_ref());
        let state = replayed.map_or_else(|| empty_partition(partition), |replayed| replayed.state);
        Ok((index, state, status))
    }

    fn replay_inbox_groups(&mut self, are_expected: bool, stopped_at: WallTime) -> Result<SalvagedInboxes<'s>, String> {
        let mut inboxes = SalvagedInboxes::new(self.survivors);

        for inbox_group in InboxGroup::all(self.survivors.origin.partitions) {
            let group = GroupId::inbox_group(inbox_group);
            let Some(replayed) = replay::best(self.survivors, group, Inboxes::default, &mut self.findings)? else {
                if are_expected {
                    self.record::<Inboxes>(group, None, self.cluster.real_time());
                }
                continue;
            };

            // An inbox group's log has no wall-clock times, so only the node's saved clocks relate the two.
            let saved = self.survivors.all[replayed.survivor].clocks.as_ref();
            let real_time = saved.and_then(|clocks| clocks.real_time_of(group));
            let real_time = real_time.unwrap_or_else(|| self.cluster.real_time().clone());

            self.record(group, Some(&replayed), &real_time);
            inboxes.add(inbox_group, replayed, &real_time, stopped_at);
        }

        Ok(inboxes)
    }

    /// Adds a group to the report, and returns its status.
    fn record<S: ReplicatedState>(
        &mut self,
        group: GroupId,
        replayed: Option<&Replayed<S>>,
        real_time: &RealTime,
    ) -> GroupStatus {
        let status = replayed.map_or(GroupStatus::Missing, |replayed| replayed.status);
        let source = replayed.map(|replayed| {
            let time = replayed.state.time();
            GroupSource {
                directory: self.survivors.all[replayed.survivor].directory.path().display().to_string(),
                index: LogIndex(replayed.last.index),
                last_write: (time > ClusterTime(0)).then(|| real_time.to_wall_clock(time)),
            }
        });

        let voters: BTreeSet<NodeId> = match (replayed, group.placement_partition()) {
            (Some(replayed), _) => replayed.voter_sets.iter().flatten().copied().collect(),
            (None, Some(partition)) => self.cluster.replicas_of(partition).iter().copied().collect(),
            (None, None) => BTreeSet::new(),
        };

        let absent = voters.into_iter().filter(|voter| !self.survivors.includes(*voter));
        let name =
            |node| self.cluster.member(node).map_or_else(|| format!("node {node}"), |member| member.name.0.clone());
        let absent_nodes = absent.map(name).collect();

        self.groups.push(SalvagedGroup { group, status, source, absent_nodes });
        status
    }

    fn record_unreadable_messages(&mut self, group: GroupId, messages: usize) {
        self.findings.push(format!("{messages} queued messages of {group} are unreadable in all directories"));
        if let Some(salvaged) = self.groups.iter_mut().find(|salvaged| salvaged.group == group) {
            salvaged.status = GroupStatus::Damaged;
        }
    }
}

struct CountedOutput<'o> {
    output: &'o mut dyn Write,
    bytes: u64,
}

impl CountedOutput<'_> {
    fn write(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.bytes += bytes.len() as u64;
        self.output.write_all(bytes).map_err(|error| format!("cannot write the backup: {error}"))
    }

    fn write_group(
        &mut self,
        writer: &mut BackupWriter,
        group: GroupId,
        index: LogIndex,
        state: &impl ReplicatedState,
    ) -> Result<(), String> {
        let encoded = state.encode().map_err(|error| format!("cannot encode the state of {group}: {error}"))?;
        let (before, after) = writer.group(group, index, &encoded);

        self.write(&before)?;
        self.write(&encoded)?;
        self.write(&after)
    }
}
