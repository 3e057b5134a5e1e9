//! Prepares dead letters for a retry, so that none replaces a newer retained message at another broker.

use crate::{Integration, leader::GroupLeader};
use futures_util::future::try_join_all;
use rollcall_contracts::{RetainedPosition, RetainedStore as _};
use rollcall_inbox::{PinnedChange, Spool, SpoolChange, SpoolId};
use rollcall_resources::integration::{
    CompiledRule, DeadLetter, IntegrationError, RecordFields, RuleOutput, SinkTarget, decode_deliverable, encode_record,
};
use rollcall_types::{EncodedRecord, Message, Record};
use std::{io, sync::Arc};

const CONCURRENT_READS_MAX: usize = 64;
const RETRY_MARK_FORMAT: u8 = 8;

pub(crate) async fn of_letters(
    node: &Integration,
    sink: &str,
    letters: &[EncodedRecord],
) -> Result<Vec<Arc<EncodedRecord>>, IntegrationError> {
    if !retains(node, sink) {
        return Ok(letters.iter().filter_map(DeadLetter::decode).map(|letter| Arc::new(letter.record)).collect());
    }
    let mut records = Vec::new();
    for chunk in letters.chunks(CONCURRENT_READS_MAX) {
        let mut reads = Vec::new();
        for letter in chunk.iter().filter_map(DeadLetter::decode) {
            reads.push(clear_outdated_retain(node, sink, letter.record));
        }
        records.extend(try_join_all(reads).await?);
    }
    Ok(records)
}

fn retains(node: &Integration, sink: &str) -> bool {
    node.sinks.load().get(sink).is_some_and(|one| matches!(&one.target, SinkTarget::Mqtt(mqtt) if !mqtt.clear_retain))
}

/// Makes the group remember which records the retry appends, for [`check_again`].
pub(crate) fn mark(node: &Integration, sink: &str, retry: SpoolChange) -> SpoolChange {
    if !retains(node, sink) || !node.replication.groups().can_write_format(RETRY_MARK_FORMAT) {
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
    for chunk in records.chunks_mut(CONCURRENT_READS_MAX) {
        let mut checks = Vec::new();
        for record in chunk {
            let is_retried = retried.iter().any(|offsets| offsets.contains(&offset));
            offset += record.spool_bytes();
            if is_retried {
                checks.push(check_in_place(&leader.node, sink, record));
            }
        }
        try_join_all(checks).await.map_err(|_| io::Error::other("the retained messages are unavailable"))?;
    }
    Ok(())
}

async fn check_in_place(node: &Integration, sink: &str, record: &mut EncodedRecord) -> Result<(), IntegrationError> {
    let checked = clear_outdated_retain(node, sink, record.clone()).await?;
    // The flag does not change the size, from which the sink computes its offsets.
    *record = Arc::unwrap_or_clone(checked);
    Ok(())
}

async fn clear_outdated_retain(
    node: &Integration,
    sink: &str,
    encoded: EncodedRecord,
) -> Result<Arc<EncodedRecord>, IntegrationError> {
    let mut record = match decode_deliverable(&encoded) {
        Ok(record) if record.message.retain => record,
        _ => return Ok(Arc::new(encoded)),
    };
    let page = node.replication.retained().matching(&record.message.topic, RetainedPosition::default()).await;
    let retained = page.map_err(|_| IntegrationError::Unavailable)?.messages.pop();
    let payload = retained.map(|message| message.payload).unwrap_or_default();
    if is_current(&record, payload, sink, &node.rules.load()) {
        return Ok(Arc::new(encoded));
    }
    Arc::make_mut(&mut record.message).retain = false;
    Ok(Arc::new(encode_record(&record)))
}

/// Returns true if the record has the retained payload, or the output of one of the sink's rules for it. The payload
/// of a cleared topic is empty.
fn is_current(record: &Record, payload: Vec<u8>, sink: &str, rules: &[CompiledRule]) -> bool {
    if record.message.payload == payload {
        return true;
    }
    let current =
        Record { message: Arc::new(Message { payload, ..Message::clone(&record.message) }), ..record.clone() };
    let fields = RecordFields::new(&current);
    let own = rules.iter().filter(|rule| rule.sinks.iter().any(|name| &**name == sink));
    own.filter(|rule| rule.statement.matches_topic(&record.message.topic)).any(|rule| {
        let Ok(RuleOutput::Json(output)) = rule.statement.evaluate(&fields) else { return false };
        serde_json::to_vec(&output).is_ok_and(|json| json == record.message.payload)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_broker::event_message;
    use rollcall_resources::integration::RuleStatement;
    use rollcall_types::{ClientId, MessageId};

    #[test]
    fn a_record_is_current_only_if_the_retained_message_produces_it() {
        let statement = RuleStatement::parse("SELECT payload.a AS b FROM 't'").unwrap();
        let rules = [CompiledRule { name: "rule".to_owned(), statement, sinks: vec!["out".into()] }];
        for (retried, retained, expected) in [
            ("old", "old", true),
            ("old", "new", false),
            ("old", "", false),
            ("", "new", false),
            ("", "", true),
            (r#"{"b":1}"#, r#"{"a":1}"#, true),
            (r#"{"b":1}"#, r#"{"a":2}"#, false),
        ] {
            let record = Record {
                id: MessageId::new(1, 2, 3),
                client_id: ClientId::new("car").unwrap(),
                username: "".into(),
                address: "".into(),
                message: Arc::new(event_message("t", retried.to_owned())),
            };
            assert_eq!(is_current(&record, retained.into(), "out", &rules), expected, "{retried} and {retained}");
            let mut flipped = record.clone();
            Arc::make_mut(&mut flipped.message).retain = !record.message.retain;
            assert_eq!(encode_record(&flipped).spool_bytes(), encode_record(&record).spool_bytes());
        }
    }
}
