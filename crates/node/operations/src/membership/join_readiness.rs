//! Keeps a newly joined node unready until the cluster can tolerate the loss of another node. The node serves clients
//! in the meantime.
//!
//! The data directory records the end of the wait, so later membership changes do not make the node unready again.

use crate::errors::StartError;
use rollcall_raft::Groups;
use rollcall_storage::DataDirectory;
use rollcall_types::GroupId;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// How often a new member checks whether its replicas have been copied to it.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Tracks whether a new member is still waiting for its replicas.
pub struct JoinReadiness {
    groups: Arc<Groups>,
    directory: DataDirectory,
    is_waiting: AtomicBool,
}

impl JoinReadiness {
    pub fn new(groups: Arc<Groups>, directory: DataDirectory) -> Result<Self, StartError> {
        Ok(JoinReadiness { groups, is_waiting: AtomicBool::new(directory.is_joining()?), directory })
    }

    /// Returns the reason why the node is not ready, or `None` if the join is complete.
    pub fn not_ready_reason(&self) -> Option<String> {
        let reason = || self.incomplete_reason().unwrap_or_else(|| "recording that the join is complete".to_owned());
        self.is_waiting.load(Ordering::SeqCst).then(|| format!("joining: {}", reason()))
    }

    /// Waits until the join is complete, and records that in the data directory.
    pub async fn run(self: Arc<Self>) {
        if !self.is_waiting.load(Ordering::SeqCst) {
            return;
        }

        while self.incomplete_reason().is_some() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }

        let directory = self.directory.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || directory.set_joining(false)).await {
            tracing::warn!(%error, "cannot record that the join is complete; the next start will check the replicas again");
        }

        self.is_waiting.store(false, Ordering::SeqCst);
        tracing::info!("the join is complete: no group depends on a former member or lacks a replica");
    }

    fn incomplete_reason(&self) -> Option<String> {
        let groups = &self.groups;
        let me = self.groups.me();
        let voters = groups.cluster().handle().voter_sets();
        let mut settled: Vec<GroupId> = {
            let state = &groups.cluster().replica().read().state;
            if let Some(missing) = state.missing_redundancy(me, &voters) {
                return Some(missing.to_string());
            }

            let partitions = state.placement().keys().copied().map(GroupId::partition);
            let inboxes = rollcall_types::InboxGroup::all(groups.topology().partitions).map(GroupId::inbox_group);
            let is_settled = |group: &GroupId| state.hosts(*group, me) && state.former_replicas(*group).is_none();
            partitions.chain(inboxes).filter(is_settled).collect()
        };
        settled.extend(voters.iter().any(|voters| voters.contains(&me)).then_some(GroupId::CLUSTER));

        // Check the local replicas too: the other voters can commit a replica's move to this node before this node has
        // received the latest log entries.
        let has_data =
            |group: GroupId| groups.handle(group).is_some_and(|h| h.is_voter() && h.configuration_is_committed());
        settled
            .into_iter()
            .find(|group| !has_data(*group))
            .map(|group| format!("{group} is still being copied to this node"))
    }
}
