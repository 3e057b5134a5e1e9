//! Reads an inbox group for a backup, from any node. It first reads the group's state at a read point, then loads the
//! messages that the state refers to, a few log entries at a time. The spools follow.

use crate::{
    backup::{
        session_parts::{MessageLookup, SessionParts},
        spool_parts::{SpoolParts, SpoolSource},
        state_reads::GroupStateReader,
    },
    config::{RESTORE_PART_BYTES, RETRY_DELAY},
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
    spool_reader::{SpoolPage, SpoolRead, read_spool},
};
use rollcall_contracts::{InboxLog, StatusError};
use rollcall_inbox::{InboxMaintenance, InboxQueryResponse, LogPosition, Query, Spool, SpoolId};
use rollcall_types::{GroupId, InboxGroup, LogIndex, formats};
use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};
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
    spools: SpoolParts,
}

/// The spools of a running group.
struct LiveSpools<'a> {
    groups: &'a Groups,
    log: &'a dyn InboxLog,
    group: InboxGroup,
    /// The log index at which the spools were last seen.
    seen_at: &'a mut LogIndex,
}

impl SpoolSource for LiveSpools<'_> {
    async fn spools(&mut self) -> Result<BTreeMap<SpoolId, Spool>, String> {
        let Ok((index, InboxQueryResponse::Spools(spools))) = self.log.query(self.group, Query::Spools).await else {
            return Err("no quorum responded in time".to_owned());
        };

        *self.seen_at = index;
        Ok(spools.into_iter().collect())
    }

    async fn read(&mut self, number: u64, offsets: Range<u64>) -> Result<SpoolPage, String> {
        let read =
            SpoolRead { group: self.group, at_least: *self.seen_at, number, offsets, bytes_max: RESTORE_PART_BYTES };
        read_spool(self.groups, &read).await.map_err(|error| error.to_string())
    }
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
        // A backup of a cluster that can still be rolled back must be readable by the previous release.
        let has_spools = groups.can_write_format(formats::SPOOL_BACKUPS);
        let parts = run_blocking(move || {
            let state = Inboxes::decode(&state).ok()?.state;
            let spools =
                if has_spools { SpoolParts::new(state.spools().all()) } else { SpoolParts::new(&BTreeMap::new()) };
            Some((SessionParts::from_state(&state, at), spools))
        });

        let (parts, spools) = parts.await.ok().flatten().ok_or(StatusError::NotReady)?;
        Ok(SessionBackupReader { groups: Arc::clone(groups), group, index, parts, excerpts: BTreeMap::new(), spools })
    }

    #[must_use]
    pub fn group(&self) -> InboxGroup {
        self.group
    }

    /// Returns the next encoded part, or `None` after the last one. Fails if no replica provides the part's messages in
    /// time.
    pub async fn next_part(&mut self, log: &dyn InboxLog, within: Duration) -> Result<Option<Vec<u8>>, StatusError> {
        let until = Instant::now() + within;
        if self.parts.is_done() {
            return self.next_spool_part(log, until).await;
        }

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

    async fn next_spool_part(&mut self, log: &dyn InboxLog, until: Instant) -> Result<Option<Vec<u8>>, StatusError> {
        let mut source = LiveSpools { groups: &self.groups, log, group: self.group, seen_at: &mut self.index };
        loop {
            match self.spools.next_part(&mut source).await {
                Ok(part) => return Ok(part),
                Err(_) if Instant::now() < until => tokio::time::sleep(RETRY_DELAY).await,
                Err(error) => {
                    tracing::warn!(group = %self.group, error, "cannot read a spool for the backup");
                    return Err(StatusError::NoQuorum);
                }
            }
        }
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
