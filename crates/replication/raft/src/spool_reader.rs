//! Reads verified spool records on any node: from the local replica if possible, and otherwise from another one.

use crate::groups::{
    Groups,
    inbox_storage::spools::{CHUNK_BYTES_MAX, Chunk, ChunkRequest},
};
use bytes::Bytes;
use rollcall_storage::{DamagedRecord, LogPayload, decode_frames};
use rollcall_types::{EncodedRecord, GroupId, InboxGroup, LogIndex, NodeId};
use std::{io, ops::Range};

/// A request for the first records between two offsets, each of which must lie between two records.
#[derive(Clone, Debug)]
pub struct SpoolRead {
    pub group: InboxGroup,
    /// The log index at which the caller saw the spool.
    pub at_least: LogIndex,
    pub number: u64,
    pub offsets: Range<u64>,
    /// A single larger record is returned too.
    pub bytes_max: usize,
}

#[derive(Debug)]
pub enum SpoolPage {
    /// At least one record.
    Records(Vec<EncodedRecord>),
    /// The records before this offset were removed. It is `u64::MAX` if the whole spool was.
    RemovedBefore(u64),
}

/// Reads from the first replica that has the records intact. If the local one has not, it is repaired.
pub async fn read_spool(groups: &Groups, read: &SpoolRead) -> io::Result<SpoolPage> {
    let group_id = GroupId::inbox_group(read.group);
    let me = groups.me();
    let mut error = match read_from(groups, me, read).await {
        Ok((page, _)) => return Ok(page),
        Err(error) => error,
    };

    // The local read has failed. Try the other replicas, first those on serving nodes.
    let needs_repair =
        matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof);
    let mut others: Vec<NodeId> = groups.topology().names.keys().copied().filter(|node| *node != me).collect();
    others.retain(|node| groups.cluster().replica.read().state.hosts(group_id, *node));
    others.sort_by_key(|node| !groups.is_serving(*node));

    for node in others {
        match read_from(groups, node, read).await {
            Ok((page, bytes)) => {
                if let Some(hosted) = groups.inbox_replica(read.group).filter(|_| needs_repair) {
                    tracing::warn!(group = %group_id, %error, "repairing a spool from another replica");
                    hosted.messages().spools.write(read.number, read.offsets.start, bytes).await?;
                }
                return Ok(page);
            }
            // Damage to the local replica is the more useful error, so it is kept.
            Err(_) if needs_repair => {}
            Err(remote_error) => error = remote_error,
        }
    }

    Err(error)
}

/// Returns the page, and the stored bytes of its records.
async fn read_from(groups: &Groups, node: NodeId, read: &SpoolRead) -> io::Result<(SpoolPage, Bytes)> {
    let SpoolRead { group, at_least, number, ref offsets, bytes_max } = *read;
    let available_bytes = usize::try_from(offsets.end.saturating_sub(offsets.start)).unwrap_or(usize::MAX);

    let damaged = || io::Error::new(io::ErrorKind::InvalidData, DamagedRecord { spool: number, offset: offsets.start });
    let mut wanted_bytes = bytes_max.clamp(EncodedRecord::HEADER_BYTES, CHUNK_BYTES_MAX).min(available_bytes);
    let mut bytes = Vec::new();
    loop {
        let request = ChunkRequest {
            at_least,
            number,
            offset: offsets.start + bytes.len() as u64,
            length: wanted_bytes - bytes.len(),
        };
        let chunk = if node == groups.me() {
            let hosted = groups.inbox_replica(group).ok_or_else(|| io::Error::other("no replica is reachable"))?;
            hosted.messages().spools.read(request).await?
        } else {
            request.send(&**groups.mesh(), node, GroupId::inbox_group(group)).await?
        };

        match chunk {
            Chunk::RemovedBefore(head) => return Ok((SpoolPage::RemovedBefore(head), Bytes::new())),
            Chunk::Bytes(LogPayload(chunk)) if chunk.is_empty() => return Err(damaged()),
            Chunk::Bytes(LogPayload(chunk)) if bytes.is_empty() => bytes = chunk.into(),
            Chunk::Bytes(LogPayload(chunk)) => bytes.extend_from_slice(&chunk),
        }

        let frames = decode_frames(number, offsets.start, &bytes).map_err(|_| damaged())?;
        if !frames.records.is_empty() {
            bytes.truncate(frames.records.iter().map(|record| record.spool_bytes() as usize).sum());
            return Ok((SpoolPage::Records(frames.records), bytes.into()));
        }

        // The first record is incomplete. Its size must exceed what was read, and must fit in the requested range.
        if !(bytes.len() + 1..=available_bytes).contains(&frames.next_bytes) {
            return Err(damaged());
        }

        wanted_bytes = frames.next_bytes;
    }
}
