//! Evens out client connections across nodes. The node that receives the request coordinates the rebalance in memory,
//! and the others disconnect clients only when it calls them, so a rebalance ends with its coordinator.

mod coordinator;
mod participant;
mod plan;

use async_trait::async_trait;
use bytes::Bytes;
use coordinator::Coordinator;
use parking_lot::Mutex;
use participant::{Participant, is_running};
use rollcall_contracts::{
    RebalanceError, RebalanceOptions, RebalanceProgress, RebalanceState, RebalanceStatus, Rebalancer, wall_clock,
};
use rollcall_quota::FileBudget;
use rollcall_serving::Member;
use std::sync::Arc;
use tokio::sync::Notify;

pub struct ConnectionRebalancer {
    local: Participant,
    /// The rebalance that [`Self::run`] runs next.
    next: Mutex<Option<Coordinator>>,
    started: Notify,
}

impl ConnectionRebalancer {
    pub fn new(member: Arc<Member>, name: String, files: Arc<FileBudget>) -> Self {
        let local = Participant { member, name, files, progress: Mutex::default() };
        ConnectionRebalancer { local, next: Mutex::default(), started: Notify::new() }
    }

    /// Runs the rebalances that start on this node, until the future is dropped.
    pub async fn run(self: Arc<Self>) {
        loop {
            self.started.notified().await;
            let next = self.next.lock().take();
            if let Some(coordinator) = next {
                coordinator.run(&self.local).await;
            }
        }
    }

    pub async fn handle_peer_request(&self, payload: &[u8]) -> Result<Bytes, String> {
        self.local.handle(payload).await
    }
}

#[async_trait]
impl Rebalancer for ConnectionRebalancer {
    async fn status(&self) -> RebalanceStatus {
        self.local.collect(false).await.status
    }

    async fn start(&self, options: RebalanceOptions) -> Result<RebalanceStatus, RebalanceError> {
        let report = self.local.collect(false).await;
        let mut published = self.local.progress.lock();
        let earlier = published.iter().chain(&report.status.rebalance);
        if earlier.clone().any(is_running) {
            return Err(RebalanceError::AlreadyRunning);
        }

        if !report.status.unanswered.is_empty() {
            return Err(RebalanceError::Unavailable);
        }

        let progress = RebalanceProgress {
            started_at: earlier
                .map(|progress| progress.started_at.saturating_add(1))
                .fold(wall_clock().unix_ms(), u64::max),
            coordinator: self.local.name.clone(),
            options,
            state: RebalanceState::Running,
            reason: None,
            disconnected: 0,
            reconnected: 0,
        };
        *published = Some(progress.clone());

        let status = RebalanceStatus { rebalance: published.clone(), ..report.status.clone() };
        *self.next.lock() = Some(Coordinator::new(&self.local, progress, report));
        self.started.notify_one();
        tracing::info!(rate = options.rate, "rebalance started");
        Ok(status)
    }

    async fn cancel(&self) -> Result<RebalanceStatus, RebalanceError> {
        let status = self.local.collect(true).await.status;
        // A node that did not respond may be the coordinator.
        if status.unanswered.is_empty() { Ok(status) } else { Err(RebalanceError::Unavailable) }
    }
}
