//! Fits the spools and the journal to the disks, so that a backlog is full before any replica's disk is.

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use rollcall_export::DiskLimit;
use rollcall_inbox::Spool;
use rollcall_proto::Kind;
use rollcall_serving::Member;
use rollcall_storage::next_tick;
use rollcall_types::NodeId;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

const CHECK_INTERVAL: Duration = Duration::from_millis(400);
const PEER_TIMEOUT: Duration = Duration::from_secs(1);
/// Spools leave this fraction of their space to logs and snapshots, up to [`RESERVE_BYTES_MAX`].
const RESERVE_DIVISOR: u64 = 3;
const RESERVE_BYTES_MAX: u64 = 2 << 30;
/// With less free space, no sink accepts a record.
const FREE_BYTES_MIN: u64 = 32 << 20;
/// The journal's default sizes suit a disk of this size.
const DEFAULT_DISK_MIB: u64 = 4_096;
const SMALLEST_DISK_MIB: u64 = 128;

/// Returns the size of the file system that holds the directory, if it reports one.
pub fn disk_bytes(data_dir: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(data_dir).ok()?;
    Some(disk.f_blocks.saturating_mul(disk.f_frsize)).filter(|bytes| *bytes > 0)
}

/// Returns the free space of the directory's file system, plus what the directory itself takes. Blocks on disk I/O.
pub fn usable_bytes(data_dir: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(data_dir).ok().filter(|disk| disk.f_blocks > 0)?;
    Some(disk.f_bavail.saturating_mul(disk.f_frsize).saturating_add(directory_bytes(data_dir)?))
}

/// Returns the space that a directory's files occupy, without following links. Blocks on disk I/O.
pub(crate) fn directory_bytes(directory: &Path) -> Option<u64> {
    /// The unit of `st_blocks`.
    const BLOCK_BYTES: u64 = 512;

    let mut bytes = 0;
    for entry in std::fs::read_dir(directory).ok()?.flatten() {
        // The node deletes files all the time.
        let Ok(metadata) = entry.metadata() else { continue };

        if metadata.is_dir() {
            bytes += directory_bytes(&entry.path()).unwrap_or(0);
        } else {
            bytes += metadata.blocks() * BLOCK_BYTES;
        }
    }

    Some(bytes)
}

/// Scales one of the journal's default sizes down for a small disk. Every record of a spool passes through the journal.
pub fn scale_to_disk(default_bytes: u64, data_dir: &Path) -> u64 {
    let mib = disk_bytes(data_dir).map_or(DEFAULT_DISK_MIB, |bytes| bytes >> 20);
    default_bytes * mib.clamp(SMALLEST_DISK_MIB, DEFAULT_DISK_MIB) / DEFAULT_DISK_MIB
}

/// The space on one node's disk. Nodes exchange it as JSON.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct SpoolSpace {
    spool_bytes: u64,
    free_bytes: u64,
}

impl SpoolSpace {
    fn limit(&self) -> u64 {
        let available = self.spool_bytes.saturating_add(self.free_bytes);
        available - (available / RESERVE_DIVISOR).min(RESERVE_BYTES_MAX)
    }

    fn is_exhausted(&self) -> bool {
        self.free_bytes < FREE_BYTES_MIN
    }
}

/// The last report of each member.
#[derive(Default)]
struct Reports(BTreeMap<NodeId, SpoolSpace>);

impl Reports {
    /// A member without a new report keeps its last one, because it must store the backlog when it returns. One that
    /// failed with a full disk does not, because it would stop all sinks until it is repaired.
    fn update(&mut self, members: Vec<(NodeId, Option<SpoolSpace>)>) -> DiskLimit {
        let last = |node: NodeId| self.0.get(&node).copied().filter(|space| !space.is_exhausted());
        self.0 = members.into_iter().filter_map(|(node, space)| Some((node, space.or_else(|| last(node))?))).collect();
        DiskLimit {
            bytes: self.0.values().map(SpoolSpace::limit).min().unwrap_or(u64::MAX),
            is_exhausted: self.0.values().any(SpoolSpace::is_exhausted),
        }
    }
}

pub struct SpoolSpaceMonitor {
    member: Arc<Member>,
    data_dir: PathBuf,
    /// Peers get the last measurement, so that their requests never wait for the disk.
    local: Mutex<Option<SpoolSpace>>,
}

impl SpoolSpaceMonitor {
    pub fn new(member: Arc<Member>, data_dir: PathBuf) -> Self {
        SpoolSpaceMonitor { member, data_dir, local: Mutex::default() }
    }

    /// Passes the limit of the fullest disk to the broker, until the future is dropped.
    pub async fn run(self: Arc<Self>) {
        let mut reports = Reports::default();
        let groups = self.member.replication.groups();
        loop {
            if self.member.broker.exporter.has_spools() {
                let local = self.measure().await;
                *self.local.lock() = local;
                let members: Vec<NodeId> = groups.cluster().replica().read().state.members().keys().copied().collect();
                let calls: Vec<_> = members.iter().map(|node| self.space_of(*node)).collect();
                let spaces = join_all(calls).await;
                self.member.broker.exporter.set_disk_limit(reports.update(members.into_iter().zip(spaces).collect()));
            }

            next_tick(CHECK_INTERVAL).await;
        }
    }

    /// Returns `None` if the file system reports no size.
    async fn measure(&self) -> Option<SpoolSpace> {
        let path = self.data_dir.clone();
        let disk = tokio::task::spawn_blocking(move || rustix::fs::statvfs(&path)).await.ok()?.ok()?;
        let mut spool_bytes = 0;
        for hosted in self.member.replication.groups().hosted_inboxes().values() {
            spool_bytes +=
                hosted.replica().read().state.state.spools().all().values().map(Spool::pending_bytes).sum::<u64>();
        }

        let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
        (disk.f_blocks > 0).then_some(SpoolSpace { spool_bytes, free_bytes })
    }

    /// Returns `None` if the node has failed with a full disk, does not respond, or runs a release without this call.
    async fn space_of(&self, node: NodeId) -> Option<SpoolSpace> {
        let groups = self.member.replication.groups();
        if node == groups.me() {
            return *self.local.lock();
        }
        let reply = groups.mesh().call(node, Kind::SpoolSpace as u32, 0, 0, Bytes::new(), PEER_TIMEOUT).await.ok()?;
        let space = serde_json::from_slice::<Option<SpoolSpace>>(&reply).ok()?;
        space.filter(|space| groups.is_serving(node) || !space.is_exhausted())
    }

    pub fn handle_peer_request(&self) -> Result<Bytes, String> {
        serde_json::to_vec(&*self.local.lock()).map(Bytes::from).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes each member's spool size and free space, and returns the limit, all in MiB.
    fn update(reports: &mut Reports, members: &[Option<(u64, u64)>]) -> (u64, bool) {
        let space = |(spool, free): (u64, u64)| SpoolSpace { spool_bytes: spool << 20, free_bytes: free << 20 };
        let limit = reports.update((1..).map(NodeId).zip(members.iter().map(|one| one.map(space))).collect());
        (limit.bytes >> 20, limit.is_exhausted)
    }

    #[test]
    fn the_smallest_disk_limits_the_spools_until_its_node_is_removed() {
        let reports = &mut Reports::default();
        let large = Some((0, 10_240));
        assert_eq!(update(reports, &[large, Some((0, 300))]), (200, false));
        assert_eq!(update(reports, &[large, Some((200, 100))]), (200, false));
        assert_eq!(update(reports, &[large, None]), (200, false));
        assert_eq!(update(reports, &[large]), (8_192, false));
    }

    #[test]
    fn a_full_disk_stops_the_spools_only_while_its_node_serves() {
        let reports = &mut Reports::default();
        let large = Some((0, 10_240));
        assert_eq!(update(reports, &[large, Some((280, 20))]), (200, true));
        assert_eq!(update(reports, &[large, None]), (8_192, false));
    }
}
