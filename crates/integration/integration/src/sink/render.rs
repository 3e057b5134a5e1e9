//! Applies a sink's templates to stored records.

use super::key_hash::{NO_KEY, key_of};
use crate::{clock::RecordAges, retain_only};
use rollcall_contracts::{EventKind, is_event_topic};
use rollcall_export::ViaKey;
use rollcall_inbox::Spool;
use rollcall_resources::integration::{CompiledSink, SinkRecord, SinkTarget, VIA_PROPERTY, decode_deliverable};
use rollcall_types::{EncodedRecord, InboxGroup};
use std::sync::Arc;

/// Ends a loop whose marks are not trusted, because something on its way changes the payload.
const PASSES_MAX: usize = 4;

pub(crate) struct Renderer {
    settings: Arc<CompiledSink>,
    pub(super) stream: Arc<str>,
    via: Arc<str>,
    via_key: ViaKey,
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
        Renderer { settings, stream, via: format!("{cluster_id}/{name}").into(), via_key: ViaKey::default(), ages }
    }

    pub(super) fn with_via_key(self, via_key: ViaKey) -> Self {
        Renderer { via_key, ..self }
    }

    pub(super) fn key_of(&self, sequence: u64, encoded: &EncodedRecord) -> u64 {
        self.render(sequence, encoded).as_ref().map_or(NO_KEY, key_of)
    }

    pub(crate) fn render(&self, sequence: u64, encoded: &EncodedRecord) -> Result<SinkRecord, String> {
        let mut record = decode_deliverable(encoded)?;
        let passes =
            record.message.properties.user.iter().filter(|(name, via)| name == VIA_PROPERTY && **via == *self.via);
        if passes.count() >= PASSES_MAX && !self.settings.is_republish() {
            return Err(format!(
                "the message has returned to this sink {PASSES_MAX} times; add the user that returns it to via_users"
            ));
        }

        // The mark bypasses the templates, which may copy or drop user properties.
        let mark = retain_only::take(&mut record);
        let selected = record.message.topic.as_str();
        let may_report_disconnect = selected == EventKind::Disconnected.topic() || !is_event_topic(selected);
        let request = self.settings.render_request(&record)?;
        let (topic, key, mut record) = self.settings.render(record)?;

        if let Some(mark) = mark.filter(|_| self.settings.is_republish()) {
            retain_only::mark(Arc::make_mut(&mut record.message), mark);
        }

        if matches!(self.settings.target, SinkTarget::Mqtt(_)) {
            self.via_key.add_proof(&self.via, Arc::make_mut(&mut record.message));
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
