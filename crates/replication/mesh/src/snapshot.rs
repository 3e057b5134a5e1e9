//! Snapshot transfer: the sender splits a snapshot into chunks, and the receiver reassembles it and enforces size
//! limits.

use crate::{
    limits::{
        DIAL_TIMEOUT, MESSAGE_BYTES_MAX, REFUSAL_BYTES_MAX, SNAPSHOT_BYTES_MAX, SNAPSHOT_CHUNK_BYTES_MAX,
        SNAPSHOT_CHUNK_TIMEOUT, SNAPSHOT_HEAD_BYTES_MAX, SNAPSHOT_INITIAL_BUFFER_BYTES,
    },
    local::LocalNode,
    transport::dial::{self, version_mismatch_message},
};
use bytes::Bytes;
use rollcall_contracts::{CallError, PeerHandler};
use rollcall_proto::{
    PROTOCOL_VERSION, SnapshotChunk, SnapshotHead, SnapshotReply, mesh_client::MeshClient, snapshot_chunk,
    snapshot_reply,
};
use rollcall_types::NodeId;
use std::{sync::Arc, time::Duration};
use tokio::sync::OwnedSemaphorePermit;
use tonic::{Status, Streaming};

pub(crate) struct OutgoingSnapshot {
    pub(crate) to: NodeId,
    pub(crate) address: String,
    pub(crate) group: u32,
    pub(crate) head: Bytes,
    pub(crate) data: Bytes,
}

/// Sends a snapshot on a dedicated connection, so that it does not delay the calls on the link.
pub(crate) async fn send(
    local: &LocalNode,
    snapshot: OutgoingSnapshot,
    deadline: Duration,
) -> Result<Bytes, CallError> {
    let OutgoingSnapshot { to, address, group, head, data } = snapshot;
    if head.len() > SNAPSHOT_HEAD_BYTES_MAX || data.len() > SNAPSHOT_BYTES_MAX {
        return Err(CallError::Refused(format!(
            "a snapshot of {} bytes with a header of {} bytes exceeds the limits ({SNAPSHOT_BYTES_MAX} and \
             {SNAPSHOT_HEAD_BYTES_MAX} bytes)",
            data.len(),
            head.len()
        )));
    }

    let until = tokio::time::Instant::now() + deadline;
    let dialling = tokio::time::timeout(DIAL_TIMEOUT.min(deadline), dial::dial(local, &address, Some(to))).await;
    let dialled = dialling.map_err(|_| CallError::Unreachable(format!("connecting to {address} timed out")))??;
    let mut client = MeshClient::new(dialled.channel).max_decoding_message_size(MESSAGE_BYTES_MAX);

    let size = data.len() as u64;
    let head = SnapshotHead { version: PROTOCOL_VERSION, group, head, data_bytes: size };
    let pieces = futures_util::stream::iter(chunks(head, data));
    let answer = match tokio::time::timeout_at(until, client.install_snapshot(pieces)).await {
        Ok(Ok(reply)) => reply.into_inner(),
        Ok(Err(status)) => return Err(CallError::Unknown(dial::status_text(&status))),
        Err(_) => return Err(CallError::Unknown(format!("timed out after {} ms", deadline.as_millis()))),
    };

    match answer.result {
        Some(snapshot_reply::Result::Payload(payload)) => {
            local.metrics.snapshot_sent.increment(size);
            Ok(payload)
        }
        Some(snapshot_reply::Result::Refused(sentence)) => Err(CallError::Refused(sentence)),
        None => Err(CallError::Unknown("the peer sent an empty response".to_owned())),
    }
}

/// Yields the header and then the data chunks, without copying the data.
fn chunks(head: SnapshotHead, mut data: Bytes) -> impl Iterator<Item = SnapshotChunk> + Send + 'static {
    let mut head = Some(head);
    std::iter::from_fn(move || {
        if let Some(head) = head.take() {
            return Some(SnapshotChunk { part: Some(snapshot_chunk::Part::Head(head)) });
        }

        if data.is_empty() {
            return None;
        }

        let piece = data.split_to(data.len().min(SNAPSHOT_CHUNK_BYTES_MAX));
        Some(SnapshotChunk { part: Some(snapshot_chunk::Part::Data(piece)) })
    })
}

/// Receives a snapshot and passes it to the handler for installation.
pub(crate) async fn receive(
    local: &LocalNode,
    from: NodeId,
    mut stream: Streaming<SnapshotChunk>,
) -> Result<SnapshotReply, Status> {
    let refused = |sentence: String| Ok(SnapshotReply { result: Some(snapshot_reply::Result::Refused(sentence)) });
    let Ok(room) = Arc::clone(&local.snapshot_permits).try_acquire_owned() else {
        local.metrics.snapshots_full.increment(1);
        return refused("this node is already receiving the maximum number of snapshots".to_owned());
    };

    let Some(snapshot_chunk::Part::Head(head)) = read_chunk(&mut stream).await? else {
        return Err(Status::invalid_argument("the snapshot stream does not start with a header"));
    };
    if head.version != PROTOCOL_VERSION {
        return refused(version_mismatch_message(head.version));
    }

    let size = usize::try_from(head.data_bytes).unwrap_or(usize::MAX);
    if size > SNAPSHOT_BYTES_MAX || head.head.len() > SNAPSHOT_HEAD_BYTES_MAX {
        return refused(format!("a snapshot of {size} bytes exceeds this node's limit ({SNAPSHOT_BYTES_MAX})"));
    }

    let mut data = Vec::with_capacity(size.min(SNAPSHOT_INITIAL_BUFFER_BYTES));
    while data.len() < size {
        let Some(snapshot_chunk::Part::Data(piece)) = read_chunk(&mut stream).await? else {
            return Err(Status::invalid_argument("the snapshot ended before its announced size"));
        };
        if piece.is_empty() || piece.len() > SNAPSHOT_CHUNK_BYTES_MAX || data.len() + piece.len() > size {
            return Err(Status::invalid_argument("a snapshot chunk has an invalid size"));
        }

        data.extend_from_slice(&piece);
    }

    if read_chunk(&mut stream).await?.is_some() {
        return Err(Status::invalid_argument("the snapshot is larger than its announced size"));
    }

    local.metrics.snapshot_received.increment(head.data_bytes);
    match install(local, Arc::clone(&local.handler), room, (from, head.group, head.head, Bytes::from(data))).await? {
        Ok(payload) => Ok(SnapshotReply { result: Some(snapshot_reply::Result::Payload(payload)) }),
        Err(mut sentence) => {
            sentence.truncate(sentence.floor_char_boundary(REFUSAL_BYTES_MAX));
            refused(sentence)
        }
    }
}

/// Runs the handler on a blocking thread. Installation can take seconds. On a runtime thread it would stall the
/// connection's task, and the sender would consider the connection dead.
async fn install(
    local: &LocalNode,
    handler: Arc<dyn PeerHandler>,
    room: OwnedSemaphorePermit,
    (from, group, head, data): (NodeId, u32, Bytes, Bytes),
) -> Result<Result<Bytes, String>, Status> {
    // The installation is cancelled when the connection closes or the mesh shuts down.
    let given_up = local.shutdown.child_token();
    let _guard = given_up.clone().drop_guard();
    let runtime = tokio::runtime::Handle::current();
    let installing = local.tasks.spawn_blocking(move || {
        let _room = room;
        runtime.block_on(given_up.run_until_cancelled(handler.install_snapshot(from, group, head, data)))
    });

    match installing.await {
        Ok(Some(answer)) => Ok(answer),
        Ok(None) => Err(Status::unavailable("this node's mesh has shut down")),
        Err(error) => {
            tracing::error!(peer = %from, %error, "the snapshot handler failed");
            Err(Status::internal("the snapshot handler failed on this node"))
        }
    }
}

/// Reads the next chunk. Returns `None` at the end of the stream.
async fn read_chunk(stream: &mut Streaming<SnapshotChunk>) -> Result<Option<snapshot_chunk::Part>, Status> {
    match tokio::time::timeout(SNAPSHOT_CHUNK_TIMEOUT, stream.message()).await {
        Ok(Ok(Some(chunk))) => {
            chunk.part.map(Some).ok_or_else(|| Status::invalid_argument("a snapshot chunk is empty"))
        }
        Ok(Ok(None)) => Ok(None),
        Ok(Err(status)) => Err(status),
        Err(_) => Err(Status::deadline_exceeded("timed out waiting for the next snapshot chunk")),
    }
}
