//! Single reads of a partition's feed, from the local replica or from a peer, and their wire format.

use crate::{
    config::{FEED_CATCH_UP_TIMEOUT, FEED_ENTRIES_PER_REPLY, FEED_POLL_TIMEOUT},
    feeds::audience::is_revocation,
    groups::Groups,
    payload::{self, FEED_FORMAT_VERSION, PayloadError},
};
use bytes::Bytes;
use prost::Message as _;
use rollcall_contracts::UningestedWill;
use rollcall_presence::{FeedEntry, PartitionState, Transition};
use rollcall_proto::{Kind, ReadFeedReply, ReadFeedRequest};
use rollcall_types::{Destination, Epoch, FeedPosition, GroupId, InboxGroup, LogIndex, NodeId, PartitionId, QoS};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// The result of one read of a feed.
#[derive(Debug)]
pub struct FeedRead {
    /// The entries after the cursor, in order.
    pub entries: Vec<Arc<FeedEntry>>,
    /// True if the feed has already dropped the entries between the cursor and `last`. It still holds the entries after
    /// `last`.
    pub gap: bool,
    /// The cursor for the next read. Every feed entry up to it is in `entries`, precedes the old cursor, was evicted
    /// unread, or was left out by a filter.
    pub last: FeedPosition,
    /// Set if a filter may have left out entries. All claims up to this epoch are at or before `last`.
    pub passed_epoch: Option<Epoch>,
}

impl FeedRead {
    #[must_use]
    pub fn unfiltered(entries: Vec<Arc<FeedEntry>>, last: FeedPosition) -> Self {
        FeedRead { entries, gap: false, last, passed_epoch: None }
    }

    /// Returns false if a limit or a gap ended the read before the end of the feed.
    pub(super) fn is_at_end(&self) -> bool {
        !self.gap && self.entries.last().is_none_or(|entry| entry.position < self.last)
    }
}

/// Restricts a read to the entries that one node or inbox group needs.
#[derive(Clone, Copy)]
pub(super) struct ReadFilter {
    pub(super) reader: Destination,
    /// The poll ends as soon as the cursor can pass this log entry.
    pub(super) awaited_index: Option<LogIndex>,
}

/// Returns true if filtered feeds are active and this node has no replica of the partition.
#[must_use]
pub fn is_filterable(groups: &Groups, partition: PartitionId) -> bool {
    groups.scale_out().filtered_feeds() && groups.replica_of(partition).is_none()
}

/// Waits until [`is_filterable`] is true.
pub async fn until_filterable(groups: &Groups, partition: PartitionId) {
    let Some(mut changes) = groups.feed_demands.watch(partition) else { return std::future::pending().await };
    while !is_filterable(groups, partition) {
        // The sender lives as long as `groups`.
        let _ = changes.changed().await;
    }
}

/// Reads from a peer the wills and events after the cursor for which an inbox group has subscribers, and possibly other
/// entries. Returns `None` if the peer did not respond.
pub async fn read_feed_for_inboxes(
    groups: &Groups,
    partition: PartitionId,
    group: InboxGroup,
    after: FeedPosition,
    max_wait: Duration,
) -> Option<FeedRead> {
    let filter = ReadFilter { reader: Destination::Inboxes(group), awaited_index: None };
    read_remote(groups, partition, Some(after), FeedReadLimits { max_wait, ..FOLLOWER_LIMITS }, Some(filter)).await
}

/// Reads a partition's feed after the cursor, from the local replica or a peer, and waits a limited time for new
/// entries. Returns `None` if no replica responded; the caller should retry after a delay.
pub async fn read_feed(groups: &Groups, partition: PartitionId, after: FeedPosition) -> Option<FeedRead> {
    // A peer delays the response to a long poll, so existing entries are requested without one.
    let existing = read(groups, partition, Some(after), CATCH_UP_LIMITS).await?;
    if existing.gap || !existing.entries.is_empty() {
        return Some(existing);
    }
    read(groups, partition, Some(after), FOLLOWER_LIMITS).await
}

/// The maximum number of reads in one search for wills, including failed ones.
const WILL_READS_MAX: usize = 64;
/// A search for wills tries this many replicas.
const WILL_READ_FAILURES_MAX: usize = 3;

/// Returns the QoS 1 and 2 wills after the cursor, as far as the feed can be read.
pub(crate) async fn read_wills(
    groups: &Groups,
    partition: PartitionId,
    mut after: FeedPosition,
) -> Vec<UningestedWill> {
    let mut wills = Vec::new();
    let mut failures = 0;
    for _ in 0..WILL_READS_MAX {
        let Some(page) = read(groups, partition, Some(after), CATCH_UP_LIMITS).await else {
            failures += 1;
            if failures == WILL_READ_FAILURES_MAX {
                break;
            }
            continue;
        };

        wills.extend(page.entries.iter().filter_map(|entry| {
            let will = entry.transition.will().filter(|will| will.message.qos > QoS::AtMostOnce)?;
            Some(UningestedWill { partition, position: entry.position, topic: will.message.topic.clone() })
        }));

        if page.is_at_end() {
            break;
        }

        after = page.last;
    }

    wills
}

/// The maximum number of entries in one feed read, and the maximum wait for the first entry.
#[derive(Clone, Copy)]
pub(crate) struct FeedReadLimits {
    pub(crate) max_entries: usize,
    pub(crate) max_wait: Duration,
}

/// The size of a reply to a peer. The entry that reaches it is still included.
const REPLY_BYTES_MAX: usize = 1 << 20;

pub(super) const FOLLOWER_LIMITS: FeedReadLimits =
    FeedReadLimits { max_entries: FEED_ENTRIES_PER_REPLY, max_wait: FEED_POLL_TIMEOUT };
pub(super) const CATCH_UP_LIMITS: FeedReadLimits =
    FeedReadLimits { max_wait: FEED_CATCH_UP_TIMEOUT, ..FOLLOWER_LIMITS };

/// Reads the entries after the cursor, and waits a limited time for the first one. Without a cursor, returns the
/// current end of the feed.
pub(crate) async fn read(
    groups: &Groups,
    partition: PartitionId,
    cursor: Option<FeedPosition>,
    patience: FeedReadLimits,
) -> Option<FeedRead> {
    if groups.readable_replica_of(partition).is_some() {
        return read_local(groups, partition, cursor, patience, Duration::ZERO).await;
    }
    read_remote(groups, partition, cursor, patience, None).await
}

pub(super) async fn read_remote(
    groups: &Groups,
    partition: PartitionId,
    cursor: Option<FeedPosition>,
    patience: FeedReadLimits,
    filter: Option<ReadFilter>,
) -> Option<FeedRead> {
    let group = GroupId::partition(partition);
    let target = groups.request_target(group).filter(|target| filter.is_none() || *target != groups.me())?;
    let (reader_node, reader_group) = match filter.map(|filter| filter.reader) {
        Some(Destination::Peer(node)) => (node.0, 0),
        Some(Destination::Inboxes(inboxes)) => (0, GroupId::inbox_group(inboxes).0),
        Some(Destination::Local) | None => (0, 0),
    };

    let request = ReadFeedRequest {
        from_now: cursor.is_none(),
        index: cursor.map_or(0, |c| c.index.0),
        ordinal: cursor.map_or(0, |c| c.ordinal),
        limit: u32::try_from(patience.max_entries).unwrap_or(u32::MAX),
        wait_ms: u32::try_from(patience.max_wait.as_millis()).unwrap_or(1000),
        format: u32::from(FEED_FORMAT_VERSION),
        reader_node,
        reader_group,
        awaited_index: filter.and_then(|filter| filter.awaited_index).map_or(0, |index| index.0),
    };

    let bytes = Bytes::from(request.encode_to_vec());
    let within = patience.max_wait + Duration::from_millis(500);
    let reply = groups.mesh().call(target, Kind::ReadFeed as u32, group.0, 0, bytes, within).await;
    let reply = reply.ok().and_then(|bytes| ReadFeedReply::decode(bytes).ok());
    if reply.is_none() {
        groups.set_leader_hint(group, None);
    }

    let reply = reply?;
    let entries = reply.entries.iter().map(|bytes| payload::decode_up_to(FEED_FORMAT_VERSION, bytes).map(Arc::new));
    let entries = entries.collect::<Result<Vec<_>, _>>().ok()?;
    let last = FeedPosition { index: LogIndex(reply.last_index), ordinal: reply.last_ordinal };
    Some(FeedRead { entries, gap: reply.gap, last, passed_epoch: reply.filtered.then_some(Epoch(reply.passed_epoch)) })
}

/// Entries that are not urgent are returned no sooner than `linger` after the call.
pub(super) async fn read_local(
    groups: &Groups,
    partition: PartitionId,
    cursor: Option<FeedPosition>,
    patience: FeedReadLimits,
    linger: Duration,
) -> Option<FeedRead> {
    let hosted = groups.readable_replica_of(partition)?;
    let mut watch = hosted.replica().watch();
    let began = Instant::now();
    loop {
        watch.borrow_and_update();
        let read = {
            let applied = hosted.replica().read();
            read_from_state(&applied.state.presence, applied.index(), cursor, patience.max_entries)
        };

        let until = began + if read.entries.is_empty() { patience.max_wait } else { linger.min(patience.max_wait) };
        let is_due = read.gap || cursor.is_none() || read.entries.len() >= patience.max_entries;
        if is_due || Instant::now() >= until || read.entries.iter().any(|entry| is_urgent(&entry.transition)) {
            return Some(read);
        }

        match tokio::time::timeout_at(until, watch.changed()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return None,
            Err(_) => return Some(read),
        }
    }
}

/// A will must reach subscribers before the messages of the client's next connection, and a node must close a
/// connection whose claim others have ended.
pub(super) fn is_urgent(transition: &Transition) -> bool {
    match transition {
        Transition::Connected | Transition::Alert(_) => false,
        Transition::Disconnected(reason) => is_revocation(*reason),
        Transition::WillDue(_) | Transition::WillReissued(_) => true,
    }
}

/// Reads the feed in `state` without waiting. `applied` is the index of the last log entry applied to `state`.
pub(super) fn read_from_state(
    state: &PartitionState,
    applied: LogIndex,
    cursor: Option<FeedPosition>,
    limit: usize,
) -> FeedRead {
    // Every future feed entry has a position after `end`.
    let end = state.feed().last_position().unwrap_or_default().max(FeedPosition::end_of_entry(applied));
    let Some(cursor) = cursor else { return FeedRead::unfiltered(Vec::new(), end) };
    match state.feed().after(Some(cursor), limit) {
        Ok(entries) => {
            let entries: Vec<_> = entries.iter().map(|entry| entry.in_real_time(state.real_time())).collect();
            let last = match entries.last() {
                Some(last) if entries.len() >= limit => last.position,
                // Do not move back a cursor that came from a replica that is ahead of this one.
                _ => end.max(cursor),
            };

            FeedRead::unfiltered(entries, last)
        }
        // The cursor moves to the last dropped entry, so that the next read returns the entries that remain.
        Err(gap) => FeedRead { gap: true, ..FeedRead::unfiltered(Vec::new(), gap.last_dropped) },
    }
}

/// Returns the cursor, the limits and the filter of a peer's request. An unknown reader gets no filter.
pub(super) fn decode_request(
    groups: &Groups,
    request: &ReadFeedRequest,
) -> (Option<FeedPosition>, FeedReadLimits, Option<ReadFilter>) {
    let cursor =
        (!request.from_now).then_some(FeedPosition { index: LogIndex(request.index), ordinal: request.ordinal });
    let patience = FeedReadLimits {
        max_entries: usize::try_from(request.limit).unwrap_or(usize::MAX).clamp(1, FEED_ENTRIES_PER_REPLY),
        max_wait: Duration::from_millis(u64::from(request.wait_ms)).min(FEED_POLL_TIMEOUT),
    };

    let node = Some(NodeId(request.reader_node)).filter(|node| groups.topology().names.contains_key(node));
    let inboxes = groups.inbox_groups().find(|group| GroupId::inbox_group(*group).0 == request.reader_group);
    let reader = node.map(Destination::Peer).or(inboxes.map(Destination::Inboxes));
    let awaited_index = (request.awaited_index > 0).then_some(LogIndex(request.awaited_index));
    (cursor, patience, reader.map(|reader| ReadFilter { reader, awaited_index }))
}

/// Ends the reply early if its entries are large. A reply above the limit of calls between nodes would fail on every retry.
pub(super) fn encode_reply(read: &FeedRead) -> Result<ReadFeedReply, PayloadError> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    let mut last = read.last;
    for entry in &read.entries {
        let encoded = payload::encode_as(FEED_FORMAT_VERSION, &**entry)?;
        bytes += encoded.len();
        entries.push(Bytes::from(encoded));

        // A reader processes a will together with the next entry, which may be the claim that triggered it.
        let is_will = matches!(entry.transition, Transition::WillDue(_));
        let next = read.entries.get(entries.len());
        let may_end =
            entries.len() > 1 && next.is_some_and(|next| !is_will || next.transition != Transition::Connected);
        if bytes >= REPLY_BYTES_MAX && may_end {
            last = entry.position;
            break;
        }
    }

    Ok(ReadFeedReply {
        entries,
        gap: read.gap,
        last_index: last.index.0,
        last_ordinal: last.ordinal,
        filtered: read.passed_epoch.is_some(),
        passed_epoch: read.passed_epoch.filter(|_| last == read.last).unwrap_or_default().0,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use rollcall_presence::{Batch, Operation, PartitionCommand, PartitionLimits};
    use rollcall_types::{
        ClientId, ClusterTime, Epoch, Incarnation, MessageProperties, NodeId, OperationNumber, Owner, QoS, Will,
    };

    #[test]
    fn after_a_gap_a_reader_resumes_at_the_oldest_retained_entry() {
        let limits = PartitionLimits { feed_entries_max: 10, feed_age_ms_max: u64::MAX };
        let mut state = PartitionState::new(PartitionId(0), limits);
        for number in 1..=30 {
            let mut claim = crate::writes::encoded_size::minimal_claim();
            claim.client_id = ClientId::new(&format!("c{number}")).unwrap();

            let owner = Owner { node: NodeId(1), incarnation: Incarnation(1) };
            let operations = vec![Operation::Claim(Box::new(claim))];
            let batches = vec![Batch { owner, first: OperationNumber(number), operations }];
            state.apply(
                LogIndex(number),
                PartitionCommand { at: ClusterTime(number), batches, housekeeping: Vec::new() },
            );
        }

        let applied = state.applied_index();
        let read = read_from_state(&state, applied, Some(FeedPosition::end_of_entry(LogIndex(5))), 4);
        assert!(read.gap && read.entries.is_empty());

        let mut cursor = read.last;
        let mut epochs = Vec::new();
        while cursor < FeedPosition::end_of_entry(applied) {
            let read = read_from_state(&state, applied, Some(cursor), 4);
            assert!(!read.gap);
            epochs.extend(read.entries.iter().map(|entry| entry.epoch.0));
            cursor = read.last;
        }
        assert!(epochs.iter().copied().eq(21..=30), "{epochs:?}");
    }

    #[test]
    fn a_reply_with_large_wills_ends_early_and_has_at_least_two_entries() {
        let payload = vec![0; REPLY_BYTES_MAX];
        let properties = MessageProperties::default();
        let message =
            rollcall_types::Message { topic: "t".into(), payload, qos: QoS::AtLeastOnce, retain: false, properties };
        let entry = |ordinal| FeedEntry {
            position: FeedPosition { index: LogIndex(1), ordinal },
            at: ClusterTime(1),
            client_id: ClientId::new("c").unwrap(),
            epoch: Epoch(1),
            owner: Owner { node: NodeId(1), incarnation: Incarnation(1) },
            transition: Transition::WillDue(Box::new(Will { message: message.clone(), delay_s: 0 })),
            facts: None,
        };

        let last = FeedPosition::end_of_entry(LogIndex(1));
        for (count, last_ordinal) in [(2, last.ordinal), (4, 1)] {
            let read = FeedRead::unfiltered((0..count).map(entry).map(Arc::new).collect(), last);
            let reply = encode_reply(&read).unwrap();
            assert_eq!((reply.entries.len(), reply.last_ordinal), (2, last_ordinal));
        }
    }
}
