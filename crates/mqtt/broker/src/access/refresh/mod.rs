//! Refreshes logins on all nodes. Each node runs its part in the background, so a refresh outlives the request that
//! started it. `job.rs` finds the clients, and `client.rs` applies the backend's response to one of them.

mod client;
mod job;

use crate::{
    access::AccessEnforcer,
    peers::{
        PEER_REQUEST_TIMEOUT, PeerClient,
        wire::{PeerReply, PeerRequest, RefreshRequest},
    },
    resources::Resources,
    wills::Wills,
};
use client::ClientRefresher;
use futures_util::future::join_all;
use job::Job;
use parking_lot::Mutex;
use rollcall_contracts::{LoginSelector, RefreshProgress};
use rollcall_types::NodeId;
use std::{collections::VecDeque, sync::Arc};
use tokio::task::JoinSet;

const RUNNING_MAX: usize = 256;
/// The number of refreshes whose results can be queried.
const KEPT_MAX: usize = 1024;

pub struct LoginRefreshes {
    peer_client: PeerClient,
    refresher: Arc<ClientRefresher>,
    jobs: Mutex<Jobs>,
}

#[derive(Default)]
struct Jobs {
    /// Oldest first.
    kept: VecDeque<Arc<Job>>,
    tasks: JoinSet<()>,
}

impl LoginRefreshes {
    pub(crate) fn new(resources: &Resources, access: &Arc<AccessEnforcer>, wills: &Arc<Wills>) -> Self {
        let refresher = Arc::new(ClientRefresher::new(resources, access, wills));
        LoginRefreshes { peer_client: resources.peer_client.clone(), refresher, jobs: Mutex::default() }
    }

    /// Starts a refresh on all live nodes. Returns `None` if too many are running.
    pub async fn start(&self, id: u64, selector: LoginSelector) -> Option<RefreshProgress> {
        let peers = self.peer_client.links.as_ref().map(|links| links.live_peers()).unwrap_or_default();
        let nodes = self.local_node().into_iter().chain(peers).collect();
        self.start_or_poll(RefreshRequest { id, selector, nodes })?;
        self.progress(id).await
    }

    /// Sums the progress of all nodes. A node that has missed the start begins now.
    pub async fn progress(&self, id: u64) -> Option<RefreshProgress> {
        let job = self.jobs.lock().kept.iter().find(|job| job.request.id == id).cloned()?;
        let request = &PeerRequest::RefreshLogins(Box::new(job.request.clone()));
        let mut peers = job.request.nodes.clone();
        peers.retain(|node| Some(*node) != self.local_node());

        let poll = |node: NodeId| async move {
            (node, self.peer_client.request_one(node, request, PEER_REQUEST_TIMEOUT).await)
        };
        let replies = join_all(peers.into_iter().map(poll)).await;
        let mut total = job.progress();
        for (node, reply) in replies {
            match reply {
                Some(PeerReply::Refresh(progress)) => total.merge(progress),
                _ => total.unresponsive.push(node),
            }
        }

        Some(total)
    }

    /// Returns the progress on this node, or `None` if too many refreshes are running to start this one.
    pub(crate) fn start_or_poll(&self, request: RefreshRequest) -> Option<RefreshProgress> {
        let mut jobs = self.jobs.lock();
        if let Some(job) = jobs.kept.iter().find(|job| job.request.id == request.id) {
            return Some(job.progress());
        }

        while jobs.tasks.try_join_next().is_some() {}
        if jobs.tasks.len() >= RUNNING_MAX {
            return None;
        }

        if jobs.kept.len() >= KEPT_MAX {
            let finished = jobs.kept.iter().position(|job| !job.progress().is_running)?;
            jobs.kept.remove(finished);
        }

        let job = Arc::new(Job::new(request, self.local_node(), self.refresher.clone()));
        jobs.kept.push_back(job.clone());
        jobs.tasks.spawn(job.clone().run());
        Some(job.progress())
    }

    fn local_node(&self) -> Option<NodeId> {
        self.peer_client.links.as_ref().map(|links| links.local_node_id())
    }
}
