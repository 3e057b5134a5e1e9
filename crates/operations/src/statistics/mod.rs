//! Samples this node's load, and collects the load of all members.

mod history;
mod reading;
mod report;

use crate::{counters::Counters, wall_clock::unix_ms};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::join_all;
use history::{History, INTERVAL_MS, point_time};
use parking_lot::Mutex;
use reading::Reading;
use report::{Report, ReportRequest};
use rollcall_contracts::{ClusterStatistics, Statistics, StatisticsQuery};
use rollcall_proto::Kind;
use rollcall_serving::Member;
use rollcall_types::NodeId;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

const PEER_TIMEOUT: Duration = Duration::from_millis(1500);

pub struct LoadSampler {
    member: Arc<Member>,
    counters: Arc<Counters>,
    history: Mutex<History>,
}

impl LoadSampler {
    pub fn new(member: Arc<Member>, counters: Arc<Counters>) -> Self {
        LoadSampler { member, counters, history: Mutex::default() }
    }

    /// Adds a point to the history at each multiple of the interval, until the future is dropped.
    pub async fn run(self: Arc<Self>) {
        let (mut earlier_at, mut earlier) = self.read();
        loop {
            let now_ms = unix_ms();
            sleep(Duration::from_millis(point_time(now_ms) + INTERVAL_MS - now_ms)).await;
            let (at, reading) = self.read();
            self.history.lock().push(point_time(unix_ms()), reading.load_since(&earlier, at - earlier_at));
            (earlier_at, earlier) = (at, reading);
        }
    }

    fn read(&self) -> (Instant, Reading) {
        (Instant::now(), Reading::sum(&self.counters.samples()))
    }

    /// Returns the current gauges, the rates of the last interval, and the requested points.
    fn report(&self, request: &ReportRequest) -> Report {
        let (_, reading) = self.read();
        let history = self.history.lock();
        let (latest_ms, rates) = history.latest().unzip();
        Report {
            current: reading.with_gauges(rates.unwrap_or_default()),
            latest_ms: request.since_ms.and(latest_ms),
            points: request.since_ms.map(|since_ms| history.after(since_ms)).unwrap_or_default(),
        }
    }

    /// Returns this node's report, for a peer.
    pub fn handle_peer_request(&self, payload: &[u8]) -> Result<Bytes, String> {
        let request: ReportRequest = serde_json::from_slice(payload).map_err(|error| error.to_string())?;
        serde_json::to_vec(&self.report(&request)).map(Bytes::from).map_err(|error| error.to_string())
    }

    /// Returns `None` if the node does not respond, or runs a release without this call.
    async fn report_of(&self, node: NodeId, request: ReportRequest) -> Option<Report> {
        if node == self.member.replication.groups().me() {
            return Some(self.report(&request));
        }
        let payload = Bytes::from(serde_json::to_vec(&request).ok()?);
        let mesh = self.member.replication.groups().mesh();
        let reply = mesh.call(node, Kind::Statistics as u32, 0, 0, payload, PEER_TIMEOUT).await.ok()?;
        serde_json::from_slice(&reply).ok()
    }
}

#[async_trait]
impl Statistics for LoadSampler {
    async fn collect(&self, query: &StatisticsQuery) -> ClusterStatistics {
        let members = self.member.replication.groups().cluster().replica().read().state.members().clone();
        let reports = join_all(members.into_iter().map(|(node, member)| async move {
            let name = member.name.0;
            let since_ms = query.node.as_ref().is_none_or(|wanted| *wanted == name).then_some(query.since_ms);
            (name, self.report_of(node, ReportRequest { since_ms }).await)
        }));
        report::combine(reports.await)
    }
}
