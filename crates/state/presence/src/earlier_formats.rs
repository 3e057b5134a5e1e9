//! Reads a snapshot of format 1, whose feed entries have no connection details, whose records have no previous epoch,
//! and whose feed has no age limit. Nothing writes it.

use crate::{
    FeedEntry, PartitionState, Record, TakeoverWills, Transition, UnpackedConnectionDetails,
    displaced::RevokedClaims,
    expiry_scan::ExpiryScan,
    feed::{FEED_AGE_MS_MAX_DEFAULT, Feed},
    history::WillIndex,
    record::Presence,
    records::Records,
    timeline::Timeline,
    watches::Watches,
    will_schedule::WillSchedule,
};
use rollcall_search::SortedList;
use rollcall_types::{
    ClientId, ClusterTime, Epoch, FeedPosition, Incarnation, LogIndex, NodeId, OperationNumber, Owner, PartitionId,
    Protocol, RealTime,
};
use serde::Deserialize;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

/// [`FeedEntry`] in version 1.
#[derive(Debug, Deserialize)]
struct FeedEntryV1 {
    position: FeedPosition,
    at: ClusterTime,
    client_id: ClientId,
    epoch: Epoch,
    owner: Owner,
    transition: Transition,
}

/// [`PartitionState`] in version 1.
#[derive(Debug, Deserialize)]
pub struct PartitionStateV1 {
    partition: PartitionId,
    timeline: TimelineV1,
    last_epoch: Epoch,
    records: BTreeMap<ClientId, RecordV1>,
    online: u64,
    numbers: BTreeMap<Owner, OperationNumber>,
    fences: BTreeMap<NodeId, Incarnation>,
    wills: WillSchedule,
    forgetting: ExpiryScan,
}

#[derive(Debug, Deserialize)]
struct TimelineV1 {
    applied: LogIndex,
    time: ClusterTime,
    feed: FeedV1,
}

#[derive(Debug, Deserialize)]
struct FeedV1 {
    entries_max: u32,
    entries: VecDeque<FeedEntryV1>,
    last: Option<FeedPosition>,
    last_dropped: Option<FeedPosition>,
}

#[derive(Debug, Deserialize)]
struct RecordV1 {
    epoch: Epoch,
    owner: Owner,
    connected_at: ClusterTime,
    username: Box<str>,
    peer: Box<str>,
    session_expiry_s: u32,
    keep_alive_s: u16,
    protocol: Protocol,
    clean_start: bool,
    presence: Presence,
}

impl From<FeedEntryV1> for FeedEntry {
    fn from(entry: FeedEntryV1) -> FeedEntry {
        let FeedEntryV1 { position, at, client_id, epoch, owner, transition } = entry;
        FeedEntry { position, at, client_id, epoch, owner, transition, facts: None }
    }
}

impl From<RecordV1> for Record {
    fn from(record: RecordV1) -> Record {
        let facts = UnpackedConnectionDetails {
            connected_at: record.connected_at,
            prev_epoch: None,
            username: record.username,
            peer: record.peer,
            session_expiry_s: record.session_expiry_s,
            keep_alive_s: record.keep_alive_s,
            protocol: record.protocol,
            clean_start: record.clean_start,
        };

        Record {
            epoch: record.epoch,
            owner: record.owner,
            facts: facts.into(),
            presence: record.presence,
            session: Epoch(0),
        }
    }
}

impl From<PartitionStateV1> for PartitionState {
    /// Copies the connection details into each feed entry whose connection is still in the client's record.
    fn from(state: PartitionStateV1) -> PartitionState {
        let PartitionStateV1 { partition, timeline, last_epoch, records, online, numbers, fences, wills, forgetting } =
            state;
        let TimelineV1 { applied, time, feed } = timeline;
        let records: Records = records.into_iter().map(|(client_id, record)| (client_id, record.into())).collect();
        let entries = feed.entries.into_iter().map(|entry| {
            let mut entry = FeedEntry::from(entry);
            if !matches!(entry.transition, Transition::WillDue(_)) {
                let record = records.get(entry.client_id.as_str()).filter(|record| record.epoch == entry.epoch);
                entry.facts = record.map(|record| record.facts.clone());
            }
            Arc::new(entry)
        });

        let feed = Feed {
            entries_max: feed.entries_max,
            entries: SortedList::from_sorted(entries),
            last: feed.last,
            last_dropped: feed.last_dropped,
            age_ms_max: FEED_AGE_MS_MAX_DEFAULT,
        };

        let timeline = Timeline::at(applied, time, feed);
        let ended_by_others = RevokedClaims::default();
        PartitionState {
            partition,
            timeline,
            last_epoch,
            records,
            online,
            numbers,
            fences,
            wills,
            forgetting,
            ended_by_others,
            due_wills: WillIndex::default(),
            real_time: RealTime::default(),
            watches: Watches::default(),
            takeover_wills: TakeoverWills::default(),
        }
    }
}
