//! Runs the steps of one rebalance.

use super::{
    participant::{ClusterReport, Participant, ShedRequest, is_running},
    plan::{Counts, Obstacle, Outcomes, Planner, Step},
};
use futures_util::future::join_all;
use rollcall_broker::ReconnectTracker;
use rollcall_contracts::{RebalanceProgress, RebalanceState};
use rollcall_types::{Incarnation, NodeId};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Each step disconnects at most as many clients as the rate allows per second.
const STEP_INTERVAL: Duration = Duration::from_secs(1);
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Consecutive steps in which a node does not respond.
const FAILED_STEPS_MAX: u32 = 5;

pub(super) struct Coordinator {
    progress: RebalanceProgress,
    initial: ClusterReport,
    planner: Planner,
    reconnects: ReconnectTracker,
}

impl Coordinator {
    pub(super) fn new(local: &Participant, progress: RebalanceProgress, initial: ClusterReport) -> Self {
        let reconnects = ReconnectTracker::new(local.member.replication.presence().clone(), RECONNECT_TIMEOUT);
        Coordinator { progress, planner: Planner::new(counts(&initial)), initial, reconnects }
    }

    pub(super) async fn run(mut self, local: &Participant) {
        let mut failed_steps = 0;
        loop {
            let next_step = Instant::now() + STEP_INTERVAL;
            match self.step(local).await {
                Ok(()) => failed_steps = 0,
                Err(Obstacle::NoResponse) if failed_steps < FAILED_STEPS_MAX => failed_steps += 1,
                Err(obstacle) => {
                    self.progress.state = RebalanceState::Incomplete;
                    self.progress.reason = Some(obstacle.to_string());
                }
            }

            if !self.publish_progress(local) {
                break;
            }

            sleep_until(next_step).await;
        }

        let RebalanceProgress { state, reason, disconnected, reconnected, .. } = self.progress;
        tracing::info!(?state, reason, disconnected, reconnected, "rebalance ended");
    }

    /// Returns false if the rebalance has ended or was cancelled.
    fn publish_progress(&mut self, local: &Participant) -> bool {
        let mut published = local.progress.lock();
        let published = published.as_mut().filter(|published| published.started_at == self.progress.started_at);
        if !published.as_deref().is_some_and(is_running) {
            self.progress.state = RebalanceState::Cancelled;
            self.progress.reason = None;
        }

        if let Some(published) = published {
            published.clone_from(&self.progress);
        }

        is_running(&self.progress)
    }

    async fn step(&mut self, local: &Participant) -> Result<(), Obstacle> {
        // In this order, a client that reconnects between the two calls is counted twice, which only delays a move.
        self.reconnects.refresh().await;

        let report = local.collect(false).await;
        let pending = self.reconnects.pending();
        let reconnected = self.reconnects.reconnected();
        self.progress.reconnected = reconnected;

        if !self.publish_progress(local) {
            return Ok(());
        }

        self.check(&report)?;

        let outcomes = Outcomes { pending, reconnected, timed_out: self.progress.disconnected - pending - reconnected };
        let limit = self.reconnects.available().min(self.progress.options.rate.into());
        match self.planner.next(&counts(&report), outcomes, limit) {
            Step::Shed { donors, receivers } => self.shed(local, donors, &receivers).await,
            Step::Wait => Ok(()),
            Step::End(result) => result.map(|()| self.progress.state = RebalanceState::Balanced),
        }
    }

    fn check(&self, report: &ClusterReport) -> Result<(), Obstacle> {
        if !report.status.unanswered.is_empty() {
            Err(Obstacle::NoResponse)
        } else if !incarnations(report).eq(incarnations(&self.initial)) {
            Err(Obstacle::NodesChanged)
        } else if report.status.rebalance.as_ref().is_some_and(|latest| latest.coordinator != self.progress.coordinator)
        {
            // Two nodes started at the same time. Both see the same one as the latest.
            Err(Obstacle::Superseded)
        } else {
            Ok(())
        }
    }

    async fn shed(&mut self, local: &Participant, donors: Counts, receivers: &[NodeId]) -> Result<(), Obstacle> {
        let include_clean_sessions = self.progress.options.include_clean_sessions;
        let calls = donors.iter().map(|(&node, &count)| {
            let cutoff = self.initial.serving.get(&node).map_or(0, |report| report.cutoff);
            local.shed(node, ShedRequest { count, cutoff, include_clean_sessions, receivers: receivers.to_vec() })
        });

        let replies = join_all(calls).await;
        let mut result = Ok(());
        for ((node, count), reply) in donors.into_iter().zip(replies) {
            let Some(shed) = reply else {
                result = Err(Obstacle::NoResponse);
                continue;
            };

            if shed.clients.len() < count {
                self.planner.mark_exhausted(node, shed.skipped > 0);
            }

            self.progress.disconnected += shed.clients.len();
            for (client_id, epoch) in shed.clients {
                self.reconnects.track(client_id, epoch);
            }
        }

        result
    }
}

fn counts(report: &ClusterReport) -> Counts {
    report.serving.iter().map(|(node, report)| (*node, report.connections)).collect()
}

fn incarnations(report: &ClusterReport) -> impl Iterator<Item = (NodeId, Option<Incarnation>)> {
    report.serving.iter().map(|(node, report)| (*node, report.serving))
}
