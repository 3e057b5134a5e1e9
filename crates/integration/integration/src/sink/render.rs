//! Applies a sink's templates to stored records.

use super::key_hash::{NO_KEY, key_of};
use crate::{clock::RecordAges, retain_only};
use rollcall_contracts::{EventKind, is_event_topic};
use rollcall_inbox::Spool;
use rollcall_resources::integration::{CompiledSink, SinkRecord, decode_deliverable};
use rollcall_types::{EncodedRecord, InboxGroup};
use std::sync::Arc;

pub(crate) struct Renderer {
    settings: Arc<CompiledSink>,
    pub(super) stream: Arc<str>,
    via: Arc<str>,
    ages: RecordAges,
}

impl Renderer {
    /// The sink's own spool names the stream, also for deferred records.
    pub(crate) fn new(
        origin: (&str, InboxGroup),
        name: &str,
        settings: Arc<CompiledSink>,
        spool: &Spool,
        ages: RecordAges,
    ) -> Self {
        let (cluster_id, group) = origin;
        let stream = format!("{}-{}-{}", group.0, spool.number, spool.created_ms).into();
        Renderer { settings, stream, via: format!("{cluster_id}/{name}").into(), ages }
    }

    pub(super) fn key_of(&self, sequence: u64, encoded: &EncodedRecord) -> u64 {
        self.render(sequence, encoded).as_ref().map_or(NO_KEY, key_of)
    }

    pub(crate) fn render(&self, sequence: u64, encoded: &EncodedRecord) -> Result<SinkRecord, String> {
        let mut record = decode_deliverable(encoded)?;

        // The mark bypasses the templates, which may copy or drop user properties.
        let mark = retain_only::take(&mut record);
        let selected = record.message.topic.as_str();
        let may_report_disconnect = selected == EventKind::Disconnected.topic() || !is_event_topic(selected);
        let request = self.settings.render_request(&record)?;
        let (topic, key, mut record) = self.settings.render(record)?;

        if let Some(mark) = mark.filter(|_| self.settings.is_republish()) {
            retain_only::mark(Arc::make_mut(&mut record.message), mark);
        }

        Ok(SinkRecord {
            stream: self.stream.clone(),
            sequence,
            via: self.via.clone(),
            topic,
            key,
            record,
            request,
            may_report_disconnect,
            received_at: self.ages.received_at(encoded).into_std(),
        })
    }
}
