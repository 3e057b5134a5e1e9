//! A snapshot holds places, not messages. Its receiver pulls them from the sender, durably, before openraft sees the
//! snapshot: from then on the replica counts towards a quorum and may be elected.
//!
//! What was pulled stays when an attempt ends early, and the next attempt asks only for the rest.

use crate::{
    groups::{group::GroupHandle, network::SnapshotHead},
    inboxes::storage::{messages::MessageStore, state::Inboxes},
    payload::{self, INBOX_FORMAT_VERSION},
    replica::{Replicated as _, machine::beside},
};
use bytes::Bytes;
use rollcall_contracts::PeerLinks;
use rollcall_proto::Kind;
use rollcall_storage::LogPayload;
use rollcall_types::{GroupId, LogIndex, NodeId};
use serde::{Deserialize, Serialize};
use std::{io, time::Duration};
use tokio::time::Instant;

/// Most entries in one request.
pub(crate) const PULL_ENTRIES_MAX: usize = 1024;

/// Most bytes of a reply with more than one excerpt. Heartbeats share the link.
const REPLY_BYTES_MAX: usize = 1 << 20;

/// The sender replies with what it has read by then, so that a slow disk still makes progress.
const REPLY_AFTER: Duration = Duration::from_secs(1);

/// One request ends in an error after this.
const PULL_WITHIN: Duration = Duration::from_secs(10);

/// Asks for excerpts. The reply has those of the first entries, at least one, as they are stored.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Pull {
    /// The last entry that the snapshot covers.
    pub(crate) snapshot: LogIndex,
    pub(crate) entries: Vec<LogIndex>,
}

impl Pull {
    /// One request. Returns excerpts with their indexes, and asks for those no more.
    pub(crate) async fn next(
        &mut self,
        mesh: &dyn PeerLinks,
        sender: NodeId,
        group: GroupId,
    ) -> io::Result<Vec<(u64, Bytes)>> {
        let request = payload::encode_as(INBOX_FORMAT_VERSION, self).map_err(io::Error::other)?;
        let reply = mesh.call(sender, Kind::InboxPull as u32, group.0, 0, request.into(), PULL_WITHIN).await;
        self.answered(&reply.map_err(io::Error::other)?)
    }

    /// The same of a replica on this node, for a backup.
    pub(crate) async fn next_here(&mut self, store: &MessageStore) -> io::Result<Vec<(u64, Bytes)>> {
        let request = payload::encode_as(INBOX_FORMAT_VERSION, self).map_err(io::Error::other)?;
        self.answered(&store.answer_pull(&request).await?)
    }

    fn answered(&mut self, reply: &[u8]) -> io::Result<Vec<(u64, Bytes)>> {
        let excerpts: Vec<LogPayload> = payload::decode_up_to(INBOX_FORMAT_VERSION, reply).map_err(io::Error::other)?;
        if !(1..=self.entries.len()).contains(&excerpts.len()) {
            return Err(io::Error::other(format!("{} excerpts for {} entries", excerpts.len(), self.entries.len())));
        }
        Ok(self.entries.drain(..excerpts.len()).zip(excerpts).map(|(index, excerpt)| (index.0, excerpt.0)).collect())
    }
}

impl MessageStore {
    /// [`GroupHandle::receive_snapshot`] for an inbox group.
    pub(crate) async fn receive_snapshot(
        &self,
        handle: &GroupHandle,
        mesh: &dyn PeerLinks,
        head: &[u8],
        data: Bytes,
    ) -> Result<Bytes, String> {
        self.pull(mesh, handle.id, head, data.clone())
            .await
            .map_err(|error| format!("pulling messages failed: {error}"))?;
        handle.receive_snapshot(head, data).await
    }

    /// Makes all messages durable here that a snapshot names and its sender still needs.
    async fn pull(&self, mesh: &dyn PeerLinks, group: GroupId, head: &[u8], data: Bytes) -> io::Result<()> {
        let head: SnapshotHead = payload::decode(head).map_err(io::Error::other)?;
        let sender = NodeId(head.vote.leader_id.voted_for);
        let snapshot = LogIndex(head.last_log_id.map_or(0, |last| last.index));
        let _alone = self.pulling.lock().await;
        let inboxes = beside(move || Inboxes::decode(&data)).await?.map_err(io::Error::other)?;
        // Of the entries that are applied here, this replica has all that a later state can need.
        let mut done = self.replica.position().index;
        loop {
            let needed = inboxes.state.needed_entries(LogIndex(done + 1), PULL_ENTRIES_MAX);
            let Some((last, _)) = needed.last() else { return Ok(()) };
            done = last.0;
            let lacking = needed.iter().map(|(index, _)| *index).filter(|index| !self.archive.has_excerpt(index.0));
            let mut pull = Pull { snapshot, entries: lacking.collect() };
            while !pull.entries.is_empty() {
                // Empty ones, too: each hides whatever uncommitted entry this log has at its index.
                self.archive.save_excerpts(pull.next(mesh, sender, group).await?).await?;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Answers a [`Pull`].
    pub(crate) async fn answer_pull(&self, request: &[u8]) -> io::Result<Bytes> {
        let pull: Pull = payload::decode_up_to(INBOX_FORMAT_VERSION, request).map_err(io::Error::other)?;
        if self.replica.position().index < pull.snapshot.0 {
            return Err(io::Error::other(format!("entry {} is not applied here", pull.snapshot)));
        }
        let begun = Instant::now();
        let (mut excerpts, mut bytes) = (Vec::new(), 0);
        for index in pull.entries.into_iter().take(PULL_ENTRIES_MAX) {
            let excerpt = self.read(index).await?.encode().map_err(io::Error::other)?;
            bytes += excerpt.len();
            if !excerpts.is_empty() && (bytes > REPLY_BYTES_MAX || begun.elapsed() > REPLY_AFTER) {
                break;
            }
            excerpts.push(LogPayload(excerpt));
        }
        payload::encode_as(INBOX_FORMAT_VERSION, &excerpts).map(Bytes::from).map_err(io::Error::other)
    }
}
