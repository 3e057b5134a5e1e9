//! Clears the retained messages that an MQTT source has copied, if the other broker cleared them during a disconnect.
//!
//! That broker queues no such message at QoS 0, and under MQTT 3.1.1 it removes the retain flag.

use super::SourceHost;
use rollcall_contracts::RetainedCursor;
use rollcall_resources::integration::{CompiledSource, Source, SourceRecord, SourceTarget};
use std::time::Duration;
use tokio::time::Instant;

/// A source that is never idle has normally received its backlog after this long. An old value must not follow a clear.
const BACKLOG_TIME: Duration = Duration::from_secs(30);
/// A check pauses the source, so it waits for a batch with at most this many records.
const QUIET_RECORDS_MAX: usize = 16;

/// One pass over the source's retained messages, a page at a time between its batches.
pub(super) struct RetainedCheck {
    /// The filters that remain. The cursor belongs to the last one.
    filters: Vec<String>,
    cursor: Option<RetainedCursor>,
    backlog_ends_at: Instant,
}

impl RetainedCheck {
    /// Call it for each new connection.
    pub(super) fn new(settings: &CompiledSource, host: &dyn SourceHost) -> Self {
        let is_needed = matches!(settings.target, SourceTarget::Mqtt(_)) && !host.is_retry();
        let filters = if is_needed { settings.published_filters() } else { Vec::new() };

        RetainedCheck { filters, cursor: None, backlog_ends_at: Instant::now() + BACKLOG_TIME }
    }

    /// Returns the records that clear the next page's stale copies. They follow the batch of `received` records.
    pub(super) async fn next_clears(
        &mut self,
        settings: &CompiledSource,
        host: &dyn SourceHost,
        source: &mut dyn Source,
        received: usize,
    ) -> Vec<SourceRecord> {
        let is_due = received == 0 || (received <= QUIET_RECORDS_MAX && Instant::now() >= self.backlog_ends_at);
        let Some(filter) = self.filters.last().filter(|_| is_due) else { return Vec::new() };
        let Some((topics, next)) = host.retained_topics(filter, self.cursor.clone()).await else { return Vec::new() };

        self.cursor = next;
        if self.cursor.is_none() {
            self.filters.pop();
        }

        let origins: Vec<String> = topics.iter().filter_map(|topic| settings.origin_of_retained(topic)).collect();
        if origins.is_empty() {
            return Vec::new();
        }

        match source.find_cleared(&origins).await {
            Ok(cleared) => cleared
                .into_iter()
                .map(|topic| SourceRecord { topic, retain: true, ..SourceRecord::default() })
                .collect(),
            Err(error) => {
                tracing::warn!(%error, "cannot check whether the other broker has cleared retained messages");
                self.filters.clear();
                Vec::new()
            }
        }
    }
}
