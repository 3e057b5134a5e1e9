//! One inbox group with the real rules and no Raft, whose commits can be held back. A second one is always pressed.

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use rollcall_contracts::{CapacityWait, FetchedPage, InboxError, InboxLog, LossLedger, PendingOutcome};
use rollcall_inbox::{
    Batch, ChangedAttachments, Command, InboxMaintenance, InboxQueryResponse, InboxReadRequest, InboxState, InboxStats,
    Item, LogPosition, Operation, Outcome, Page, Query, Step, StepOutcome,
};
use rollcall_types::{ClientId, ClusterTime, InboxGroup, Incarnation, LogIndex, NodeId, OperationNumber, Owner};
use tokio::sync::watch;

const NODE: NodeId = NodeId(1);
pub(crate) const PRESSED: InboxGroup = InboxGroup(1);
const NOW: ClusterTime = ClusterTime(1);

/// Operations are applied at once; their outcomes wait while `held`.
#[derive(Default)]
pub(crate) struct FakeInboxes {
    log: Mutex<Log>,
    applied: watch::Sender<LogIndex>,
    pub(crate) held: watch::Sender<bool>,
    losses: Arc<LossLedger>,
}

#[derive(Default)]
struct Log {
    state: InboxState,
    entries: Vec<Command>,
    batches: u64,
}

impl FakeInboxes {
    pub(crate) fn counts(&self) -> InboxStats {
        self.log.lock().unwrap().state.counts()
    }

    pub(crate) async fn until(&self, holds: impl Fn(InboxStats) -> bool) {
        let mut applied = self.applied.subscribe();
        while !holds(self.counts()) {
            tokio::time::timeout(std::time::Duration::from_secs(10), applied.changed()).await.unwrap().unwrap();
        }
    }

    fn apply(&self, log: &mut Log, step: Step) -> Outcome {
        let index = LogIndex(log.entries.len() as u64 + 1);
        let command = Command { now: NOW, steps: vec![step] };
        let outcome = log.state.apply(index, &command).remove(0);
        log.entries.push(command);

        for (loss, count) in log.state.take_losses() {
            self.losses.record(loss, count);
        }

        self.applied.send_replace(index);
        match outcome {
            StepOutcome::Batch(mut outcomes) => outcomes.remove(0),
            StepOutcome::Maintenance(outcome) => outcome,
            StepOutcome::Refused => panic!("nobody is fenced"),
        }
    }
}

#[async_trait]
impl InboxLog for FakeInboxes {
    fn groups(&self) -> Vec<InboxGroup> {
        vec![InboxGroup(0), PRESSED]
    }

    fn record_time(&self) -> ClusterTime {
        NOW
    }

    fn query_local(&self, _: InboxGroup, query: &Query) -> Option<InboxQueryResponse> {
        Some(self.log.lock().unwrap().state.execute_query(query, NOW))
    }

    async fn flush(&self) {
        self.held.subscribe().wait_for(|held| !held).await.unwrap();
    }

    fn group_of(&self, _: &ClientId) -> InboxGroup {
        InboxGroup(0)
    }

    fn propose(&self, _: InboxGroup, incarnation: Incarnation, operation: Operation) -> PendingOutcome {
        let mut log = self.log.lock().unwrap();
        log.batches += 1;
        let owner = Owner { node: NODE, incarnation };
        let number = OperationNumber(log.batches);
        let outcome = self.apply(&mut log, Step::Batch(Batch { owner, number, operations: vec![operation] }));
        let mut held = self.held.subscribe();
        Box::pin(async move { held.wait_for(|held| !held).await.map(|_| outcome).map_err(|_| InboxError::NotServing) })
    }

    fn wait_for_capacity(&self, _: InboxGroup) -> Option<CapacityWait> {
        None
    }

    async fn propose_maintenance(&self, _: InboxGroup, step: InboxMaintenance) -> Result<Outcome, InboxError> {
        Ok(self.apply(&mut self.log.lock().unwrap(), Step::Maintenance(step)))
    }

    async fn read(
        &self,
        _: InboxGroup,
        _: LogIndex,
        asks: Vec<InboxReadRequest>,
    ) -> Result<Vec<FetchedPage>, InboxError> {
        let log = self.log.lock().unwrap();
        let at =
            |place: LogPosition| log.entries[place.index.0 as usize - 1].messages()[place.ordinal as usize].clone();
        let fetch = |Item { number, message, qos, retain, subscription_ids, shared, expires_in_ms, relay }| {
            let message: Option<Arc<_>> = Option::map(message, at);
            Item { number, message, qos, retain, subscription_ids, shared, expires_in_ms, relay }
        };

        let read = |ask| {
            let Page { items, next, has_more, missed_events } = log.state.read(ask, NOW)?;
            Some(Page { items: items.into_iter().map(fetch).collect(), next, has_more, missed_events })
        };

        Ok(asks.iter().map(read).collect())
    }

    async fn wait_for_changes(&self, _: InboxGroup, after: LogIndex) -> Result<ChangedAttachments, InboxError> {
        self.applied.subscribe().wait_for(|applied| *applied > after).await.unwrap();
        Ok(self.log.lock().unwrap().state.changes_after(NODE, after))
    }

    async fn query(&self, group: InboxGroup, query: Query) -> Result<(LogIndex, InboxQueryResponse), InboxError> {
        if group == PRESSED && matches!(query, Query::Pressure(_)) {
            return Ok((LogIndex(0), InboxQueryResponse::Pressure(1000)));
        }
        Ok((*self.applied.borrow(), self.log.lock().unwrap().state.execute_query(&query, NOW)))
    }

    fn losses(&self) -> Arc<LossLedger> {
        self.losses.clone()
    }

    fn inspect_if_leader(&self, group: InboxGroup, look: &mut dyn FnMut(&InboxState, ClusterTime)) {
        // Both groups share one state, which must be counted once.
        if group != PRESSED {
            look(&self.log.lock().unwrap().state, NOW);
        }
    }
}
