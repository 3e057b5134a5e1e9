//! A cluster without sinks, sources or a history.

use async_trait::async_trait;
use rollcall_contracts::{
    ActiveAlarm, AlarmRecord, AlarmState, Alarms, ClientIdUsage, ClusterAlarms, DeviceIdentities, IdentitiesUnavailable,
};
use rollcall_identities::{Identity, IdentityChange, IdentityOutcome, IdentityPage, IdentityPageQuery, SearchText};
use rollcall_resources::integration::{
    BlockingRecord, ClearedDeadLetters, ClusterRuleCounts, CompiledSink, ConnectionHistory, ConnectorError,
    ConnectorSettings, DeadLetter, DeadLetterAction, HistoryQuery, IntegrationAdmin, IntegrationError, MessageTraces,
    NodeTest, NodeTrace, Page, SinkStatus, SourceDeadLetter, SourceStatus, TestOutcome,
};
use rollcall_types::{ClientId, MessageId, NodeId, PartitionId, Record};

pub(super) struct Unconfigured;

#[async_trait]
impl IntegrationAdmin for Unconfigured {
    async fn sink_status(&self, _: &str) -> Result<SinkStatus, IntegrationError> {
        Err(IntegrationError::NotFound)
    }

    async fn source_status(&self, _: &str) -> Result<SourceStatus, IntegrationError> {
        Err(IntegrationError::NotFound)
    }

    async fn rule_counts(&self) -> ClusterRuleCounts {
        ClusterRuleCounts::default()
    }

    async fn test_connection(&self, _: &str, _: ConnectorSettings, _: &str) -> Result<Vec<NodeTest>, IntegrationError> {
        Ok(vec![NodeTest { node: "a".to_owned(), outcome: TestOutcome::Failed("connection refused".to_owned()) }])
    }

    async fn send_test_record(
        &self,
        _: &str,
        _: &CompiledSink,
        _: Record,
    ) -> Result<Result<(), ConnectorError>, IntegrationError> {
        Ok(Err(ConnectorError::new("connection refused")))
    }

    async fn blocking_records(&self, _: &str) -> Result<Vec<BlockingRecord>, IntegrationError> {
        Err(IntegrationError::NotFound)
    }

    async fn skip_record(&self, _: &str, _: &str) -> Result<(), IntegrationError> {
        Err(IntegrationError::NotFound)
    }

    async fn resync(&self, _: &str, _: Vec<ClientId>) -> Result<(), IntegrationError> {
        Err(IntegrationError::NotFound)
    }

    async fn dead_letters(&self, _: &str, _: Option<&str>, _: usize) -> Result<Page<DeadLetter>, IntegrationError> {
        Err(IntegrationError::NotFound)
    }

    async fn clear_dead_letters(
        &self,
        _: &str,
        _: DeadLetterAction,
        _: Option<&str>,
    ) -> Result<ClearedDeadLetters, IntegrationError> {
        Err(IntegrationError::NotFound)
    }

    async fn source_dead_letters(
        &self,
        _: &str,
        _: Option<&str>,
        _: usize,
    ) -> Result<Page<SourceDeadLetter>, IntegrationError> {
        Err(IntegrationError::NotFound)
    }

    async fn clear_source_dead_letters(
        &self,
        _: &str,
        _: DeadLetterAction,
    ) -> Result<ClearedDeadLetters, IntegrationError> {
        Err(IntegrationError::NotFound)
    }

    async fn wait_until_writable(&self, sink: &str) -> Result<(), IntegrationError> {
        if sink == "moving" { Err(IntegrationError::ChangePending) } else { Ok(()) }
    }

    async fn wait_until_removed(&self, _: &str, _: &str) {}

    async fn messages(&self, _: HistoryQuery) -> Result<Page<Record>, IntegrationError> {
        Err(IntegrationError::HistoryOff)
    }

    async fn messages_begin_ms(&self) -> Result<u64, IntegrationError> {
        Err(IntegrationError::HistoryOff)
    }

    async fn connections(&self, _: &ClientId, _: HistoryQuery) -> Result<ConnectionHistory, IntegrationError> {
        Err(IntegrationError::HistoryOff)
    }
}

#[async_trait]
impl MessageTraces for Unconfigured {
    async fn trace(&self, _: MessageId, _: Option<&ClientId>) -> Vec<(Option<NodeId>, Option<NodeTrace>)> {
        Vec::new()
    }
}

#[async_trait]
impl DeviceIdentities for Unconfigured {
    fn partitions(&self) -> u16 {
        1
    }

    async fn get(&self, _: &ClientId) -> Result<Option<Identity>, IdentitiesUnavailable> {
        Ok(None)
    }

    async fn usage(&self, _: &ClientId) -> Result<ClientIdUsage, IdentitiesUnavailable> {
        Ok(ClientIdUsage::default())
    }

    async fn page(&self, _: PartitionId, _: IdentityPageQuery) -> Result<IdentityPage, IdentitiesUnavailable> {
        Ok(IdentityPage::default())
    }

    async fn search(
        &self,
        _: PartitionId,
        _: IdentityPageQuery,
        _: &SearchText,
    ) -> Result<IdentityPage, IdentitiesUnavailable> {
        Ok(IdentityPage::default())
    }

    async fn preview(&self, _: Vec<(ClientId, IdentityChange)>) -> Result<Vec<IdentityOutcome>, IdentitiesUnavailable> {
        Err(IdentitiesUnavailable)
    }

    async fn change(&self, _: Vec<(ClientId, IdentityChange)>) -> Result<Vec<IdentityOutcome>, IdentitiesUnavailable> {
        Err(IdentitiesUnavailable)
    }
}

#[async_trait]
impl Alarms for Unconfigured {
    async fn list(&self) -> ClusterAlarms {
        ClusterAlarms::default()
    }

    async fn history(&self) -> Vec<AlarmRecord> {
        let record = |(since, name): (u64, &str)| {
            let alarm = ActiveAlarm {
                name: name.to_owned(),
                subject: String::new(),
                node: None,
                severity: "critical".to_owned(),
                not_ready: false,
                message: if name == "sink_failing" { "rejected s3cret".to_owned() } else { String::new() },
                since,
            };

            AlarmRecord { alarm, state: AlarmState::Cleared, until: Some(since) }
        };

        [(4, "sink_failing"), (3, "node_down"), (2, "no_quorum"), (1, "node_down")].map(record).to_vec()
    }
}
