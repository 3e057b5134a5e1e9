//! A rebalancer that reports the options it was started with.

use async_trait::async_trait;
use rollcall_contracts::{
    RebalanceError, RebalanceOptions, RebalanceProgress, RebalanceState, RebalanceStatus, Rebalancer,
};
use std::sync::Mutex;

#[derive(Default)]
pub(super) struct FakeRebalancer(Mutex<Option<RebalanceOptions>>);

#[async_trait]
impl Rebalancer for FakeRebalancer {
    async fn status(&self) -> RebalanceStatus {
        let rebalance = self.0.lock().unwrap().map(|options| RebalanceProgress {
            started_at: 1,
            coordinator: "n4".to_owned(),
            options,
            state: RebalanceState::Running,
            reason: None,
            disconnected: 3,
            reconnected: 2,
        });

        RebalanceStatus { rebalance, ..RebalanceStatus::default() }
    }

    async fn start(&self, options: RebalanceOptions) -> Result<RebalanceStatus, RebalanceError> {
        let earlier = self.0.lock().unwrap().replace(options);
        if earlier.is_some() { Err(RebalanceError::AlreadyRunning) } else { Ok(self.status().await) }
    }

    async fn cancel(&self) -> Result<RebalanceStatus, RebalanceError> {
        *self.0.lock().unwrap() = None;
        Ok(self.status().await)
    }
}
