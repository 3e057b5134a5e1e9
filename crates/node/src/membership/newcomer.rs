//! Keeps a node that has joined unready until the cluster can afford to lose another node. It serves clients meanwhile.
//!
//! The data directory records that the wait is over, so no later membership change makes this node unready again.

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

/// How often a new member checks whether its replicas have arrived.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The wait of a new member.
pub(crate) struct Newcomer {
    groups: Arc<Groups>,
    directory: DataDirectory,
    is_waiting: AtomicBool,
}

impl Newcomer {
    pub(crate) fn new(groups: Arc<Groups>, directory: DataDirectory) -> Result<Self, StartError> {
        Ok(Newcomer { groups, is_waiting: AtomicBool::new(directory.is_joining()?), directory })
    }

    /// Why the node is not ready yet.
    pub(crate) fn not_ready(&self) -> Option<String> {
        let reason = || self.missing().unwrap_or_else(|| "the end of the join is being recorded".to_owned());
        self.is_waiting.load(Ordering::SeqCst).then(|| format!("joining: {}", reason()))
    }

    /// Ends the wait once nothing is missing.
    pub(crate) async fn run(self: Arc<Self>) {
        if !self.is_waiting.load(Ordering::SeqCst) {
            return;
        }
        while self.missing().is_some() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        let directory = self.directory.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || directory.set_joining(false)).await {
            tracing::warn!(%error, "cannot record the end of the join; the next start checks the replicas again");
        }
        self.is_waiting.store(false, Ordering::SeqCst);
        tracing::info!("the join is complete: no group depends on a former member or lacks a replica");
    }

    fn missing(&self) -> Option<String> {
        let (groups, me) = (&self.groups, self.groups.me());
        let voters = groups.cluster().handle().voter_sets();
        let mut settled: Vec<GroupId> = {
            let state = &groups.cluster().replica().read().state;
            if let Some(missing) = state.missing_redundancy(me, &voters) {
                return Some(missing.to_string());
            }
            let partitions = state.placement().keys().copied().map(GroupId::partition);
            let inboxes = rollcall_types::InboxGroup::all(groups.topology().partitions).map(GroupId::inboxes);
            let is_settled = |group: &GroupId| state.hosts(*group, me) && state.former_replicas(*group).is_none();
            partitions.chain(inboxes).filter(is_settled).collect()
        };
        settled.extend(voters.iter().any(|voters| voters.contains(&me)).then_some(GroupId::CLUSTER));
        // The other voters can commit a move while this replica still lacks its last entries.
        let has_data =
            |group: GroupId| groups.handle(group).is_some_and(|h| h.votes() && h.configuration_is_committed());
        settled.into_iter().find(|group| !has_data(*group)).map(|group| format!("{group} is still being copied here"))
    }
}
