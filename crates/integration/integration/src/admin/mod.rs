//! Serves operators' requests about sinks, sources and the history, on any node.

mod blocking;
pub(crate) mod connection_test;
mod dead_letters;
mod history;
mod newest_first;
mod retry;
mod rule_counts;
mod scan;
pub(crate) mod status;
mod test_fan_out;
mod time_online;

pub use test_fan_out::handle_test_request;

use crate::{Integration, group_spools::GroupSpools, leader::RETRY_DELAY, placement, resync::initial_load, source};
use async_trait::async_trait;
use rollcall_inbox::SpoolId;
use rollcall_resources::{
    HistoryKind, ResourceKind as _, SinkKind, SourceKind,
    integration::{
        BlockingRecord, ClearedDeadLetters, ClusterRuleCounts, CompiledSink, ConnectionHistory, ConnectorError,
        ConnectorSettings, DeadLetter, DeadLetterAction, HistoryQuery, IntegrationAdmin, IntegrationError, NodeTest,
        Page, SinkStatus, SourceDeadLetter, SourceStatus,
    },
};
use rollcall_types::{ClientId, Record};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const REMOVAL_TIMEOUT: Duration = Duration::from_secs(3);

#[async_trait]
impl IntegrationAdmin for Integration {
    async fn sink_status(&self, name: &str) -> Result<SinkStatus, IntegrationError> {
        let sink = self.sinks.load().get(name).cloned().ok_or(IntegrationError::NotFound)?;
        // Read first, so that the counts include the last page of a finished load.
        let is_loading = initial_load::is_loading(self, name, &sink).await?;
        Ok(SinkStatus { is_loading, ..status::of_sink(self, name, &sink, &GroupSpools::of_all(self).await?).await })
    }

    async fn source_status(&self, name: &str) -> Result<SourceStatus, IntegrationError> {
        let source = self.sources.load().get(name).cloned().ok_or(IntegrationError::NotFound)?;
        Ok(status::of_source(self, name, &source, &GroupSpools::of(self, source::group_of(self, name)).await?))
    }

    async fn rule_counts(&self) -> ClusterRuleCounts {
        rule_counts::collect(self).await
    }

    async fn test_connection(
        &self,
        name: &str,
        settings: ConnectorSettings,
        body: &str,
    ) -> Result<Vec<NodeTest>, IntegrationError> {
        let _permit = self.connection_tests.try_acquire().map_err(|_| IntegrationError::TooManyTests)?;
        Ok(test_fan_out::run(self, name, settings, body).await)
    }

    async fn send_test_record(
        &self,
        name: &str,
        sink: &CompiledSink,
        record: Record,
    ) -> Result<Result<(), ConnectorError>, IntegrationError> {
        let _permit = self.connection_tests.try_acquire().map_err(|_| IntegrationError::TooManyTests)?;
        Ok(connection_test::send(self, name, sink, record).await)
    }

    async fn blocking_records(&self, sink: &str) -> Result<Vec<BlockingRecord>, IntegrationError> {
        blocking::list(self, sink).await
    }

    async fn skip_record(&self, sink: &str, position: &str) -> Result<(), IntegrationError> {
        blocking::skip(self, sink, position).await
    }

    async fn resync(&self, sink: &str, client_ids: Vec<ClientId>) -> Result<(), IntegrationError> {
        crate::resync::request(self, sink, client_ids).await
    }

    async fn dead_letters(
        &self,
        sink: &str,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<Page<DeadLetter>, IntegrationError> {
        dead_letters::list(self, sink, cursor, limit).await
    }

    async fn clear_dead_letters(
        &self,
        sink: &str,
        action: DeadLetterAction,
        cursor: Option<&str>,
    ) -> Result<ClearedDeadLetters, IntegrationError> {
        dead_letters::clear(self, sink, action, cursor).await
    }

    async fn source_dead_letters(
        &self,
        source: &str,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<Page<SourceDeadLetter>, IntegrationError> {
        dead_letters::list_of_source(self, source, cursor, limit).await
    }

    async fn clear_source_dead_letters(
        &self,
        source: &str,
        action: DeadLetterAction,
    ) -> Result<ClearedDeadLetters, IntegrationError> {
        dead_letters::clear_of_source(self, source, action).await
    }

    async fn wait_until_writable(&self, sink: &str) -> Result<(), IntegrationError> {
        placement::wait_until_stored(self, sink).await
    }

    async fn wait_until_removed(&self, kind: &str, name: &str) {
        let ids = match kind {
            SinkKind::PATH => vec![SpoolId::Sink(name.into())],
            SourceKind::PATH => vec![SpoolId::Source(name.into()), SpoolId::SourceDeadLetters(name.into())],
            HistoryKind::PATH => vec![SpoolId::MessageHistory, SpoolId::ConnectionHistory],
            _ => return,
        };

        let is_removed =
            |all: Vec<GroupSpools>| all.iter().all(|group| ids.iter().all(|id| !group.spools.contains_key(id)));
        let removed = async {
            while !GroupSpools::of_all(self).await.is_ok_and(is_removed) {
                sleep(RETRY_DELAY).await;
            }
        };
        let _ = timeout(REMOVAL_TIMEOUT, removed).await;
    }

    async fn messages(&self, query: HistoryQuery) -> Result<Page<Record>, IntegrationError> {
        if query.newest_first {
            newest_first::messages(self, query).await
        } else {
            history::messages(self, query).await
        }
    }

    async fn messages_begin_ms(&self) -> Result<u64, IntegrationError> {
        history::messages_begin_ms(self).await
    }

    async fn connections(
        &self,
        client_id: &ClientId,
        query: HistoryQuery,
    ) -> Result<ConnectionHistory, IntegrationError> {
        history::connections(self, client_id, query).await
    }
}
