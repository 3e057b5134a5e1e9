//! Prepares records for a retry, so that none replaces a newer retained message.

use crate::{Integration, leader::GroupLeader, retried_retained::is_current};
use futures_util::future::try_join_all;
use rollcall_contracts::{RetainedPosition, RetainedStore as _, TopicSelection};
use rollcall_inbox::{PinnedChange, Spool, SpoolChange, SpoolId};
use rollcall_resources::integration::{
    CompiledSink, IntegrationError, OUTDATED_PROPERTY, SinkTarget, decode_deliverable, edit_record,
};
use rollcall_types::{EncodedRecord, Message};
use std::{io, sync::Arc};

const CONCURRENT_READS_MAX: usize = 64;
const LOGGED_TOPICS_MAX: usize = 20;

pub(crate) async fn prepare(
    node: &Integration,
    sink: &str,
    mut records: Vec<EncodedRecord>,
) -> Result<Vec<Arc<EncodedRecord>>, IntegrationError> {
    if retains(node, sink) {
        check_all(node, sink, records.iter_mut().collect()).await?;
    }

    let settings = node.sinks.load().get(sink).filter(|one| one.is_republish()).cloned();
    if let Some(settings) = settings {
        for chunk in records.chunks_mut(CONCURRENT_READS_MAX) {
            let mut checks = Vec::new();
            for record in chunk {
                checks.push(mark_outdated(node, &settings, record));
            }
            try_join_all(checks).await?;
        }
    }

    Ok(records.into_iter().map(Arc::new).collect())
}

/// Marks the record of a republish sink if its new topic has retained a message since.
async fn mark_outdated(
    node: &Integration,
    sink: &CompiledSink,
    encoded: &mut EncodedRecord,
) -> Result<(), IntegrationError> {
    let Ok(record) = decode_deliverable(encoded) else { return Ok(()) };
    let topic = match sink.render(record.clone()) {
        Ok((topic, _, rendered)) if rendered.message.retain => topic,
        _ => return Ok(()),
    };

    let listing = node.replication.retained().list(TopicSelection { filter: &topic, prefix: "" }, None, 1).await;
    let origin = listing.map_err(|_| IntegrationError::Unavailable)?.messages.pop().and_then(|one| one.origin);
    let mark = |message: &mut Message| message.properties.user.insert(0, (OUTDATED_PROPERTY.to_owned(), String::new()));
    if origin.is_some_and(|origin| origin.at_ms >= record.id.time().unix_ms())
        && let Some(marked) = edit_record(encoded, mark)
    {
        *encoded = marked;
    }

    Ok(())
}

fn retains(node: &Integration, sink: &str) -> bool {
    node.sinks.load().get(sink).is_some_and(|one| matches!(&one.target, SinkTarget::Mqtt(mqtt) if !mqtt.clear_retain))
}

/// Makes the group remember which records the retry appends, for [`check_again`].
pub(crate) fn mark(node: &Integration, sink: &str, retry: SpoolChange) -> SpoolChange {
    if !retains(node, sink) {
        return retry;
    }
    SpoolChange::Pinned(PinnedChange::Retry { spool: SpoolId::Sink(sink.into()), change: Box::new(retry) })
}

/// Repeats the check for the retried records among those read from `offset`. A newer message may have reached the spool
/// before the retry committed. One that is retained after this check follows the record.
pub(crate) async fn check_again(
    leader: &GroupLeader,
    sink: &str,
    spool: &Spool,
    mut offset: u64,
    records: &mut [EncodedRecord],
) -> io::Result<()> {
    let retried = leader.inspect(|spools| spools.retried_offsets(spool.number).to_vec());
    if retried.last().is_none_or(|offsets| offsets.end <= offset) {
        return Ok(());
    }

    let mut selected = Vec::new();
    for record in records {
        let is_retried = retried.iter().any(|offsets| offsets.contains(&offset));
        offset += record.spool_bytes();
        if is_retried {
            selected.push(record);
        }
    }

    check_all(&leader.node, sink, selected).await.map_err(|_| unavailable())
}

fn unavailable() -> io::Error {
    io::Error::other("the retained messages are unavailable")
}

/// Returns for each record whether it may not be the newest retained message of its remote topic.
pub(crate) async fn find_replaced(node: &Integration, sink: &str, records: &[EncodedRecord]) -> io::Result<Vec<bool>> {
    let mut checked = records.to_vec();
    if retains(node, sink) {
        check_all(node, sink, checked.iter_mut().collect()).await.map_err(|_| unavailable())?;
    }
    Ok(checked.iter().zip(records).map(|(after, before)| after != before).collect())
}

async fn check_all(
    node: &Integration,
    sink: &str,
    mut records: Vec<&mut EncodedRecord>,
) -> Result<(), IntegrationError> {
    let mut topics: Vec<String> = Vec::new();
    for chunk in records.chunks_mut(CONCURRENT_READS_MAX) {
        let mut checks = Vec::new();
        for record in chunk {
            checks.push(clear_outdated_retain(node, sink, record));
        }
        topics.extend(try_join_all(checks).await?.into_iter().flatten());
    }

    let count = topics.len();
    if count > 0 {
        topics.truncate(LOGGED_TOPICS_MAX);
        tracing::warn!(sink, count, ?topics, "retrying records without the retain flag, because they may be outdated");
    }

    Ok(())
}

/// Returns the record's topic if it has lost its retain flag.
async fn clear_outdated_retain(
    node: &Integration,
    sink: &str,
    encoded: &mut EncodedRecord,
) -> Result<Option<String>, IntegrationError> {
    let record = match decode_deliverable(encoded) {
        Ok(record) if record.message.retain => record,
        _ => return Ok(None),
    };
    let page = node.replication.retained().matching(&record.message.topic, RetainedPosition::default()).await;
    let retained = page.map_err(|_| IntegrationError::Unavailable)?.messages.pop();
    let sinks = node.sinks.load();

    let rules = node.rules.load();
    let own = rules.iter().filter(|rule| rule.sinks.iter().any(|name| &**name == sink));
    let statements: Vec<_> = own.map(|rule| &rule.statement).collect();
    if sinks.get(sink).is_some_and(|settings| is_current(&record, retained, settings, &statements)) {
        return Ok(None);
    }

    // The flag does not change the size, from which the sink computes its offsets.
    if let Some(cleared) = edit_record(encoded, |message| message.retain = false) {
        *encoded = cleared;
    }

    Ok(Some(record.message.topic.clone()))
}
