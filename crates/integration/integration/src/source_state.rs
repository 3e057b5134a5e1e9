//! Stores what the next leader must know about a source: whether it has started, and its MQTT session and filters.

use crate::{client_ids, leader::GroupLeader};
use async_trait::async_trait;
use rollcall_connectors::mqtt::FilterHistory;
use rollcall_inbox::{Health, SourceState, SpoolChange, SpoolId};
use rollcall_resources::integration::{
    ConnectorError, Source, SourceOptions, SourceRecord, SourceReport, SourceTarget,
};
use std::sync::{Arc, PoisonError};

/// A source from before format 8 has no stored state, and only its status shows whether it has started.
fn has_started(leader: &GroupLeader, name: &Arc<str>) -> bool {
    leader.inspect(|spools| spools.source_state(name).map(|state| state.has_started)).unwrap_or_else(|| {
        let spool = leader.spool(&SpoolId::Source(name.clone()));
        spool.health == Health::Connected || spool.moved + spool.dropped > 0
    })
}

pub(crate) fn filter_history(leader: &GroupLeader, name: Arc<str>) -> FilterHistory {
    let mut histories = leader.source_clients.histories.lock().unwrap_or_else(PoisonError::into_inner);
    let sources = leader.node.sources.load();
    histories.retain(|known, _| sources.contains_key(known));

    let restore = |name: &Arc<str>| {
        let history = FilterHistory::default();
        history.remember(&leader.inspect(|spools| spools.source_state(name).cloned()).unwrap_or_default().filters);
        history
    };

    histories.entry(name).or_insert_with_key(restore).clone()
}

/// Stores the state if it has changed, and returns it.
pub(crate) async fn store(
    leader: &GroupLeader,
    name: &Arc<str>,
    target: &SourceTarget,
    has_received: bool,
) -> SourceState {
    let mut state = SourceState { has_started: has_received || has_started(leader, name), ..SourceState::default() };
    if let SourceTarget::Mqtt(settings) = target {
        state.filters = filter_history(leader, name.clone()).filters();
        state.session = client_ids::session(leader, name, settings);
    }

    let is_stored = leader.inspect(|spools| spools.source_state(name) == Some(&state));
    if !is_stored {
        leader.change(SpoolChange::SourceState(name.clone(), state.clone())).await;
    }

    state
}

/// Wraps a connector, so that it starts from the stored state and keeps it current.
pub(crate) fn tracked(
    leader: &GroupLeader,
    name: &Arc<str>,
    target: &SourceTarget,
    inner: Box<dyn Source>,
) -> Box<dyn Source> {
    Box::new(TrackedSource { leader: leader.clone(), name: name.clone(), target: target.clone(), inner, initial: None })
}

struct TrackedSource {
    leader: GroupLeader,
    name: Arc<str>,
    target: SourceTarget,
    inner: Box<dyn Source>,
    /// The state in which the connector has connected.
    initial: Option<SourceState>,
}

impl TrackedSource {
    fn problem(&self) -> Option<String> {
        client_ids::source_problem(&self.name, self.initial.as_ref()?.session.as_ref()?)
    }
}

#[async_trait]
impl Source for TrackedSource {
    async fn check(&mut self) -> Result<(), ConnectorError> {
        self.inner.check().await
    }

    fn configure(&mut self, mut options: SourceOptions) {
        options.has_started |= has_started(&self.leader, &self.name);
        self.inner.configure(options);
    }

    fn take_report(&mut self) -> SourceReport {
        let mut report = self.inner.take_report();
        report.problem = report.problem.or_else(|| self.problem());
        report
    }

    async fn find_cleared(&mut self, topics: &[String]) -> Result<Vec<String>, ConnectorError> {
        self.inner.find_cleared(topics).await
    }

    async fn receive(&mut self) -> Result<Vec<SourceRecord>, ConnectorError> {
        // A filter is stored before it is subscribed.
        if self.initial.is_none() {
            self.initial = Some(store(&self.leader, &self.name, &self.target, false).await);
        }

        let received = self.inner.receive().await;
        let records = received.map_err(|error| match self.problem() {
            Some(problem) => ConnectorError { message: format!("{}; {problem}", error.message), ..error },
            None => error,
        })?;

        store(&self.leader, &self.name, &self.target, true).await;
        Ok(records)
    }

    async fn acknowledge(&mut self) -> Result<(), ConnectorError> {
        self.inner.acknowledge().await
    }
}
