//! The spools of one replica: serves their bytes, pulls them for a snapshot, and deletes delivered files.

use crate::{
    groups::inbox_storage::state::Inboxes,
    payload,
    replica::{Replica, machine::run_blocking},
};
use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_contracts::PeerLinks;
use rollcall_inbox::Spools;
use rollcall_proto::Kind;
use rollcall_storage::{LogPayload, SPOOL_SEGMENT_BYTES, SpoolFiles, next_tick};
use rollcall_types::{GroupId, LogIndex, NodeId, formats};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, io, sync::Arc, time::Duration};
use tokio::time::timeout;

/// The maximum size of one read. It is small because heartbeats share the link.
pub(crate) const CHUNK_BYTES_MAX: usize = 1 << 20;
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a read waits for a replica that lags.
const APPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// The minimum time between two checks for files to delete.
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);
/// A pull syncs after this many bytes, so that no single sync holds up the log for long.
const PULL_SYNC_BYTES: u64 = 32 << 20;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct ChunkRequest {
    /// The replica must have applied this entry.
    pub(crate) at_least: LogIndex,
    pub(crate) number: u64,
    pub(crate) offset: u64,
    pub(crate) length: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Chunk {
    /// It is shorter than requested at the end of the spool, or if [`CHUNK_BYTES_MAX`] is exceeded.
    Bytes(LogPayload),
    /// The bytes before this offset were removed. It is `u64::MAX` if the whole spool was.
    RemovedBefore(u64),
}

impl ChunkRequest {
    pub(crate) async fn send(&self, mesh: &dyn PeerLinks, to: NodeId, group: GroupId) -> io::Result<Chunk> {
        let request = payload::encode_as(formats::SNAPSHOT_SECTIONS, self).map_err(io::Error::other)?;
        let reply = mesh.call(to, Kind::SpoolRead as u32, group.0, 0, request.into(), READ_TIMEOUT).await;
        payload::decode_up_to(formats::SNAPSHOT_SECTIONS, &reply.map_err(io::Error::other)?).map_err(io::Error::other)
    }
}

pub(crate) struct LocalSpools {
    replica: Arc<Replica<Inboxes>>,
    files: Option<Arc<SpoolFiles>>,
    /// For each spool, the offset up to which it was pulled. A large spool takes several attempts at one snapshot.
    pulled: Mutex<BTreeMap<u64, u64>>,
}

impl LocalSpools {
    pub(super) fn new(replica: Arc<Replica<Inboxes>>) -> Self {
        let files = replica.read().state.spool_files.clone();
        LocalSpools { replica, files, pulled: Mutex::default() }
    }

    fn files(&self) -> io::Result<Arc<SpoolFiles>> {
        self.files.clone().ok_or_else(|| io::Error::other("this store has no spool files"))
    }

    fn inspect<T>(&self, look: impl FnOnce(&Spools) -> T) -> T {
        look(self.replica.read().state.state.spools())
    }

    pub(crate) async fn read(&self, request: ChunkRequest) -> io::Result<Chunk> {
        let ChunkRequest { at_least, number, offset, length } = request;
        let mut positions = self.replica.watch();
        let applied = async { positions.wait_for(|position| position.index >= at_least.0).await.is_ok() };
        if timeout(APPLY_TIMEOUT, applied).await != Ok(true) {
            return Err(io::Error::other(format!("this replica has not applied log entry {at_least} yet")));
        }

        let removed = || Some(self.inspect(|spools| spools.needed_from(number))).filter(|head| *head > offset);
        if let Some(head) = removed() {
            return Ok(Chunk::RemovedBefore(head));
        }

        let tail = self.inspect(|spools| spools.with_number(number).map_or(0, |spool| spool.tail.offset));
        let available = usize::try_from(tail.saturating_sub(offset)).unwrap_or(usize::MAX);
        let files = self.files()?;
        let length = length.min(available).min(CHUNK_BYTES_MAX);
        match run_blocking(move || files.read(number, offset, length)).await? {
            Ok(bytes) => Ok(Chunk::Bytes(LogPayload(bytes.into()))),
            Err(error) => removed().map(Chunk::RemovedBefore).ok_or(error),
        }
    }

    pub(crate) async fn handle_peer_request(&self, request: &[u8]) -> io::Result<Bytes> {
        let request = payload::decode_up_to(formats::SNAPSHOT_SECTIONS, request).map_err(io::Error::other)?;
        let chunk = self.read(request).await?;
        payload::encode_as(formats::SNAPSHOT_SECTIONS, &chunk).map(Bytes::from).map_err(io::Error::other)
    }

    /// Stores bytes that were read from another replica.
    pub(crate) async fn write(&self, number: u64, offset: u64, bytes: Bytes) -> io::Result<()> {
        let files = self.files()?;
        run_blocking(move || files.write(number, offset, &bytes)).await?
    }

    /// Copies the pending records of a snapshot's spools from its sender. Saving the snapshot makes them durable.
    pub(super) async fn pull(
        &self,
        mesh: &dyn PeerLinks,
        sender: NodeId,
        group: GroupId,
        snapshot: LogIndex,
        spools: &Spools,
    ) -> io::Result<()> {
        for spool in spools.all().values() {
            let number = spool.number;
            let end = spool.tail.offset;
            let applied = self.inspect(|own| own.with_number(number).map_or(0, |own| own.tail.offset));
            let mut offset = self.pulled.lock().get(&number).copied().unwrap_or(0).max(applied).max(spool.head.offset);
            if end.saturating_sub(offset) >= PULL_SYNC_BYTES {
                tracing::info!(%group, spool = number, remaining_bytes = end - offset, "copying a spool from the leader");
            }

            while offset < end {
                let length = usize::try_from(end - offset).unwrap_or(usize::MAX);
                let next = match (ChunkRequest { at_least: snapshot, number, offset, length })
                    .send(mesh, sender, group)
                    .await?
                {
                    // A committed entry has removed these records, so this replica will never read them.
                    Chunk::RemovedBefore(head) => head,
                    Chunk::Bytes(LogPayload(bytes)) => {
                        let next = offset + bytes.len() as u64;
                        self.write(number, offset, bytes).await?;
                        next
                    }
                };

                if next <= offset {
                    return Err(io::Error::other(format!(
                        "the sender has no bytes of spool {number} at offset {offset}"
                    )));
                }

                self.pulled.lock().insert(number, next);
                if next / PULL_SYNC_BYTES != offset / PULL_SYNC_BYTES {
                    let files = self.files()?;
                    run_blocking(move || files.sync()).await??;
                }

                offset = next;
            }
        }

        Ok(())
    }

    /// Deletes the files whose records were all removed, until the replica is closed.
    pub(super) async fn sweep(&self, group: GroupId) {
        let Some(files) = &self.files else { return };

        let mut positions = self.replica.watch();
        let mut swept = None;
        let mut has_failed = false;
        while positions.changed().await.is_ok() {
            let first_files: Vec<_> = self.inspect(|spools| {
                spools.all().values().map(|spool| (spool.number, spool.head.offset / SPOOL_SEGMENT_BYTES)).collect()
            });
            if swept.as_ref() != Some(&first_files) {
                let files = Arc::clone(files);
                let spools = self.inspect(Spools::clone);
                let result =
                    run_blocking(move || files.delete_unneeded(|number| spools.needed_from(number))).await.flatten();
                if let (Err(error), false) = (&result, has_failed) {
                    tracing::warn!(%group, %error, "cannot delete delivered spool files");
                }

                swept = result.is_ok().then_some(first_files);
                has_failed = result.is_err();
            }

            next_tick(SWEEP_INTERVAL).await;
        }
    }
}
