//! Reads an inbox group for a backup, from any node. It first reads the group's state at a read point, then loads the
//! messages that the state refers to, a few log entries at a time.

use crate::{
    backup::{
        session_parts::{MessageLookup, SessionParts},
        state_reads::GroupStateReader,
    },
    config::RETRY_DELAY,
    groups::{
        Groups,
        inbox_storage::{
            excerpt::Excerpt,
            pull::{PULL_ENTRIES_MAX, PullRequest},
            state::Inboxes,
        },
    },
    payload,
    replica::{ReplicatedState as _, machine::run_blocking},
};
use rollcall_contracts::{InboxLog, StatusError};
use rollcall_inbox::{InboxMaintenance, LogPosition, Query};
use rollcall_types::{GroupId, InboxGroup, LogIndex, formats};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// The maximum number of queued messages that are scanned to choose the log entries to load next.
const LOOKAHEAD_MAX: usize = 65_536;

/// Reads the sessions of one inbox group as the parts of a backup.
pub struct SessionBackupReader {
    groups: Arc<Groups>,
    group: InboxGroup,
    /// The log index at which the state was read.
    index: LogIndex,
    parts: SessionParts,
    excerpts: BTreeMap<LogIndex, Excerpt>,
}

impl SessionBackupReader {
    /// Reads the group's state at a position that includes every write acknowledged before this call. Fails if no
    /// quorum confirms that position in time.
    pub async fn begin(
        groups: &Arc<Groups>,
        states: &GroupStateReader,
        log: &dyn InboxLog,
        group: InboxGroup,
    ) -> Result<Self, StatusError> {
        // Expiry is measured from the time of the last log entry, which can be old in an idle group. This no-op entry
        // advances that time.
        log.propose_maintenance(group, InboxMaintenance::Expire(0)).await.map_err(|_| StatusError::NoQuorum)?;

        let at = groups.cluster().replica.real_now();
        let (point, _) = log
            .query(group, Query::FeedOffset(group.placement_partition()))
            .await
            .map_err(|_| StatusError::NoQuorum)?;

        let (index, state) = states.read_inbox_state(group, point).await?;
        let parts = run_blocking(move || Some(SessionParts::from_state(&Inboxes::decode(&state).ok()?.state, at)));
        let parts = parts.await.ok().flatten().ok_or(StatusError::NotReady)?;
        Ok(SessionBackupReader { groups: Arc::clone(groups), group, index, parts, excerpts: BTreeMap::new() })
    }

    #[must_use]
    pub fn group(&self) -> InboxGroup {
        self.group
    }

    /// Returns the next encoded part, or `None` after the last one. Fails if no replica provides the part's messages in
    /// time.
    pub async fn next_part(&mut self, within: Duration) -> Result<Option<Vec<u8>>, StatusError> {
        if self.parts.is_done() {
            return Ok(None);
        }

        let until = Instant::now() + within;
        while self.parts.remaining_positions().next().is_some_and(|place| !self.excerpts.contains_key(&place.index)) {
            match self.next_excerpts().await {
                Some(excerpts) => self.excerpts = excerpts,
                None if Instant::now() >= until => return Err(StatusError::NoQuorum),
                None => tokio::time::sleep(RETRY_DELAY).await,
            }
        }

        let message_at = |place: LogPosition| match self.excerpts.get(&place.index) {
            Some(excerpt) => excerpt.get(place.ordinal).map_or(MessageLookup::NoLongerNeeded, MessageLookup::Loaded),
            None => MessageLookup::NotLoaded,
        };

        self.parts.next_part(message_at).map(Some).map_err(|_| StatusError::NotReady)
    }

    /// Loads the next messages for the backup. It uses the same request with which a replica fetches messages after it
    /// receives a snapshot.
    async fn next_excerpts(&self) -> Option<BTreeMap<LogIndex, Excerpt>> {
        let mut entries: Vec<_> =
            self.parts.remaining_positions().take(LOOKAHEAD_MAX).map(|place| place.index).collect();
        entries.dedup();
        entries.truncate(PULL_ENTRIES_MAX);

        let mut pull = PullRequest { snapshot: self.index, entries };
        let here = self.groups.readable_inbox_replica(self.group);
        let pulled = if let Some(hosted) = here.filter(|hosted| hosted.replica().position().index >= self.index.0) {
            pull.fetch_local(hosted.messages()).await
        } else {
            let group = GroupId::inbox_group(self.group);
            let to = self.groups.request_target(group)?;
            pull.fetch_remote(&**self.groups.mesh(), to, group)
                .await
                .inspect_err(|_| self.groups.set_leader_hint(group, None))
        };

        let decoded = |bytes: &[u8]| payload::decode_up_to(formats::INBOXES, bytes).ok();
        pulled.ok()?.into_iter().map(|(index, bytes)| Some((LogIndex(index), decoded(&bytes)?))).collect()
    }
}
