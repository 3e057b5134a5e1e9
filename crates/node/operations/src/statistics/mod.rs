//! Samples this node's load and the counts of the fleets into the archive, and answers queries about them.

mod fleets;
mod history;
mod reading;
mod report;
mod series;

use crate::{archive::MonitoringArchive, counters::Counters, peers::Peers};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use reading::Reading;
use report::Report;
use rollcall_contracts::{ClusterStatistics, FleetHistory, Load, Statistics, StatisticsQuery, wall_clock};
use rollcall_proto::Kind;
use rollcall_raft::Replication;
use series::{LOAD, Point, Resolution};
use std::sync::Arc;
use tokio::time::{Instant, sleep};

/// How far back a query looks for the newest point of the finest resolution.
const RECENT_MS: u64 = 60_000;

pub struct LoadSampler {
    node_name: String,
    peers: Peers,
    counters: Arc<Counters>,
    archive: Arc<MonitoringArchive>,
    latest: Mutex<Load>,
}

impl LoadSampler {
    pub fn new(
        node_name: String,
        replication: Arc<Replication>,
        counters: Arc<Counters>,
        archive: Arc<MonitoringArchive>,
    ) -> Self {
        LoadSampler { node_name, peers: Peers(replication), counters, archive, latest: Mutex::default() }
    }

    /// Adds points to the archive until the future is dropped.
    pub async fn run(self: Arc<Self>) {
        tokio::join!(self.sample_load(), fleets::sample(&self.peers.0, &self.archive));
    }

    /// A point has the gauges at its time, so that a sum counts no client twice, and the mean rates of its interval.
    async fn sample_load(&self) {
        let mut previous = [(wall_clock().unix_ms(), Instant::now(), self.read()); LOAD.len()];
        loop {
            sleep(LOAD[0].until_next(wall_clock().unix_ms())).await;
            let at_ms = LOAD[0].nearest(wall_clock().unix_ms());
            let now = Instant::now();
            let reading = self.read();

            // The finest resolution comes last, and so sets the current rates.
            for (resolution, previous) in LOAD.into_iter().zip(&mut previous).rev() {
                let (earlier_ms, earlier_at, earlier) = *previous;
                if resolution.floor(at_ms) != resolution.floor(earlier_ms) {
                    let load = reading.load_since(&earlier, now - earlier_at);
                    let point = Point::from([(self.node_name.clone(), history::values(&load))]);
                    resolution.write(&self.archive, at_ms, &point);
                    *self.latest.lock() = load;
                    *previous = (at_ms, now, reading);
                }
            }
        }
    }

    fn read(&self) -> Reading {
        Reading::sum(&self.counters.samples())
    }

    /// Returns the current gauges, and the rates of the last interval.
    fn current(&self) -> Load {
        self.read().with_gauges(*self.latest.lock())
    }

    /// Returns this node's report, for a peer.
    pub fn handle_peer_request(&self) -> Result<Bytes, String> {
        let report = Report { current: self.current() };

        serde_json::to_vec(&report).map(Bytes::from).map_err(|error| error.to_string())
    }

    /// Returns the name of each other member, and its report if it responded.
    async fn reports(&self) -> Vec<(String, Option<Report>)> {
        let mut calls = Vec::new();
        for (node, name) in self.peers.others() {
            calls.push(async move {
                let reply = self.peers.call(node, Kind::Statistics, report::REQUEST.to_vec()).await;
                (name, reply.and_then(|reply| serde_json::from_slice::<Report>(&reply).ok()))
            });
        }

        join_all(calls).await
    }
}

#[async_trait]
impl Statistics for LoadSampler {
    async fn collect(&self, query: &StatisticsQuery) -> ClusterStatistics {
        let (_, reports) = tokio::join!(self.archive.refresh(), self.reports());
        let resolution = Resolution::covering(LOAD, query.range_s);
        let now_ms = wall_clock().unix_ms();
        let since_ms = query.since_ms.max(now_ms.saturating_sub(query.range_s.saturating_mul(1000)));
        let mut points = resolution.read(&self.archive, query.node.as_deref(), since_ms, now_ms);
        let recent = LOAD[0].read(&self.archive, query.node.as_deref(), now_ms.saturating_sub(RECENT_MS), now_ms);

        let mut nodes = vec![(self.node_name.clone(), self.current())];
        let mut unanswered = Vec::new();
        for (name, report) in reports {
            let Some(report) = report else {
                unanswered.push(name);
                continue;
            };

            nodes.push((name, report.current));
        }

        series::end_with_newest(&mut points, history::without_incomplete(recent));
        nodes.sort_by(|(one, _), (other, _)| one.cmp(other));
        unanswered.sort();

        let current: Point = nodes.iter().map(|(name, load)| (name.clone(), history::values(load))).collect();
        let totals = history::sum(&current);
        let history = history::sums_after(&points, since_ms);
        ClusterStatistics { interval_ms: resolution.interval_ms, totals, nodes, history, unanswered }
    }

    async fn fleet_history(&self, fleet: &str, range_s: u64) -> FleetHistory {
        self.archive.refresh().await;
        fleets::history(&self.peers.0, &self.archive, fleet, range_s, wall_clock().unix_ms())
    }
}
