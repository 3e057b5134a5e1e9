//! Reads an inbox group for a backup, from any node. It first reads the group's state at a read point, then loads the
//! messages that the state refers to, a few log entries at a time.

use crate::{
    backup::{
        session_parts::{AtHand, SessionParts},
        state_reads::StateReads,
    },
    config::RETRY_PAUSE,
    groups::Groups,
    inboxes::storage::{
        excerpt::Excerpt,
        pull::{PULL_ENTRIES_MAX, Pull},
        state::Inboxes,
    },
    payload::{self, INBOX_FORMAT_VERSION},
    replica::{Replicated as _, machine::beside},
};
use rollcall_contracts::{InboxLog, StatusError};
use rollcall_inbox::{Housekeeping, Place, Query};
use rollcall_types::{GroupId, InboxGroup, LogIndex};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// The maximum number of queued messages that are scanned to choose the log entries to load next.
const AHEAD_MAX: usize = 65_536;

/// Reads the sessions of one inbox group as the parts of a backup.
pub struct SessionReads {
    groups: Arc<Groups>,
    group: InboxGroup,
    /// The log index at which the state was read.
    index: LogIndex,
    parts: SessionParts,
    excerpts: BTreeMap<LogIndex, Excerpt>,
}

impl SessionReads {
    /// Reads the group's state at a position that includes every write acknowledged before this call. Fails if no
    /// quorum confirms that position in time.
    pub async fn begin(
        groups: &Arc<Groups>,
        states: &StateReads,
        log: &dyn InboxLog,
        group: InboxGroup,
    ) -> Result<Self, StatusError> {
        // Expiry is measured from the time of the last log entry, which can be old in an idle group. This no-op entry
        // advances that time.
        log.housekeep(group, Housekeeping::Expire(0)).await.map_err(|_| StatusError::NoQuorum)?;
        let at = groups.cluster().replica.real_now();
        let (point, _) =
            log.query(group, Query::Bookmark(group.placed_with())).await.map_err(|_| StatusError::NoQuorum)?;
        let (index, state) = states.inboxes_at(group, point).await?;
        let parts = beside(move || Some(SessionParts::of(&Inboxes::decode(&state).ok()?.state, at)));
        let parts = parts.await.ok().flatten().ok_or(StatusError::NotReady)?;
        Ok(SessionReads { groups: Arc::clone(groups), group, index, parts, excerpts: BTreeMap::new() })
    }

    #[must_use]
    pub fn group(&self) -> InboxGroup {
        self.group
    }

    /// Returns the next encoded part, or `None` after the last one. Fails if no replica provides the part's messages in
    /// time.
    pub async fn next(&mut self, within: Duration) -> Result<Option<Vec<u8>>, StatusError> {
        if self.parts.is_done() {
            return Ok(None);
        }
        let until = Instant::now() + within;
        while self.parts.places().next().is_some_and(|place| !self.excerpts.contains_key(&place.index)) {
            match self.next_excerpts().await {
                Some(excerpts) => self.excerpts = excerpts,
                None if Instant::now() >= until => return Err(StatusError::NoQuorum),
                None => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
        let message_at = |place: Place| match self.excerpts.get(&place.index) {
            Some(excerpt) => excerpt.get(place.ordinal).map_or(AtHand::Finished, AtHand::Yes),
            None => AtHand::No,
        };
        self.parts.next(message_at).map(Some).map_err(|_| StatusError::NotReady)
    }

    /// Loads the next messages with the same pull request that a replica sends after it receives a snapshot.
    async fn next_excerpts(&self) -> Option<BTreeMap<LogIndex, Excerpt>> {
        let mut entries: Vec<_> = self.parts.places().take(AHEAD_MAX).map(|place| place.index).collect();
        entries.dedup();
        entries.truncate(PULL_ENTRIES_MAX);
        let mut pull = Pull { snapshot: self.index, entries };
        let here = self.groups.answering_inbox_replica(self.group);
        let pulled = if let Some(hosted) = here.filter(|hosted| hosted.replica().position().index >= self.index.0) {
            pull.next_here(hosted.messages()).await
        } else {
            let group = GroupId::inboxes(self.group);
            let to = self.groups.whom_to_ask(group)?;
            pull.next(&**self.groups.mesh(), to, group).await.inspect_err(|_| self.groups.note_leader(group, None))
        };
        let decoded = |bytes: &[u8]| payload::decode_up_to(INBOX_FORMAT_VERSION, bytes).ok();
        pulled.ok()?.into_iter().map(|(index, bytes)| Some((LogIndex(index), decoded(&bytes)?))).collect()
    }
}
