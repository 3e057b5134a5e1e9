//! The calls that every node answers for a rebalance, and their client side.

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use rollcall_broker::Shed;
use rollcall_contracts::{LeaseGate as _, NodeConnections, RebalanceProgress, RebalanceState, RebalanceStatus};
use rollcall_proto::Kind;
use rollcall_quota::FileBudget;
use rollcall_serving::{Member, server_reference};
use rollcall_types::{Incarnation, NodeId};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Longer than a node waits for the QoS 2 handshakes of the clients that it sheds.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Report { cancel: bool },
    Shed(ShedRequest),
}

#[derive(Serialize, Deserialize)]
pub(super) struct ShedRequest {
    pub(super) count: usize,
    /// The node's [`Report::cutoff`] at the start of the rebalance.
    pub(super) cutoff: u64,
    pub(super) include_clean_sessions: bool,
    pub(super) receivers: Vec<NodeId>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Report {
    /// `None` unless the node accepts clients.
    pub(super) serving: Option<Incarnation>,
    pub(super) connections: usize,
    /// How many more clients the limit of open files allows.
    available: usize,
    /// Separates the node's current connections from later ones.
    pub(super) cutoff: u64,
    rebalance: Option<RebalanceProgress>,
}

/// The reports of all members.
#[derive(Default)]
pub(super) struct ClusterReport {
    pub(super) serving: BTreeMap<NodeId, Report>,
    pub(super) status: RebalanceStatus,
}

pub(super) struct Participant {
    pub(super) member: Arc<Member>,
    pub(super) name: String,
    pub(super) files: Arc<FileBudget>,
    /// The last rebalance that this node coordinated.
    pub(super) progress: Mutex<Option<RebalanceProgress>>,
}

impl Participant {
    pub(super) async fn handle(&self, payload: &[u8]) -> Result<Bytes, String> {
        let reply = match serde_json::from_slice(payload).map_err(|error| error.to_string())? {
            Request::Report { cancel } => serde_json::to_vec(&self.report(cancel)),
            Request::Shed(ShedRequest { count, cutoff, include_clean_sessions, receivers }) => {
                let reference = server_reference(self.member.replication.groups(), &receivers);
                serde_json::to_vec(
                    &self.member.broker.shedder.shed(count, cutoff, include_clean_sessions, reference).await,
                )
            }
        };

        reply.map(Bytes::from).map_err(|error| error.to_string())
    }

    fn report(&self, cancel: bool) -> Report {
        let mut progress = self.progress.lock();
        if let Some(running) = progress.as_mut().filter(|progress| cancel && is_running(progress)) {
            running.state = RebalanceState::Cancelled;
        }

        Report {
            serving: self.member.gate.serving().filter(|_| self.member.accepts_clients()),
            connections: self.member.broker.shedder.connections(),
            available: self.files.available(),
            cutoff: self.member.broker.shedder.cutoff(),
            rebalance: progress.clone(),
        }
    }

    /// Collects the members' reports. With `cancel`, each member first cancels the rebalance that it coordinates.
    pub(super) async fn collect(&self, cancel: bool) -> ClusterReport {
        let members = self.member.replication.groups().cluster().replica().read().state.members().clone();
        let request = Request::Report { cancel };
        let replies = join_all(members.keys().map(|node| self.call::<Report>(*node, &request))).await;
        let mut all = ClusterReport::default();
        let mut rebalances = Vec::new();
        for ((node, member), reply) in members.into_iter().zip(replies) {
            let Some(mut report) = reply else {
                all.status.unanswered.extend(member.live_incarnation().map(|_| member.name.0.clone()));
                continue;
            };

            rebalances.extend(report.rebalance.take());
            if report.serving.is_some() {
                all.status.nodes.push(NodeConnections {
                    node: member.name.0,
                    connections: report.connections,
                    available: report.available,
                });
                all.serving.insert(node, report);
            }
        }

        all.status.rebalance =
            rebalances.into_iter().max_by_key(|progress| (is_running(progress), progress.started_at));
        all
    }

    pub(super) async fn shed(&self, node: NodeId, request: ShedRequest) -> Option<Shed> {
        self.call(node, &Request::Shed(request)).await
    }

    /// Returns `None` if the node does not respond, or runs a release without this call.
    async fn call<T: DeserializeOwned>(&self, node: NodeId, request: &Request) -> Option<T> {
        let groups = self.member.replication.groups();
        let payload = Bytes::from(serde_json::to_vec(request).ok()?);
        let reply = if node == groups.me() {
            self.handle(&payload).await.ok()?
        } else {
            groups.mesh().call(node, Kind::Rebalance as u32, 0, 0, payload, PEER_TIMEOUT).await.ok()?
        };

        serde_json::from_slice(&reply).ok()
    }
}

pub(super) fn is_running(progress: &RebalanceProgress) -> bool {
    progress.state == RebalanceState::Running
}
