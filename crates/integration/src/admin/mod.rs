//! Serves operators' requests about sinks, sources and the history, on any node.

mod blocking;
mod connection_test;
mod dead_letters;
mod history;
pub(crate) mod retried_records;
mod rule_counts;
mod scan;
pub(crate) mod status;
mod time_online;

use crate::{Integration, leader::RETRY_DELAY, sink::compaction_mark, source};
use async_trait::async_trait;
use futures_util::future::try_join_all;
use rollcall_contracts::InboxLog as _;
use rollcall_inbox::{InboxQueryResponse, Query, Spool, SpoolId};
use rollcall_raft::SpoolRead;
use rollcall_resources::{
    HistoryKind, ResourceKind as _, SinkKind, SourceKind,
    integration::{
        BlockingRecord, ClusterRuleCounts, ConnectionHistory, ConnectorError, ConnectorSettings, DeadLetter,
        DeadLetterAction, HistoryQuery, IntegrationAdmin, IntegrationError, Page, SinkStatus, SourceDeadLetter,
        SourceStatus,
    },
};
use rollcall_types::{ClientId, InboxGroup, LogIndex, Record};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{sleep, timeout};

const REMOVAL_TIMEOUT: Duration = Duration::from_secs(3);

/// The spools of one group, as a linearizable query saw them.
pub(crate) struct GroupSpools {
    pub(crate) group: InboxGroup,
    index: LogIndex,
    spools: BTreeMap<SpoolId, Spool>,
}

impl GroupSpools {
    pub(crate) async fn of(node: &Integration, group: InboxGroup) -> Result<Self, IntegrationError> {
        match node.replication.inboxes().query(group, Query::Spools).await {
            Ok((index, InboxQueryResponse::Spools(spools))) => {
                Ok(GroupSpools { group, index, spools: spools.into_iter().collect() })
            }
            _ => Err(IntegrationError::Unavailable),
        }
    }

    async fn of_all(node: &Integration) -> Result<Vec<Self>, IntegrationError> {
        try_join_all(node.replication.groups().inbox_groups().map(|group| GroupSpools::of(node, group))).await
    }

    pub(crate) fn get(&self, id: &SpoolId) -> Spool {
        self.spools.get(id).cloned().unwrap_or_default()
    }

    /// Returns a request for the pending records of a spool.
    pub(crate) fn pending(&self, id: &SpoolId, bytes_max: usize) -> SpoolRead {
        let Spool { number, head, tail, .. } = self.get(id);
        SpoolRead { group: self.group, at_least: self.index, number, offsets: head.offset..tail.offset, bytes_max }
    }

    /// Returns a request for the oldest pending record of a spool.
    fn oldest(&self, id: &SpoolId) -> SpoolRead {
        let mut read = self.pending(id, 0);
        if matches!(id, SpoolId::Retries(_))
            && let Some(offset) = compaction_mark::moved_oldest(&self.get(id))
        {
            read.offsets.start = offset;
        }
        read
    }
}

#[async_trait]
impl IntegrationAdmin for Integration {
    async fn sink_status(&self, name: &str) -> Result<SinkStatus, IntegrationError> {
        let sink = self.sinks.load().get(name).cloned().ok_or(IntegrationError::NotFound)?;
        Ok(status::of_sink(self, name, &sink, &GroupSpools::of_all(self).await?).await)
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
    ) -> Result<Result<(), ConnectorError>, IntegrationError> {
        let _permit = self.connection_tests.try_acquire().map_err(|_| IntegrationError::TooManyTests)?;
        Ok(connection_test::run(self, name, settings).await)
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

    async fn clear_dead_letters(&self, sink: &str, action: DeadLetterAction) -> Result<(u64, u64), IntegrationError> {
        dead_letters::clear(self, sink, action).await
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
    ) -> Result<(u64, u64), IntegrationError> {
        dead_letters::clear_of_source(self, source, action).await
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
        history::messages(self, query).await
    }

    async fn connections(
        &self,
        client_id: &ClientId,
        query: HistoryQuery,
    ) -> Result<ConnectionHistory, IntegrationError> {
        history::connections(self, client_id, query).await
    }
}
