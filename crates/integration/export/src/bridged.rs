//! Passes the hash of a bridge's payload along a chain of rules, up to the MQTT sink that checks for a loop.

use rollcall_inbox::{Export, SpoolId};
use rollcall_resources::integration::{BridgedPayload, SinkTarget, Sinks, edit_record};
use rollcall_types::EncodedRecord;
use std::sync::Arc;

/// Moves the republish and MQTT sinks of each export to a copy with the hash.
pub(crate) fn mark(exports: &mut Vec<Export>, payload: BridgedPayload, sinks: &Sinks) {
    let can_loop = |spool: &SpoolId| {
        let SpoolId::Sink(name) = spool else { return false };
        sinks.get(name).is_some_and(|sink| matches!(sink.target, SinkTarget::Mqtt(_) | SinkTarget::Republish(_)))
    };

    let mut marked = Vec::new();
    for export in exports.iter_mut().filter(|export| export.spools.iter().any(can_loop)) {
        let Some(record) = edit_record(&export.record, |message| payload.write(message)) else { continue };
        let spools = export.spools.extract_if(.., |spool| can_loop(spool)).collect();
        marked.push(Export { record: Arc::new(record), unix_ms: export.unix_ms, spools, dropped: Vec::new() });
        if export.spools.is_empty() {
            export.record = Arc::new(EncodedRecord(Vec::new()));
        }
    }

    exports.extend(marked);
}
