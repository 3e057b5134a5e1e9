//! Keeps a publisher's payload from passing for a rule's output, whose `clientid` a PostgreSQL sink would trust.

use rollcall_inbox::{Export, SpoolId};
use rollcall_resources::integration::{SinkTarget, Sinks, edit_record, is_rule_output};
use rollcall_types::{EncodedRecord, Record};
use std::sync::Arc;

/// Moves the PostgreSQL sinks of such a message from `unchanged` to a copy without the mark of an output.
pub(crate) fn separate(unchanged: &mut Export, record: &Record, sinks: &Sinks) -> Option<Export> {
    is_rule_output(&record.message).then_some(())?;
    let is_postgres = |spool: &mut SpoolId| {
        let SpoolId::Sink(name) = spool else { return false };
        sinks.get(&**name).is_some_and(|sink| matches!(sink.target, SinkTarget::Postgres(_)))
    };
    unchanged.spools.iter_mut().any(is_postgres).then_some(())?;

    let copy = edit_record(&unchanged.record, |message| message.properties.utf8_payload = false)?;
    let spools = unchanged.spools.extract_if(.., is_postgres).collect();
    if unchanged.spools.is_empty() {
        unchanged.record = Arc::new(EncodedRecord(Vec::new()));
    }

    Some(Export { record: Arc::new(copy), unix_ms: unchanged.unix_ms, spools, dropped: Vec::new() })
}
