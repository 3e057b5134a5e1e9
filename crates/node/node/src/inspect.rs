//! Reads the client state changes in the partition feeds from the data directory of a stopped node.

use rollcall_operations::errors::StartError;
use rollcall_presence::{FeedEntry, Transition};
use rollcall_storage::{DataDirectory, Store, StoreConfig};
use rollcall_types::PartitionId;
use serde::Serialize;
use std::path::Path;

/// A client's state transition, as read from a feed on disk.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct PastTransition {
    pub partition: u16,
    /// Index of the log entry that caused the transition.
    pub index: u64,
    /// The position of this state change among those that the same log entry caused.
    pub ordinal: u32,
    /// Cluster time, in milliseconds.
    pub at_ms: u64,
    pub client_id: String,
    pub epoch: u64,
    /// Id of the node that holds or held the connection.
    pub node: u64,
    pub incarnation: u64,
    /// One of `connected`, `disconnected`, `will_due`, `will_reissued` and `alert`.
    pub transition: &'static str,
    /// The reason for a disconnect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<&'static str>,
}

/// The contents of one partition in the data directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionOnDisk {
    pub partition: u16,
    /// Index of the last log entry on disk. The last entries may be uncommitted.
    pub last_index: u64,
    /// The client state changes that the feed still retains, oldest first.
    pub transitions: Vec<PastTransition>,
}

/// Reads each partition of a data directory up to its last log entry. It locks the directory but does not change it.
///
/// # Errors
/// Fails if the path is not a data directory, a running node has locked it, or it is corrupt.
pub async fn partitions_on_disk(path: &Path) -> Result<Vec<PartitionOnDisk>, StartError> {
    if !path.join("header").is_file() {
        let what = format!(
            "{} is not a node's data directory; pass the directory that node.data_dir points to",
            path.display()
        );
        return Err(StartError::Internal(what));
    }

    let directory = DataDirectory::open(path)?;
    let store = Store::open(&directory, StoreConfig::default())?;
    let mut groups = store.groups();
    groups.sort_unstable();

    let mut found = Vec::new();
    for partition in groups.into_iter().filter_map(rollcall_types::GroupId::as_partition) {
        let replica = rollcall_raft::load_offline_replica(&store, partition).await.map_err(StartError::Internal)?;
        let applied = replica.read();
        let feed = applied.state.presence.feed();

        // If the feed has dropped old entries, read from the first one that remains.
        let kept = feed.after(None, usize::MAX).or_else(|gap| feed.after(Some(gap.last_dropped), usize::MAX));
        let kept = kept.map_err(|gap| StartError::Internal(gap.to_string()))?;
        found.push(PartitionOnDisk {
            partition: partition.0,
            last_index: applied.index().0,
            transitions: kept.iter().map(|entry| to_past_transition(partition, entry)).collect(),
        });
    }

    store.close();
    Ok(found)
}

fn to_past_transition(partition: PartitionId, entry: &FeedEntry) -> PastTransition {
    let (name, reason) = match &entry.transition {
        Transition::Connected => ("connected", None),
        Transition::Disconnected(reason) => ("disconnected", Some(reason.name())),
        Transition::WillDue(_) => ("will_due", None),
        Transition::WillReissued(_) => ("will_reissued", None),
        Transition::Alert(_) => ("alert", None),
    };

    PastTransition {
        partition: partition.0,
        index: entry.position.index.0,
        ordinal: entry.position.ordinal,
        at_ms: entry.at.0,
        client_id: entry.client_id.as_str().to_owned(),
        epoch: entry.epoch.0,
        node: entry.owner.node.0,
        incarnation: entry.owner.incarnation.0,
        transition: name,
        reason,
    }
}
