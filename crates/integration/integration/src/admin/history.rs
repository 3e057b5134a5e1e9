//! Searches the message history and the connection history.

use super::{
    scan::{self, Select},
    time_online::Period,
};
use crate::{Clock, Integration};
use futures_util::future::try_join_all;
use rollcall_contracts::{InboxLog as _, PresenceQueries as _, wall_clock, wall_clock_before};
use rollcall_inbox::{CoverageChange, CoverageGap, InboxQueryResponse, Query, SpoolId};
use rollcall_raft::SpoolRead;
use rollcall_resources::integration::{ConnectionHistory, HistoryQuery, IntegrationError, Page, decode_record};
use rollcall_types::{ClientId, InboxGroup, Record};
use std::{
    ops::{Range, RangeInclusive},
    sync::Arc,
    time::Duration,
};

/// The maximum number of one client's events from which its time online is computed.
const EVENTS_MAX: usize = 20_000;

fn age_ms_max(node: &Integration) -> Result<u64, IntegrationError> {
    Ok(Option::as_ref(&node.history.load()).ok_or(IntegrationError::HistoryOff)?.age_s.saturating_mul(1_000))
}

/// Returns the read that covers these times, and the time at which the history starts.
pub(super) async fn locate(
    node: &Integration,
    group: InboxGroup,
    spool: SpoolId,
    times: &RangeInclusive<u64>,
) -> Result<(SpoolRead, Option<u64>), IntegrationError> {
    let query = Query::History { spool, from_ms: *times.start(), to_ms: *times.end() };
    match node.replication.inboxes().query(group, query).await {
        Ok((at_least, InboxQueryResponse::History { number, offsets, earliest_ms })) => {
            Ok((SpoolRead { group, at_least, number, offsets, bytes_max: scan::READ_BYTES }, earliest_ms))
        }
        _ => Err(IntegrationError::Unavailable),
    }
}

/// Omits the expired records that are not deleted yet.
pub(super) fn select(
    node: &Integration,
    times: RangeInclusive<u64>,
    filter: impl Fn(&Record) -> bool + Send + Sync + 'static,
) -> Result<Select<Record>, IntegrationError> {
    let ages = Clock::of(&node.replication).ages();
    let age_ms_max = age_ms_max(node)?;
    Ok(Arc::new(move |encoded| {
        let record =
            decode_record(encoded).filter(|record| times.contains(&record.id.time().unix_ms()) && filter(record))?;
        (ages.age_ms(encoded)? <= age_ms_max).then(|| (record.id.time().unix_ms(), record))
    }))
}

pub(super) async fn messages(node: &Integration, query: HistoryQuery) -> Result<Page<Record>, IntegrationError> {
    let HistoryQuery { from_ms, to_ms, filter, cursor, limit, .. } = query;
    let times = from_ms..=to_ms;
    let select = select(node, from_ms..=to_ms, move |record| filter(record))?;
    let groups = node.replication.groups().inbox_groups();
    let located = try_join_all(groups.map(|group| locate(node, group, SpoolId::MessageHistory, &times))).await?;
    let reads = located.into_iter().map(|(read, _)| read).collect();
    scan::page(node, reads, select, cursor.as_deref(), limit).await
}

pub(super) async fn messages_begin_ms(node: &Integration) -> Result<u64, IntegrationError> {
    let expired_before_ms = wall_clock_before(Duration::from_millis(age_ms_max(node)?)).unix_ms();

    let groups = node.replication.groups().inbox_groups();
    let located = groups.map(|group| locate(node, group, SpoolId::MessageHistory, &(0..=u64::MAX)));
    let stored = Vec::from_iter(try_join_all(located).await?.into_iter().map(|(read, at)| (read.offsets, at)));

    let share = node.broker.exporter.history_limit().unwrap_or(u64::MAX) / stored.len().max(1) as u64;
    Ok(complete_since_ms(&stored, share).unwrap_or(wall_clock().unix_ms()).max(expired_before_ms))
}

/// Takes the offsets and the earliest time of each group's records. A group that its size limit has trimmed lacks
/// records from a time for which the others still have theirs.
fn complete_since_ms(groups: &[(Range<u64>, Option<u64>)], share: u64) -> Option<u64> {
    let is_trimmed = |offsets: &Range<u64>| offsets.start > 0 && offsets.end - offsets.start >= share / 2;
    let trimmed = groups.iter().filter(|(offsets, _)| is_trimmed(offsets)).filter_map(|(_, earliest)| *earliest);

    trimmed.max().or_else(|| groups.iter().filter_map(|(_, earliest)| *earliest).min())
}

pub(super) async fn connections(
    node: &Integration,
    client_id: &ClientId,
    query: HistoryQuery,
) -> Result<ConnectionHistory, IntegrationError> {
    let times = query.from_ms..=query.to_ms;
    if !Option::as_ref(&node.history.load()).is_some_and(|history| history.connections) {
        return Err(IntegrationError::HistoryOff);
    }

    let group = node.replication.inboxes().group_of(client_id);
    let search = async |times: RangeInclusive<u64>, cursor: Option<&str>, limit| {
        let (read, earliest_ms) = locate(node, group, SpoolId::ConnectionHistory, &times).await?;
        let client_id = client_id.clone();
        let select = select(node, times, move |record| record.client_id == client_id)?;
        Ok((scan::page(node, vec![read], select, cursor, limit).await?, earliest_ms))
    };

    let (events, earliest_ms) = search(times.clone(), query.cursor.as_deref(), query.limit).await?;
    let start_ms = query.from_ms.max(wall_clock_before(Duration::from_millis(age_ms_max(node)?)).unix_ms());
    let begin_ms = earliest_ms.unwrap_or(wall_clock().unix_ms()).max(start_ms);
    let begin_ms = (begin_ms > query.from_ms && query.cursor.is_none()).then_some(begin_ms);

    let covered = earliest_ms.map(|earliest| earliest.max(start_ms)..=wall_clock().unix_ms().min(*times.end()));
    let Some(covered) = covered.filter(|covered| covered.start() < covered.end() && query.cursor.is_none()) else {
        return Ok(ConnectionHistory { events, begin_ms, covered_and_online_ms: None });
    };

    let presence =
        node.replication.queries().presence(client_id.clone()).await.map_err(|_| IntegrationError::Unavailable)?;
    let last_change =
        presence.client.map(|client| (client.facts.epoch.0, client.facts.node.is_some(), client.facts.since.0));

    // A connection that outlasts the requested time is known only from its later disconnect.
    let (all, _) = search(*covered.start()..=u64::MAX, None, EVENTS_MAX).await?;
    let period = Period::new(covered, gaps(node, group).await?, presence.lease_ms);
    let parsed = all.items.iter().filter_map(|record| serde_json::from_slice(&record.message.payload).ok());
    let is_known = all.next.is_none() && period.covered_ms() > 0;
    let covered_and_online_ms = is_known.then(|| (period.covered_ms(), period.online_ms(parsed, last_change)));
    Ok(ConnectionHistory { events, begin_ms, covered_and_online_ms })
}

/// Includes a gap that has ended but that no heartbeat has reported yet.
async fn gaps(node: &Integration, group: InboxGroup) -> Result<Vec<CoverageGap>, IntegrationError> {
    match node.replication.inboxes().query(group, Query::Coverage).await {
        Ok((_, InboxQueryResponse::Coverage(mut coverage))) => {
            coverage.apply(CoverageChange::Heartbeat { at_ms: wall_clock().unix_ms(), is_recording: true });
            Ok(coverage.gaps.into())
        }
        _ => Err(IntegrationError::Unavailable),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_begins_with_its_first_record_or_where_a_full_group_was_trimmed() {
        let quiet = [(0..10, Some(5)), (70..80, Some(9)), (0..0, None)];
        assert_eq!(complete_since_ms(&quiet, 100), Some(5));
        assert_eq!(complete_since_ms(&[&quiet[..], &[(500..590, Some(7))]].concat(), 100), Some(7));
        assert_eq!(complete_since_ms(&[(0..0, None)], 100), None);
    }
}
