//! Brings the salvaged inbox groups to one point in time, and writes their sessions.
//!
//! A running cluster finishes its work between groups before a backup reads them. Here each log just ends, so this file
//! does that work with the state machine's own commands, on the states in memory.

use super::spools::SalvagedSpools;
use crate::{
    Inboxes,
    backup::session_parts::{MessageLookup, SessionParts},
    groups::inbox_storage::excerpt::Excerpt,
    inboxes::relay::to_publish,
    salvage::{messages::SalvagedMessages, replay::Replayed, survivors::Survivors},
};
use rollcall_inbox::{
    Command, InboxMaintenance, InboxQueryResponse, InboxReadRequest, InboxState, Ingest, IngestSource, Item,
    LogPosition, Query, Reader, SessionView, SpoolAppend, Step,
};
use rollcall_presence::PartitionState;
use rollcall_storage::StoppedDirectory;
use rollcall_types::{
    ClusterTime, Epoch, GroupId, InboxGroup, LogIndex, PartitionId, QueuePolicy, RealTime, WallTime, partition_of,
};
use std::collections::BTreeMap;

/// The number of sessions or relayed messages that one read of a state returns.
const PAGE_SIZE: u32 = 1024;
/// No further log entry is loaded while this many bytes of messages wait to be written.
const LOADED_BYTES_MAX: usize = 4 << 20;

/// The inbox groups that have a readable replica. Their states hold log positions, and no payloads.
pub(super) struct SalvagedInboxes<'s> {
    survivors: &'s Survivors,
    groups: BTreeMap<InboxGroup, SalvagedInboxGroup<'s>>,
}

struct SalvagedInboxGroup<'s> {
    state: InboxState,
    last_index: LogIndex,
    /// The wall-clock time of the state.
    taken_at: WallTime,
    messages: SalvagedMessages<'s>,
    directory: &'s StoppedDirectory,
    spool_appends: Vec<SpoolAppend>,
}

impl<'s> SalvagedInboxes<'s> {
    pub(super) fn new(survivors: &'s Survivors) -> Self {
        SalvagedInboxes { survivors, groups: BTreeMap::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    pub(super) fn add(
        &mut self,
        id: InboxGroup,
        replayed: Replayed<Inboxes>,
        real_time: &RealTime,
        stopped_at: WallTime,
    ) {
        let survivors = &self.survivors.all;
        let mut replicas: Vec<_> =
            survivors.iter().map(|survivor| survivor.directory.replica(GroupId::inbox_group(id))).collect();
        let chosen = replicas.remove(replayed.survivor);

        // The last entry of an idle group is old, and its connected clients were still connected when the nodes stopped.
        let state = replayed.state.state;
        let now = real_time.to_cluster_time(stopped_at).max(state.time());
        let mut group = SalvagedInboxGroup {
            state,
            last_index: LogIndex(replayed.last.index),
            taken_at: real_time.to_wall_clock(now),
            messages: SalvagedMessages::new(chosen, replayed.snapshot_index, replicas),
            directory: &survivors[replayed.survivor].directory,
            spool_appends: replayed.spool_appends,
        };

        // In a group of stored format 6, the first policy parks the messages of shared subscriptions that have no member.
        let policy = group.state.policy().unwrap_or(QueuePolicy::DropNewest);
        group.apply_at(now, InboxMaintenance::SetPolicy(policy));
        self.groups.insert(id, group);
    }

    /// Returns the highest epoch with which a client has attached to its session.
    pub(super) fn highest_epoch(&self) -> Epoch {
        let mut highest = Epoch(0);
        for group in self.groups.values() {
            group.for_each_session(|session| highest = highest.max(session.epoch));
        }

        highest
    }

    /// Ends the sessions that a later claim has replaced. Otherwise a client could resume a session that it has
    /// discarded, or that belongs to another user.
    pub(super) fn end_replaced_sessions(&mut self, partition: PartitionId, presence: &PartitionState) {
        let partitions = self.survivors.origin.partitions;
        let Some(group) = self.groups.get_mut(&InboxGroup::for_partition(partition)) else { return };

        let mut replaced = Vec::new();
        group.for_each_session(|session| {
            let client_id = session.client_id.as_str();
            let record = presence.record(client_id).filter(|_| partition_of(client_id, partitions) == partition);
            let Some(record) = record.filter(|record| record.epoch() > session.epoch) else { return };

            if record.session() > session.epoch || record.clean_start() || record.username() != &*session.username {
                replaced.push(InboxMaintenance::Delete(session.client_id, session.epoch));
            }
        });

        for deletion in replaced {
            group.apply(deletion);
        }
    }

    /// Copies the acknowledged messages that were still on their way from one group to another.
    pub(super) fn complete_relays(&mut self) {
        let ids: Vec<InboxGroup> = self.groups.keys().copied().collect();
        for &source in &ids {
            for &target in &ids {
                while self.relay_page(source, target).is_some() {}
            }
        }
    }

    /// Returns `None` once the target has all the messages that the source holds for it.
    fn relay_page(&mut self, source: InboxGroup, target: InboxGroup) -> Option<()> {
        let from = self.groups.get(&target)?.state.group_offset(source);
        let ingest = self.groups.get_mut(&source)?.read_relay_queue(source, target, from)?;

        self.ingest(target, ingest);
        Some(())
    }

    pub(super) fn ingest(&mut self, target: InboxGroup, ingest: Ingest) {
        let Some(group) = self.groups.get_mut(&target) else { return };

        let command = group.apply(InboxMaintenance::Ingest(Box::new(ingest)));
        let needed = group.state.needed_ordinals(group.last_index);
        group.messages.add_ingested(group.last_index, Excerpt::from_command(&command, &needed));
    }

    pub(super) fn states(&self) -> impl Iterator<Item = (InboxGroup, &InboxState)> {
        self.groups.iter().map(|(id, group)| (*id, &group.state))
    }

    /// Passes the parts of all groups to `write_part`. Returns the groups that have unreadable messages, with their
    /// number.
    pub(super) fn write(
        self,
        findings: &mut Vec<String>,
        mut write_part: impl FnMut(InboxGroup, &[u8]) -> Result<(), String>,
    ) -> Result<Vec<(InboxGroup, usize)>, String> {
        let mut unreadable = Vec::new();
        for (id, mut group) in self.groups {
            group.write(|part| write_part(id, part))?;

            let spools = group.state.spools().all().clone();
            let spools = SalvagedSpools::new(GroupId::inbox_group(id), group.directory, spools, &group.spool_appends);
            findings.extend(spools.write(|part| write_part(id, part))?);

            let count = group.messages.unreadable_count();
            if count > 0 {
                unreadable.push((id, count));
            }
        }

        Ok(unreadable)
    }
}

impl SalvagedInboxGroup<'_> {
    fn apply(&mut self, step: InboxMaintenance) -> Command {
        self.apply_at(self.state.time(), step)
    }

    /// Applies a step as if it were the next log entry, and returns that entry's command.
    fn apply_at(&mut self, now: ClusterTime, step: InboxMaintenance) -> Command {
        let command = Command { now, steps: vec![Step::Maintenance(step)] };
        self.last_index = LogIndex(self.last_index.0 + 1);
        self.state.apply(self.last_index, &command);
        command
    }

    fn for_each_session(&self, mut visit: impl FnMut(SessionView)) {
        let mut after = None;
        while let InboxQueryResponse::Sessions(sessions) =
            self.state.execute_query(&Query::Sessions(after, PAGE_SIZE), self.state.time())
            && let Some(last) = sessions.last()
        {
            after = Some(last.client_id.clone());
            sessions.into_iter().for_each(&mut visit);
        }
    }

    /// Returns the next messages for `target`, or `None` if there are none from this offset on.
    fn read_relay_queue(&mut self, source: InboxGroup, target: InboxGroup, from: u64) -> Option<Ingest> {
        let reader = Reader::Group(target);
        let request = InboxReadRequest { reader, from, max_messages: PAGE_SIZE, max_bytes: u32::MAX };
        let page = self.state.read(&request, self.state.time()).filter(|page| !page.items.is_empty())?;

        let mut loaded = BTreeMap::new();
        let mut messages = Vec::new();
        for Item { number, message, qos, retain, subscription_ids, shared, expires_in_ms, relay } in page.items {
            let Some(LogPosition { index, ordinal }) = message else { continue };
            let message = loaded.entry(index).or_insert_with(|| self.load(index)).get(ordinal);
            let item = Item { number, message, qos, retain, subscription_ids, shared, expires_in_ms, relay };
            messages.extend(to_publish(item));
        }

        let source = IngestSource::Group { group: source, from, until: page.next };
        Some(Ingest { source, messages, new_sessions: Vec::new(), closed_connections: Vec::new() })
    }

    fn load(&mut self, index: LogIndex) -> Excerpt {
        self.messages.load(index, &self.state.needed_ordinals(index))
    }

    fn write(&mut self, mut write_part: impl FnMut(&[u8]) -> Result<(), String>) -> Result<(), String> {
        let mut parts = SessionParts::from_state(&self.state, self.taken_at);
        let mut loaded = BTreeMap::new();

        while !parts.is_done() {
            if parts.remaining_positions().next().is_some_and(|next| !loaded.contains_key(&next.index)) {
                loaded = self.load_next_entries(&parts);
            }

            let message_at = |position: LogPosition| match loaded.get(&position.index) {
                Some(entry) => entry.get(position.ordinal).map_or(MessageLookup::NoLongerNeeded, MessageLookup::Loaded),
                None => MessageLookup::NotLoaded,
            };

            let part = parts.next_part(message_at).map_err(|error| format!("cannot encode sessions: {error}"))?;
            write_part(&part)?;
        }

        Ok(())
    }

    fn load_next_entries(&mut self, parts: &SessionParts) -> BTreeMap<LogIndex, Excerpt> {
        let mut loaded = BTreeMap::new();
        let mut bytes = 0;

        for LogPosition { index, .. } in parts.remaining_positions() {
            if bytes >= LOADED_BYTES_MAX {
                break;
            }

            loaded.entry(index).or_insert_with(|| {
                let excerpt = self.load(index);
                bytes += excerpt.memory_bytes();
                excerpt
            });
        }

        loaded
    }
}
