//! Describes a backup that was made from data directories, and what it may lack.

use crate::BackupHeader;
use rollcall_types::{GroupId, LogIndex, WallTime};

/// How much of a Raft group's data is in the backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GroupStatus {
    /// A majority of the voters have an intact replica in the directories, so no acknowledged write is missing. That
    /// assumes each node's final directory: a copy from the node's last run cannot be told from it.
    Complete,
    /// The replica is intact, but the other voters may have acknowledged later writes without it.
    Minority,
    /// Only a part is readable of a replica that may have been the most up-to-date one.
    Damaged,
    /// No directory has a readable replica. The group is empty in the backup.
    Missing,
}

impl GroupStatus {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            GroupStatus::Complete => "complete",
            GroupStatus::Minority => "minority",
            GroupStatus::Damaged => "damaged",
            GroupStatus::Missing => "missing",
        }
    }
}

/// The replica from which a group was read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupSource {
    pub directory: String,
    /// The last log entry that the backup includes.
    pub index: LogIndex,
    /// The time of the last command, if the log has one.
    pub last_write: Option<WallTime>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SalvagedGroup {
    pub group: GroupId,
    pub status: GroupStatus,
    pub source: Option<GroupSource>,
    /// The names of the group's voters whose directories were not given.
    pub absent_nodes: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SalvagedDirectory {
    pub path: String,
    /// When the node last saved its clocks, which it does every minute.
    pub last_used: Option<WallTime>,
    /// True if the node is known to have run since this copy was made, or if that cannot be checked.
    pub is_outdated: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SalvageReport {
    pub header: BackupHeader,
    /// The size of the backup.
    pub bytes: u64,
    pub directories: Vec<SalvagedDirectory>,
    pub groups: Vec<SalvagedGroup>,
    /// Damage that was found, directories that were skipped, and wills and events that were left out.
    pub findings: Vec<String>,
}

impl SalvageReport {
    /// Returns true if a group is missing or damaged. A minority is not a gap, because it is the usual reason for such
    /// a backup.
    #[must_use]
    pub fn has_gaps(&self) -> bool {
        self.groups.iter().any(|group| matches!(group.status, GroupStatus::Missing | GroupStatus::Damaged))
    }

    /// Returns everything that the backup may lack, with the most serious loss last.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = self.findings.clone();

        let minority: Vec<&SalvagedGroup> = self.with_status(GroupStatus::Minority).collect();
        if !minority.is_empty() {
            warnings.push(format!(
                "the directories hold no majority of the replicas of {} of {} groups, so writes that only the other \
                 replicas stored are missing. Compare each group's last write with the time of the failure{}",
                minority.len(),
                self.groups.len(),
                other_replicas(&minority),
            ));
        }

        for group in self.with_status(GroupStatus::Damaged) {
            let contents = self.contents(group.group);
            let others = other_replicas(&[group]);
            warnings.push(format!("{} is damaged: {contents} may be outdated or missing{others}", group.group));
        }

        for group in self.with_status(GroupStatus::Missing) {
            let contents = self.contents(group.group);
            let others = other_replicas(&[group]);
            warnings.push(format!("{} has no readable replica: {contents} are missing{others}", group.group));
        }

        warnings
    }

    fn with_status(&self, status: GroupStatus) -> impl Iterator<Item = &SalvagedGroup> {
        self.groups.iter().filter(move |group| group.status == status)
    }

    fn contents(&self, group: GroupId) -> String {
        if group == GroupId::CLUSTER {
            return "users, access rules and resources".to_owned();
        }

        if group.as_partition().is_some() {
            let partitions = self.header.partitions;
            return format!("about 1/{partitions} of the retained messages, device identities and client records");
        }

        let inbox_groups = self.groups.iter().filter(|other| other.group.as_inbox_group().is_some()).count();
        format!("about 1/{inbox_groups} of the persistent sessions and their queued messages")
    }
}

/// Returns a sentence that names the nodes whose directories would help, or nothing if none is known.
fn other_replicas(groups: &[&SalvagedGroup]) -> String {
    let mut nodes: Vec<&str> = groups.iter().flat_map(|group| &group.absent_nodes).map(String::as_str).collect();
    nodes.sort_unstable();
    nodes.dedup();

    if nodes.is_empty() {
        return String::new();
    }

    format!(". If you still have a data directory of {}, add it", nodes.join(" or "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::BackupId;

    fn report(statuses: [GroupStatus; 3]) -> SalvageReport {
        let header = BackupHeader {
            id: BackupId([0; 16]),
            taken_at: WallTime::default(),
            partitions: 1,
            cluster_id: String::new(),
            cluster_name: String::new(),
            program: String::new(),
            has_sessions: true,
            filters_at_delivery: false,
        };

        let groups = [0, 1, 100_000].into_iter().zip(statuses).map(|(group, status)| SalvagedGroup {
            group: GroupId(group),
            status,
            source: None,
            absent_nodes: vec!["n2".to_owned(), "n1".to_owned()],
        });

        SalvageReport { header, bytes: 0, directories: Vec::new(), groups: groups.collect(), findings: Vec::new() }
    }

    #[test]
    fn a_minority_is_one_warning_and_no_gap() {
        assert!(report([GroupStatus::Complete; 3]).warnings().is_empty());

        let report = report([GroupStatus::Complete, GroupStatus::Minority, GroupStatus::Minority]);
        let warnings = report.warnings();
        assert!(!report.has_gaps());
        assert_eq!(warnings.len(), 1);
        assert!(warnings[0].contains("2 of 3 groups") && warnings[0].ends_with("of n1 or n2, add it"), "{warnings:?}");
    }

    #[test]
    fn a_gap_is_named_with_what_it_held() {
        let report = report([GroupStatus::Damaged, GroupStatus::Complete, GroupStatus::Missing]);

        let warnings = report.warnings();
        assert!(report.has_gaps());
        assert!(warnings[0].starts_with("cluster is damaged: users"), "{warnings:?}");
        assert!(warnings[1].starts_with("inboxes-0 has no readable replica: about 1/1 of the persistent"));
    }
}
